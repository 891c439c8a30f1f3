//! The host of an ACL: any host (`*`), an IP address, or a network such as `10.0.0.0/8`, which
//! Kafka supports since 4.4.

use std::net::IpAddr;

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
