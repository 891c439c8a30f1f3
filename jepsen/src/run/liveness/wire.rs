//! Routes the packets between brokers through `wire.c`. Clients keep using the bridge.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::time::sleep;

use crate::run::network::{Host, Network, ip};
use crate::run::peer::PEER_PORT;

const SOURCE: &str = include_str!("wire.c");
/// Several records are replicated in this time.
const TRAFFIC_SAMPLE: Duration = Duration::from_secs(4);
/// A line drops the packets that would wait for longer.
const QUEUE_MS: u32 = 200;

/// What happens to the packets in one direction.
#[derive(Clone, Copy)]
pub enum Path {
    Clear,
    DelayMs(u32),
    /// The fraction of packets that is lost.
    Loss(f64),
    BytesMax(u32),
}

/// The running program. It exits when this process does, because its input then ends.
pub struct Wire(Child);

impl Wire {
    /// Compiles the program into `dir`, and connects the brokers `ids`, which count from 1.
    pub fn start(network: &Network, ids: &[i32], dir: &std::path::Path) -> Result<Self> {
        let (source, program) = (dir.join("wire.c"), dir.join("wire"));
        fs::write(&source, SOURCE)?;
        let compiled = Command::new("cc")
            .args(["-O1", "-o"])
            .args([&program, &source])
            .status();
        ensure!(
            compiled.context("run cc: install a C compiler")?.success(),
            "cannot compile wire.c"
        );
        let child = Command::new(program)
            .args(ids.iter().map(|id| network.namespace(*id)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut wire = Self(child.context("start the model of the network")?);
        let mut line = String::new();
        BufReader::new(wire.0.stdout.take().expect("the output is piped")).read_line(&mut line)?;
        ensure!(
            line == "ready\n",
            "the model of the network needs /dev/net/tun"
        );
        for &id in ids {
            let (name, own) = (network.namespace(id), network.address(Host::Broker(id)));
            // Without segmentation offload, packets are lost independently.
            ip(&format!(
                "-n {name} link set wire gso_max_segs 1 txqueuelen 5000 up"
            ))?;
            for &peer in ids.iter().filter(|peer| **peer != id) {
                let to = network.address(Host::Broker(peer));
                ip(&format!(
                    "-n {name} route add {to} dev wire src {own} congctl cubic"
                ))?;
            }
        }
        Ok(wire)
    }

    pub fn one_way(&mut self, senders: &[i32], receivers: &[i32], path: Path) -> Result<()> {
        let (delay_ms, loss, bytes_max) = match path {
            Path::Clear => (0, 0.0, 0),
            Path::DelayMs(delay_ms) => (delay_ms, 0.0, 0),
            Path::Loss(loss) => (0, loss, 0),
            Path::BytesMax(bytes) => (0, 0.0, bytes),
        };
        for from in senders {
            for to in receivers {
                self.send(&format!("path {from} {to} {delay_ms} {loss} {bytes_max} 0"))?;
            }
        }
        Ok(())
    }

    pub fn between(&mut self, these: &[i32], those: &[i32], path: Path) -> Result<()> {
        self.one_way(these, those, path)?;
        self.one_way(those, these, path)
    }

    /// Gives each broker one line, which all packets from its peers share.
    pub fn limit(&mut self, ids: &[i32], mbit: u64, delay_ms: u32) -> Result<()> {
        for to in ids {
            self.send(&format!("queue {to} {mbit} {QUEUE_MS}"))?;
            for from in ids {
                self.send(&format!("path {from} {to} {delay_ms} 0 0 {to}"))?;
            }
        }
        Ok(())
    }

    /// Drops all packets from and to a port of a broker.
    pub fn forget(&mut self, id: i32, port: u16) -> Result<()> {
        self.send(&format!("forget {id} {port}"))
    }

    pub fn heal(&mut self, ids: &[i32]) -> Result<()> {
        self.one_way(ids, ids, Path::Clear)?;
        self.send("forget 0 0")
    }

    fn send(&mut self, command: &str) -> Result<()> {
        let input = self.0.stdin.as_mut().expect("the input is piped");
        let sent = input.write_all(format!("{command}\n").as_bytes());
        sent.context("send a command to the model of the network")
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        // Waiting closes the program's input.
        let _ = self.0.wait();
    }
}

/// The local ports of the two connections that a broker has opened to a peer.
pub struct Ports {
    pub grpc: u16,
    pub bulk: u16,
}

impl Ports {
    /// Recognizes the bulk connection by its traffic, so `from` must be replicating records to `to`.
    pub async fn find(network: &Network, from: i32, to: i32) -> Result<Self> {
        let before = sent_bytes(network, from, to)?;
        sleep(TRAFFIC_SAMPLE).await;
        let after = sent_bytes(network, from, to)?.into_iter();
        let lasting =
            after.filter_map(|(port, bytes)| Some((bytes.checked_sub(*before.get(&port)?)?, port)));
        let mut traffic = Vec::from_iter(lasting);
        traffic.sort_unstable();
        match traffic[..] {
            [(less, grpc), (more, bulk)] if more > 2 * less => Ok(Self { grpc, bulk }),
            _ => bail!(
                "cannot identify the connections from broker {from} to {to} by these bytes and ports: {traffic:?}"
            ),
        }
    }
}

/// The bytes that `from` has sent to the peer listener of `to`, by local port.
fn sent_bytes(network: &Network, from: i32, to: i32) -> Result<BTreeMap<u16, u64>> {
    let listener = format!("{}:{PEER_PORT}", network.address(Host::Broker(to)));
    let listed = Command::new("ss")
        .args(["-N", &network.namespace(from), "-HOtni"])
        .args(["state", "established", "dst", &listener])
        .output()
        .context("run ss: install iproute2")?;
    let parse = |line: &str| {
        let mut words = line.split_whitespace();
        let (_, port) = words.nth(2)?.rsplit_once(':')?;
        let bytes = words.find_map(|word| word.strip_prefix("bytes_sent:"))?;
        Some((port.parse().ok()?, bytes.parse().ok()?))
    };
    Ok(String::from_utf8_lossy(&listed.stdout)
        .lines()
        .filter_map(parse)
        .collect())
}
