//! Limits on the number of client connections.

use super::table::DynamicValues;
use std::net::IpAddr;

/// Maximum numbers of concurrent connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionCaps {
    pub total: usize,
    pub per_address: usize,
}

/// The current limits for a connection from `address`.
pub fn caps_for(settings: &DynamicValues, address: IpAddr) -> ConnectionCaps {
    // A dual-stack listener sees IPv4 clients as IPv4-mapped IPv6 addresses.
    let address = address.to_canonical();
    let mut overrides = settings.max_connections_per_ip_overrides.iter();
    let own = overrides.find(|(of, _)| *of == address);
    ConnectionCaps {
        total: settings.max_connections,
        per_address: own.map_or(settings.max_connections_per_ip, |(_, count)| *count),
    }
}

/// Parses `IP:COUNT[,IP:COUNT...]`, yielding `None` for each invalid pair.
pub fn parse_overrides(text: &str) -> impl Iterator<Item = Option<(IpAddr, usize)>> {
    let parts = text.split(',').map(str::trim).filter(|p| !p.is_empty());
    parts.map(|part| {
        let (address, count) = part.rsplit_once(':')?;
        let address = address.trim_start_matches('[').trim_end_matches(']');
        let address: IpAddr = address.parse().ok()?;
        Some((address.to_canonical(), count.parse().ok()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{BrokerConfig, Source};
    use crate::metadata::MetadataImage;
    use std::collections::BTreeMap;

    #[test]
    fn dynamic_settings_apply_and_address_overrides_win() {
        let mut config = BrokerConfig::default();
        let overrides = "10.0.0.7:3, [fd00::1]:0,fd00::2:9";
        for (name, value) in [
            ("max.connections", "50"),
            ("max.connections.per.ip.overrides", overrides),
        ] {
            config.put(name, value, Source::Set).expect("a setting");
        }
        let mut image = MetadataImage::default();
        let set = BTreeMap::from([("max.connections.per.ip".to_owned(), "5".to_owned())]);
        image.broker_configs.insert(None, set);
        let settings = DynamicValues::of(&config, &image);
        for (address, per_address) in [
            ("10.0.0.8", 5),
            ("10.0.0.7", 3),
            ("::ffff:10.0.0.7", 3),
            ("fd00::1", 0),
            ("fd00::2", 9),
        ] {
            let expected = ConnectionCaps {
                total: 50,
                per_address,
            };
            let address = address.parse().expect("an address");
            assert_eq!(caps_for(&settings, address), expected, "{address}");
        }
    }
}
