//! Nodes with high network latency between them.

use super::harness::{Member, seeds, until};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tidelog_replication::PeerAddress;

/// Starts a proxy to `to` that adds `delay` in both directions, and returns its address.
fn relay(to: &PeerAddress, delay: Duration) -> PeerAddress {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = socket.local_addr().expect("bound").to_string();
    let target = to.address.clone();
    std::thread::spawn(move || {
        for stream in socket.incoming().flatten() {
            let Ok(other) = TcpStream::connect(&target) else {
                continue;
            };
            for (from, to) in [(&stream, &other), (&other, &stream)] {
                if let (Ok(from), Ok(to)) = (from.try_clone(), to.try_clone()) {
                    forward(from, to, delay);
                }
            }
        }
    });
    PeerAddress {
        broker: to.broker,
        address,
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (in_flight, arrive) = mpsc::channel::<(Instant, Vec<u8>)>();
    std::thread::spawn(move || {
        let mut bytes = vec![0; 1 << 16];
        while let Ok(count @ 1..) = from.read(&mut bytes) {
            let sent = in_flight.send((Instant::now(), bytes[..count].to_vec()));
            if sent.is_err() {
                break;
            }
        }
    });
    std::thread::spawn(move || {
        for (sent, bytes) in arrive {
            sleep(delay.saturating_sub(sent.elapsed()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Confirming the leader's majority must tolerate slow responses.
#[test]
fn an_idle_partition_accepts_writes_despite_high_latency() {
    let dir = tempfile::tempdir().expect("a temp dir");
    let listeners = seeds(3);
    let delay = Duration::from_millis(75);
    let relays: Vec<PeerAddress> = listeners
        .iter()
        .map(|listener| relay(listener, delay))
        .collect();
    let start = |listener: &PeerAddress| {
        Member::start_behind_proxy(dir.path(), listener.broker.0, &relays, &listener.address)
    };
    let members: Vec<Member> = listeners.iter().map(start).collect();
    until("the preferred replica leads", || members[0].leads());
    until("a write", || members[0].write(9) == Some(0));
    for offset in 1..3 {
        sleep(Duration::from_millis(1_100));
        assert_eq!(members[0].write(9), Some(offset));
    }
    for member in members {
        member.stop();
    }
}
