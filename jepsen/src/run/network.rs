//! One host per broker, as network namespaces on a bridge, with one-way partitions between any two
//! hosts.
//!
//! A cut is a wrong neighbour entry: frames go to an unused MAC address and are dropped silently,
//! as by a failed switch. This needs only `ip`, not iptables or nftables. The clients run in this
//! process's own namespace, at host address 254.

use std::fmt::Write as _;
use std::process::{self, Command};

use anyhow::{Context, Result, bail, ensure};

/// A MAC address that no host has.
const UNUSED_MAC: &str = "02:00:00:00:00:fe";
/// The lossy link's queueing discipline, if the kernel has `netem`.
const NETEM: &str = "netem delay 40ms 30ms loss 5% duplicate 3% reorder 20%";
/// The fractions of frames that the fallback lossy link drops, duplicates, and reorders through a
/// slow queue.
const LOST: f64 = 0.05;
const DUPLICATED: f64 = 0.03;
const REORDERED: f64 = 0.10;
/// The rate of that slow queue, which holds eight frames.
const REORDER_RATE: &str = "1mbit";
/// A rate that is effectively unlimited.
const FULL_RATE: &str = "10gbit quantum 60000";

/// One end of a link that can be cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    /// Broker ids start at 1.
    Broker(i32),
    Clients,
}

/// The namespaces of one run, removed on drop.
pub struct Network {
    tag: String,
    subnet: String,
    brokers: i32,
}

impl Network {
    /// Creates one namespace per broker, joined by a bridge on which this process also has an
    /// address.
    ///
    /// # Errors
    /// Fails without root or `ip`, naming what is missing.
    pub fn create(brokers: i32) -> Result<Self> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "network namespaces need root: run as root, or in a container with CAP_NET_ADMIN and CAP_SYS_ADMIN"
        );
        remove_stale()?;
        let pid = process::id();
        let network = Self {
            tag: format!("jx{pid:x}"),
            subnet: format!("10.{}.{}", 128 + (pid >> 8) % 100, pid % 256),
            brokers,
        };
        network.build().context("build the network")?;
        Ok(network)
    }

    fn build(&self) -> Result<()> {
        let tag = &self.tag;
        ip(&format!("link add {tag} type bridge"))?;
        ip(&format!(
            "addr add {}/24 dev {tag}",
            self.address(Host::Clients)
        ))?;
        ip(&format!("link set {tag} up"))?;
        for id in 1..=self.brokers {
            let name = self.namespace(id);
            ip(&format!("netns add {name}"))?;
            ip(&format!(
                "link add {tag}v{id} type veth peer name eth0 netns {name}"
            ))?;
            ip(&format!("link set {tag}v{id} master {tag} up"))?;
            let address = self.address(Host::Broker(id));
            ip(&format!("-n {name} addr add {address}/24 dev eth0"))?;
            ip(&format!("-n {name} link set eth0 up"))?;
            ip(&format!("-n {name} link set lo up"))?;
        }
        Ok(())
    }

    /// The name of a broker's namespace for `ip netns`.
    #[must_use]
    pub fn namespace(&self, id: i32) -> String {
        format!("{}b{id}", self.tag)
    }

    /// The IP address of a host.
    #[must_use]
    pub fn address(&self, host: Host) -> String {
        match host {
            Host::Broker(id) => format!("{}.{id}", self.subnet),
            Host::Clients => format!("{}.254", self.subnet),
        }
    }

    /// All hosts.
    pub fn hosts(&self) -> impl Iterator<Item = Host> + use<> {
        (1..=self.brokers).map(Host::Broker).chain([Host::Clients])
    }

    /// The `ip` arguments that select a host's namespace, and the name of its interface.
    fn at(&self, host: Host) -> (String, &str) {
        match host {
            Host::Broker(id) => (format!("-n {} ", self.namespace(id)), "eth0"),
            Host::Clients => (String::new(), &self.tag),
        }
    }

    /// Drops all traffic from `from` to `to`.
    ///
    /// # Errors
    /// Fails if `ip` fails.
    pub fn cut(&self, from: Host, to: Host) -> Result<()> {
        let (at, device) = self.at(from);
        let address = self.address(to);
        ip(&format!(
            "{at}neigh replace {address} lladdr {UNUSED_MAC} nud permanent dev {device}"
        ))
    }

    /// Removes the cut from `from` to `to`, if there is one.
    pub fn reconnect(&self, from: Host, to: Host) {
        let (at, device) = self.at(from);
        let address = self.address(to);
        // Fails if there is no entry. A dynamic entry is simply learnt again.
        let _ = ip(&format!("{at}neigh del {address} dev {device}"));
    }

    /// Connects a broker's host to the bridge, or disconnects it, as if it had lost its power.
    ///
    /// # Errors
    /// Fails if `ip` fails.
    pub fn set_connected(&self, id: i32, is_connected: bool) -> Result<()> {
        let state = if is_connected { "up" } else { "down" };
        ip(&format!("link set {}v{id} {state}", self.tag))
    }

    /// Removes all cuts and traffic shaping.
    pub fn heal(&self) {
        for from in self.hosts() {
            for to in self.hosts().filter(|to| *to != from) {
                self.reconnect(from, to);
            }
        }
        for id in 1..=self.brokers {
            let name = self.namespace(id);
            // Fails if there is no queueing discipline.
            if run("tc", &format!("-n {name} qdisc del dev eth0 root")).is_ok() {
                let _ = ip(&format!("-n {name} link set eth0 gso_max_segs 65535"));
            }
        }
    }

    /// Shapes a broker's outgoing traffic. `qdisc` is a queueing discipline in `tc` syntax.
    ///
    /// # Errors
    /// Fails if the kernel lacks that discipline.
    pub fn shape(&self, id: i32, qdisc: &str) -> Result<()> {
        let name = self.namespace(id);
        run(
            "tc",
            &format!("-n {name} qdisc replace dev eth0 root {qdisc}"),
        )
    }

    /// Drops, duplicates and reorders some of a broker's outgoing frames.
    ///
    /// # Errors
    /// Fails if the kernel has neither `netem` nor the disciplines and classifiers for the
    /// fallback.
    pub fn make_lossy(&self, id: i32) -> Result<()> {
        if self.shape(id, NETEM).is_ok() {
            return Ok(());
        }
        let (tag, name) = (&self.tag, self.namespace(id));
        // Duplicates reach the bridge through a separate, send-only link.
        if ip(&format!("-n {name} link show eth1")).is_err() {
            let way = format!("{tag}w{id}");
            ip(&format!(
                "link add {way} type veth peer name eth1 netns {name}"
            ))?;
            ip(&format!("link set {way} master {tag} up"))?;
            ip(&format!(
                "link set {way} type bridge_slave learning off flood off"
            ))?;
            ip(&format!("-n {name} link set eth1 up arp off"))?;
        }
        // Disable segmentation offload, so that the filters see individual frames.
        ip(&format!("-n {name} link set eth0 gso_max_segs 1"))?;
        // Delete the current discipline first, because one htb cannot replace another. Fails if
        // there is none.
        let _ = run("tc", &format!("-n {name} qdisc del dev eth0 root"));
        self.shape(id, "handle 1: htb default 10")?;
        let tc = |what: &str| run("tc", &format!("-n {name} {what}"));
        let class = |class: &str, rate: &str| {
            tc(&format!(
                "class add dev eth0 parent 1: classid 1:{class} htb rate {rate}"
            ))
        };
        class("10", FULL_RATE)?;
        class("20", REORDER_RATE)?;
        class("30", FULL_RATE)?;
        tc("qdisc add dev eth0 parent 1:20 pfifo limit 8")?;
        tc("qdisc add dev eth0 parent 1:30 blackhole")?;
        let filter = |priority: u32, share: f64, to: &str| {
            let chance = random_filter(share);
            let mut command = Command::new("tc");
            command.args(["-n", &name]);
            command.args("filter add dev eth0 parent 1: protocol all prio".split(' '));
            command.args([&priority.to_string(), "bpf", "bytecode", &chance]);
            run_command(command.args(to.split(' ')))
        };
        filter(1, LOST, "flowid 1:30")?;
        filter(
            2,
            DUPLICATED,
            "flowid 1:10 action mirred egress mirror dev eth1",
        )?;
        filter(3, REORDERED, "flowid 1:20")
    }

    /// Checks that links can be made lossy.
    ///
    /// # Errors
    /// Names the kernel feature that is missing.
    pub fn check_lossy(&self) -> Result<()> {
        let result = self.make_lossy(1);
        self.heal();
        result
    }
}

/// A classic BPF program in `tc` syntax that matches a random fraction of all frames.
fn random_filter(share: f64) -> String {
    /// The offset that yields a random number (`SKF_AD_OFF + SKF_AD_RANDOM`).
    const RANDOM: u32 = -0x1000_i32 as u32 + 56;
    const LOAD: u32 = 0x20;
    const AT_LEAST: u32 = 0x35;
    const RETURN: u32 = 0x06;
    let limit = (share * f64::from(u32::MAX)) as u32;
    format!(
        "4,{LOAD} 0 0 {RANDOM},{AT_LEAST} 1 0 {limit},{RETURN} 0 0 {},{RETURN} 0 0 0",
        u32::MAX
    )
}

impl Drop for Network {
    fn drop(&mut self) {
        for id in 1..=self.brokers {
            // Sockets of killed brokers may keep the namespace alive for minutes, so delete its
            // links explicitly.
            let _ = ip(&format!("link del {}v{id}", self.tag));
            let _ = ip(&format!("link del {}w{id}", self.tag));
            let _ = ip(&format!("netns del {}", self.namespace(id)));
        }
        let _ = ip(&format!("link del {}", self.tag));
    }
}

/// Removes the namespaces and bridges left by killed runs.
fn remove_stale() -> Result<()> {
    let listed = Command::new("ip").args(["netns", "list"]).output();
    let listed = listed.context("run ip: install iproute2")?;
    let mut tags = Vec::new();
    for line in String::from_utf8_lossy(&listed.stdout).lines() {
        let name = line.split(' ').next().unwrap_or_default();
        let Some((tag, _)) = name
            .rsplit_once('b')
            .filter(|(tag, _)| tag.starts_with("jx"))
        else {
            continue;
        };
        let alive = u32::from_str_radix(&tag[2..], 16)
            .is_ok_and(|pid| std::path::Path::new(&format!("/proc/{pid}")).exists());
        if !alive {
            let _ = ip(&format!("netns del {name}"));
            tags.push(tag.to_owned());
        }
    }
    tags.dedup();
    for tag in tags {
        let _ = ip(&format!("link del {tag}"));
    }
    Ok(())
}

pub(super) fn ip(arguments: &str) -> Result<()> {
    run("ip", arguments)
}

fn run(program: &str, arguments: &str) -> Result<()> {
    run_command(Command::new(program).args(arguments.split(' ')))
}

pub(super) fn run_command(command: &mut Command) -> Result<()> {
    let ended = command.output().with_context(|| {
        let program = command.get_program().to_string_lossy();
        format!("run {program}: install iproute2")
    })?;
    if !ended.status.success() {
        let mut message = String::from_utf8_lossy(&ended.stderr).trim().to_owned();
        let _ = write!(message, " ({command:?})");
        bail!(message);
    }
    Ok(())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
    use std::collections::BTreeSet;
    use std::fs::File;
    use std::net::UdpSocket;
    use std::os::fd::AsFd;
    use std::time::Duration;

    const SENT: u32 = 3_000;

    /// Sends `sent` numbered datagrams from broker 1, and returns the received numbers in arrival
    /// order.
    fn datagrams(network: &Network, sent: u32) -> Vec<u32> {
        let address = network.address(Host::Clients);
        let here = UdpSocket::bind((address.as_str(), 0)).expect("a socket");
        here.set_read_timeout(Some(Duration::from_secs(1)))
            .expect("a timeout");
        let to = here.local_addr().expect("an address");
        let namespace = format!("/run/netns/{}", network.namespace(1));
        let sender = std::thread::spawn(move || {
            let there = File::open(namespace).expect("the namespace");
            move_into_link_name_space(there.as_fd(), Some(LinkNameSpaceType::Network))
                .expect("in the namespace");
            let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
            for number in 0..sent {
                let mut datagram = [0; 1_000];
                datagram[..4].copy_from_slice(&number.to_be_bytes());
                socket.send_to(&datagram, to).expect("sent");
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        let mut received = Vec::new();
        let mut datagram = [0; 1_000];
        loop {
            match here.recv(&mut datagram) {
                Ok(_) => received.push(u32::from_be_bytes([
                    datagram[0],
                    datagram[1],
                    datagram[2],
                    datagram[3],
                ])),
                // On a busy machine the sender may be delayed.
                Err(_) if !sender.is_finished() => {}
                Err(_) => break,
            }
        }
        sender.join().expect("all sent");
        received
    }

    #[test]
    fn a_lossy_link_drops_duplicates_and_reorders_until_healed() {
        if !rustix::process::geteuid().is_root() {
            eprintln!("skipped: network namespaces need root");
            return;
        }
        let network = match Network::create(1) {
            Ok(network) => network,
            Err(error) => {
                eprintln!("skipped: {error:#}");
                return;
            }
        };
        if let Err(error) = network.check_lossy() {
            eprintln!("skipped: {error:#}");
            return;
        }
        // Resolve the address first, because a lost ARP request is retried only after a second.
        assert_eq!(datagrams(&network, 1), [0]);
        network
            .shape(1, "tbf rate 400kbit burst 16kb latency 400ms")
            .expect("slow");
        for _ in 0..2 {
            network.make_lossy(1).expect("lossy");
        }
        let received = datagrams(&network, SENT);
        let different: BTreeSet<u32> = received.iter().copied().collect();
        let lost = SENT - different.len() as u32;
        assert!((30..600).contains(&lost), "{lost} lost");
        assert!(
            received.len() > different.len(),
            "no datagram was duplicated"
        );
        assert!(
            received.windows(2).any(|two| two[0] > two[1]),
            "no datagram was reordered"
        );
        network.heal();
        assert_eq!(datagrams(&network, SENT), (0..SENT).collect::<Vec<_>>());
    }
}
