//! The allow-list. It decides without I/O.

use crate::addresses::{destination, is_internal};
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

const HTTPS_PORT: u16 = 443;

/// The receivers that may be called. The default allows none.
///
/// The text is a comma-separated list of `HOST`, `HOST:PORT` or `HOST:*`, where the default port is
/// 443. `HOST` is a name, `*.DOMAIN`, an address, or a network such as `10.1.0.0/16` or
/// `[fd00::/8]`. A name may resolve to an internal address only if another entry names its network.
#[derive(Debug, Clone, Default)]
pub struct Targets(Vec<Target>);

#[derive(Debug, Clone)]
struct Target {
    hosts: Hosts,
    /// `None` is any port.
    port: Option<u16>,
}

#[derive(Debug, Clone)]
enum Hosts {
    Name(String),
    /// Begins with a full stop.
    Suffix(String),
    Network(IpNet),
}

impl FromStr for Targets {
    type Err = String;

    fn from_str(text: &str) -> Result<Targets, String> {
        let entries = text.split(',').map(str::trim).filter(|e| !e.is_empty());
        let targets = entries.map(|entry| {
            Target::parse(&entry.to_ascii_lowercase()).ok_or_else(|| {
                format!(
                    "{entry:?} is not a target such as hooks.example.com, *.example.com:8443, \
                     127.0.0.1:* or 10.1.0.0/16:8080"
                )
            })
        });
        targets.collect::<Result<_, _>>().map(Targets)
    }
}

impl Target {
    fn parse(entry: &str) -> Option<Target> {
        let (host, port) = match entry.strip_prefix('[') {
            Some(rest) => rest.split_once(']')?,
            None => entry.split_at(entry.find(':').unwrap_or(entry.len())),
        };
        let port = match port {
            "" => Some(HTTPS_PORT),
            ":*" => None,
            port => Some(port.strip_prefix(':')?.parse().ok()?),
        };
        let address = host.parse::<IpAddr>().map(IpNet::from);
        let hosts = match (address.or_else(|_| host.parse()), host.strip_prefix("*.")) {
            (Ok(network), _) => Hosts::Network(network),
            (_, Some(domain)) if is_name(domain) => Hosts::Suffix(format!(".{domain}")),
            _ if is_name(host) => Hosts::Name(host.to_owned()),
            _ => return None,
        };
        Some(Target { hosts, port })
    }
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (text.split('.')).all(|label| !label.is_empty() && label.bytes().all(is_allowed))
}

impl Targets {
    fn with_port(&self, port: u16) -> impl Iterator<Item = &Hosts> {
        let has_port = move |target: &&Target| target.port.is_none_or(|listed| listed == port);
        self.0.iter().filter(has_port).map(|target| &target.hosts)
    }

    /// Whether a URL may have this host, which is a name or an address without brackets.
    pub fn allows_host(&self, host: &str, port: u16) -> bool {
        let address = host.parse::<IpAddr>().ok();
        let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        self.with_port(port).any(|hosts| match (hosts, address) {
            (Hosts::Name(listed), None) => name == *listed,
            (Hosts::Suffix(suffix), None) => is_name(&name) && name.ends_with(suffix),
            (Hosts::Network(network), Some(address)) => network.contains(&address),
            _ => false,
        })
    }

    /// Whether an allowed host may be called at these addresses: each is public, or in a listed
    /// internal network. A wider network, such as `0.0.0.0/0`, allows no internal address.
    pub fn allows_addresses(&self, addresses: &[SocketAddr]) -> bool {
        addresses.iter().all(|address| {
            let ip = destination(address.ip());
            let names_it = |hosts: &Hosts| match hosts {
                Hosts::Network(network) => network.contains(&ip) && is_internal(*network),
                Hosts::Name(name) => name == "localhost" && ip.is_loopback(),
                Hosts::Suffix(_) => false,
            };
            !is_internal(ip.into()) || self.with_port(address.port()).any(names_it)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use std::net::Ipv4Addr;

    fn allows(targets: &str, addresses: &str) -> bool {
        let address = |ip: &str| SocketAddr::new(ip.parse().unwrap(), HTTPS_PORT);
        let addresses: Vec<_> = addresses.split(' ').map(address).collect();
        Targets::from_str(targets)
            .unwrap()
            .allows_addresses(&addresses)
    }

    #[test]
    fn only_listed_hosts_and_ports_are_allowed() {
        let targets = "A.example, *.b.example:8443, 10.1.0.0/16:*, [::1]:80,";
        let targets: Targets = targets.parse().unwrap();
        for (host, port, expected) in [
            ("a.EXAMPLE.", 443, true),
            ("a.example", 80, false),
            ("x.a.example", 443, false),
            ("x.y.b.example", 8443, true),
            ("b.example", 8443, false),
            ("xb.example", 8443, false),
            ("x.b.example.c.example", 8443, false),
            ("10.1.2.3", 1, true),
            ("10.2.2.3", 1, false),
            ("0x0a010203", 1, false),
            ("::1", 80, true),
        ] {
            assert_eq!(targets.allows_host(host, port), expected, "{host}:{port}");
            assert!(!Targets::default().allows_host(host, port));
        }
    }

    #[test]
    fn malformed_entries_are_refused() {
        for entry in "* https://a a/b a: a:65536 ::1 [::1 a.*.b *. 10.0.0.0/33".split(' ') {
            assert!(Targets::from_str(entry).is_err(), "{entry}");
        }
    }

    #[test]
    fn one_internal_address_refuses_the_host() {
        let internal = "0.0.0.0 10.0.0.1 100.100.100.200 127.0.0.2 169.254.169.254 172.31.0.1 \
            192.168.0.1 198.19.0.1 224.0.0.1 255.255.255.255 :: ::1 ::10.0.0.1 fe80::1 fec0::1 \
            168.63.129.16 ::ffff:168.63.129.16 \
            fd00:ec2::254 ff02::1 2001::1 64:ff9b:1::1 ::ffff:127.0.0.1 64:ff9b::a00:1 2002:a00:1::";
        let wide = "a.example, 0.0.0.0/0, [::/0]";
        for address in internal.split(' ') {
            assert!(!allows(wide, &format!("172.32.0.1 {address}")), "{address}");
        }
        assert!(allows(wide, "172.32.0.1 100.128.0.1 2600::1"));
    }

    #[test]
    fn a_listed_network_allows_its_addresses_on_its_port() {
        assert!(allows("10.1.0.0/16, [fd00::/8]", "10.1.0.1 fd00::1"));
        assert!(allows("localhost", "127.0.0.1 ::1"));
        assert!(!allows("10.1.0.0/16", "10.1.0.1 10.2.0.1"));
        assert!(!allows("10.1.0.0/16:80, localhost", "10.1.0.1"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn an_address_inside_ipv6_is_judged_as_itself(high: u16, low: u16) {
            let v4 = Ipv4Addr::from(u32::from(high) << 16 | u32::from(low));
            let is_public = allows("", &v4.to_string());
            prop_assert!(!is_public || !(v4.is_private() || v4.is_loopback() || v4.is_multicast()));
            let six_to_four = format!("2002:{high:x}:{low:x}::1");
            for v6 in [format!("::ffff:{v4}"), format!("64:ff9b::{v4}"), six_to_four] {
                prop_assert_eq!(allows("", &v6), is_public);
            }
        }
    }
}
