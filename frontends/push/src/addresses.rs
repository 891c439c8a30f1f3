//! Tells public addresses from internal ones, by IANA's registries of special-purpose addresses.

use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const fn v4([a, b, c]: [u8; 3], prefix: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(a, b, c, 0)), prefix)
}

const fn v6([a, b]: [u16; 2], prefix: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(a, b, 0, 0, 0, 0, 0, 0)), prefix)
}

/// Azure serves each machine's configuration at this address, although it is in a public range.
const AZURE_HOST: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)), 32);

const INTERNAL: [IpNet; 21] = [
    AZURE_HOST,
    v4([0, 0, 0], 8),        // this host
    v4([10, 0, 0], 8),       // private
    v4([100, 64, 0], 10),    // carrier-grade NAT
    v4([127, 0, 0], 8),      // loopback
    v4([169, 254, 0], 16),   // link-local
    v4([172, 16, 0], 12),    // private
    v4([192, 0, 0], 24),     // protocol assignments
    v4([192, 0, 2], 24),     // documentation
    v4([192, 88, 99], 24),   // 6to4 relays
    v4([192, 168, 0], 16),   // private
    v4([198, 18, 0], 15),    // benchmarks
    v4([198, 51, 100], 24),  // documentation
    v4([203, 0, 113], 24),   // documentation
    v4([224, 0, 0], 3),      // multicast, reserved and broadcast
    v6([0, 0], 3),           // loopback and reserved
    v6([0x2001, 0], 23),     // protocol assignments, such as Teredo
    v6([0x2001, 0xdb8], 32), // documentation
    v6([0x3fff, 0], 20),     // documentation
    v6([0x4000, 0], 2),      // reserved
    v6([0x8000, 0], 1),      // unique local, link-local, multicast and reserved
];

/// The address that packets finally reach: the IPv4 address inside a mapped, NAT64 or 6to4 address.
pub fn destination(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address else {
        return address;
    };
    match v6.segments() {
        [0, 0, 0, 0, 0, 0xffff, high, low]
        | [0x64, 0xff9b, 0, 0, 0, 0, high, low]
        | [0x2002, high, low, ..] => Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)).into(),
        _ => address,
    }
}

/// Whether the whole network lies in one range that is not public.
pub fn is_internal(network: IpNet) -> bool {
    INTERNAL.iter().any(|range| range.contains(&network))
}
