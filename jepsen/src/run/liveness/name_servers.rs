//! Two name servers for the brokers' host names, of which the first can stop responding.
//!
//! They listen in this process's own network namespace, and only its own mount namespace sees the
//! `resolv.conf` that lists them.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use crate::run::network::{Host, Network, ip, run_command};

const RESOLV_CONF: &str = "/etc/resolv.conf";
const HEADER_BYTES: usize = 12;

pub fn host_name(id: i32) -> String {
    format!("broker-{id}.tidelog.test")
}

pub struct NameServers {
    is_first_silent: Arc<AtomicBool>,
    _tasks: JoinSet<()>,
}

impl NameServers {
    pub async fn start(network: &Network, dir: &Path) -> Result<Self> {
        let second: Ipv4Addr = network.address(Host::Clients).parse()?;
        let [a, b, c, host] = second.octets();
        let first = Ipv4Addr::new(a, b, c, host - 1);
        ip("link set lo up")?;
        ip(&format!("addr replace {first}/32 dev lo"))?;
        let (is_first_silent, mut tasks) = (Arc::default(), JoinSet::new());
        for (address, is_silent) in [
            (first, Arc::clone(&is_first_silent)),
            (second, Arc::default()),
        ] {
            let socket = UdpSocket::bind((address, 53)).await;
            tasks.spawn(serve(
                socket.context("start a name server")?,
                [a, b, c],
                is_silent,
            ));
        }
        let file = dir.join("resolv.conf");
        std::fs::write(&file, format!("nameserver {first}\nnameserver {second}\n"))?;
        run_command(
            Command::new("mount")
                .arg("--bind")
                .arg(file)
                .arg(RESOLV_CONF),
        )?;
        Ok(Self {
            is_first_silent,
            _tasks: tasks,
        })
    }

    pub fn set_first_silent(&self, is_silent: bool) {
        self.is_first_silent.store(is_silent, Ordering::Relaxed);
    }
}

impl Drop for NameServers {
    fn drop(&mut self) {
        // If this fails, the mount disappears with the namespace.
        let _ = run_command(Command::new("umount").arg(RESOLV_CONF));
    }
}

async fn serve(socket: UdpSocket, subnet: [u8; 3], is_silent: Arc<AtomicBool>) {
    let mut query = [0; 512];
    while let Ok((bytes, sender)) = socket.recv_from(&mut query).await {
        if !is_silent.load(Ordering::Relaxed)
            && let Some(response) = respond(&query[..bytes], subnet)
        {
            let _ = socket.send_to(&response, sender).await;
        }
    }
}

/// The response to a query (RFC 1035, section 4.1). Only a broker's name has a record, of type A.
fn respond(query: &[u8], subnet: [u8; 3]) -> Option<Vec<u8>> {
    const TYPE_A_CLASS_IN: [u8; 4] = [0, 1, 0, 1];
    let body = query.get(HEADER_BYTES..)?;
    let name_bytes = body.iter().position(|byte| *byte == 0)? + 1;
    let question = body.get(..name_bytes + TYPE_A_CLASS_IN.len())?;
    let label = str::from_utf8(question.get(1..=usize::from(question[0]))?).ok()?;
    let host = label
        .strip_prefix("broker-")
        .and_then(|id| id.parse::<u8>().ok());
    let host = host.filter(|_| question.ends_with(&TYPE_A_CLASS_IN));
    let flags_and_counts = [0x85, 0x80, 0, 1, 0, u8::from(host.is_some()), 0, 0, 0, 0];
    let mut response = [&query[..2], &flags_and_counts, question].concat();
    if let Some(host) = host {
        let (name_pointer, ttl, length) = ([0xc0, HEADER_BYTES as u8], [0; 4], [0, 4]);
        response.extend(
            [
                &name_pointer[..],
                &TYPE_A_CLASS_IN,
                &ttl,
                &length,
                &subnet,
                &[host],
            ]
            .concat(),
        );
    }
    Some(response)
}
