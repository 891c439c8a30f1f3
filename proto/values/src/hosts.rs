//! The host of an ACL: any host (`*`), an IP address, or a network such as `10.0.0.0/8`, which
//! Kafka supports since 4.4.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The wildcard host.
const ANY: &str = "*";

/// Whether the ACL host `host` matches a client at `address`.
pub fn covers(host: &str, address: IpAddr) -> bool {
    if host == ANY || host.parse() == Ok(address) {
        return true;
    }
    network(host).is_some_and(|(network, bits)| {
        let common_bits = match (network, address) {
            (IpAddr::V4(network), IpAddr::V4(address)) => {
                (network.to_bits() ^ address.to_bits()).leading_zeros()
            }
            (IpAddr::V6(network), IpAddr::V6(address)) => {
                (network.to_bits() ^ address.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common_bits >= bits
    })
}

/// Whether `host` is valid in an ACL. As in Kafka, only networks are checked for syntax.
pub fn is_valid(host: &str) -> bool {
    !host.is_empty() && (!host.contains('/') || network(host).is_some())
}

/// Returns `*` and each of the `hosts` with an address that no narrower one of them covers. A network
/// precedes the hosts within it. A host that has no such address is left out.
pub fn samples<'a>(hosts: impl Iterator<Item = &'a str>) -> Vec<(&'a str, IpAddr)> {
    let by_range = hosts.filter_map(|host| {
        let range = AddressRange::of(host)?;
        Some((
            (range.is_ipv6, range.first, Reverse(range.last)),
            (host, range),
        ))
    });
    let (hosts, ranges): (Vec<&str>, Vec<AddressRange>) =
        BTreeMap::from_iter(by_range).into_values().unzip();
    let mut families = ["0.0.0.0/0", "::/0"]
        .into_iter()
        .filter_map(AddressRange::of);
    let other = families.find_map(|family| {
        let start = ranges.partition_point(|range| family.is_ipv6 && !range.is_ipv6);
        family.first_outside(&ranges[start..])
    });
    let named = hosts.iter().zip(&ranges).enumerate();
    let named = named.filter_map(|(index, (host, range))| {
        Some((*host, range.first_outside(&ranges[index + 1..])?))
    });
    other
        .map(|address| (ANY, address))
        .into_iter()
        .chain(named)
        .collect()
}

#[derive(Clone, Copy)]
struct AddressRange {
    is_ipv6: bool,
    first: u128,
    last: u128,
}

impl AddressRange {
    fn of(host: &str) -> Option<AddressRange> {
        let (address, bits) = network(host).or_else(|| Some((host.parse().ok()?, 128)))?;
        let (number, width) = match address {
            IpAddr::V4(address) => (address.to_bits().into(), 32),
            IpAddr::V6(address) => (address.to_bits(), 128),
        };
        let varying = u128::MAX.checked_shr(128 - width + bits).unwrap_or(0);
        Some(AddressRange {
            is_ipv6: address.is_ipv6(),
            first: number & !varying,
            last: number | varying,
        })
    }

    /// The first address that is in none of the `others`, which are sorted and do not begin earlier.
    fn first_outside(self, others: &[AddressRange]) -> Option<IpAddr> {
        let mut number = self.first;
        for other in others {
            if other.is_ipv6 != self.is_ipv6 || other.first > number || number > self.last {
                break;
            }
            number = number.max(other.last.checked_add(1)?);
        }
        match self.is_ipv6 {
            _ if number > self.last => None,
            true => Some(Ipv6Addr::from_bits(number).into()),
            false => Some(Ipv4Addr::from_bits(number.try_into().ok()?).into()),
        }
    }
}

/// Parses CIDR notation into the network address and the prefix length.
fn network(host: &str) -> Option<(IpAddr, u32)> {
    let (network, bits) = host.split_once('/')?;
    let network: IpAddr = network.parse().ok()?;
    let bits = bits.parse().ok()?;
    let bits_max = if network.is_ipv4() { 32 } else { 128 };
    (bits <= bits_max).then_some((network, bits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_in_no_narrower_host() {
        let sampled = |hosts: &str| {
            let samples = samples(hosts.split(' ')).into_iter();
            Vec::from_iter(samples.map(|(host, address)| format!("{host}={address}"))).join(" ")
        };
        assert_eq!(sampled("* name"), "*=0.0.0.0");
        assert_eq!(
            sampled("10.0.0.0 10.0.0.9/8 10.0.0.0/30 0.0.0.0"),
            "*=0.0.0.1 0.0.0.0=0.0.0.0 10.0.0.9/8=10.0.0.4 10.0.0.0/30=10.0.0.1 10.0.0.0=10.0.0.0"
        );
        assert_eq!(
            sampled("10.0.0.0/31 10.0.0.1 10.0.0.0"),
            "*=0.0.0.0 10.0.0.0=10.0.0.0 10.0.0.1=10.0.0.1"
        );
        assert_eq!(sampled(":: 0.0.0.0/0"), "*=::1 0.0.0.0/0=0.0.0.0 ::=::");
        assert_eq!(sampled("::/0 0.0.0.0/0"), "0.0.0.0/0=0.0.0.0 ::/0=::");
    }

    #[test]
    fn a_host_is_a_wildcard_an_address_or_a_network() {
        let at = |address: &str| address.parse::<IpAddr>().expect("an address");
        for (host, inside, outside) in [
            ("10.0.0.7", "10.0.0.7", "10.0.0.8"),
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("10.0.0.9/31", "10.0.0.8", "10.0.0.10"),
            ("10.0.0.9/32", "10.0.0.9", "10.0.0.8"),
            ("0.0.0.0/0", "10.0.0.9", "::1"),
            ("fd00::/8", "fdff::1", "fe00::1"),
            ("::/0", "::1", "10.0.0.9"),
        ] {
            assert!(covers(host, at(inside)), "{inside} is in {host}");
            assert!(!covers(host, at(outside)), "{outside} is not in {host}");
            assert!(is_valid(host));
        }
        assert!(covers(ANY, at("::1")) && is_valid(ANY));
        for invalid in ["", "10.0.0.0/33", "10.0.0.0/", "/8", "ten/8", "::/129"] {
            assert!(!is_valid(invalid) && !covers(invalid, at("10.0.0.1")));
        }
    }
}
