//! Parses `HOST:PORT` addresses for all settings and commands. [`crate::hosts`] matches the hosts
//! and networks of ACLs.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

/// The only Kafka listener name accepted here: connections without encryption or authentication.
const PLAINTEXT: &str = "PLAINTEXT";
/// Kafka binds a listener without a host to all interfaces.
const ALL_INTERFACES: &str = "0.0.0.0";

/// A host and a port. Parsed from `HOST:PORT` or Kafka's `PLAINTEXT://HOST:PORT`, with an IPv6 host
/// in brackets. Displayed as `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Address {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The TCP port; 0 means any free port.
    pub port: u16,
}

/// Explains why a text is not a valid address and how to correct it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressError(String);

impl fmt::Display for AddressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for AddressError {}

impl Address {
    /// Parses a bind address. Unlike in other addresses, the host may be omitted, which means all
    /// interfaces.
    ///
    /// # Errors
    /// Fails if the text is not a valid address.
    pub fn parse_listener(text: &str) -> Result<Address, AddressError> {
        parse_address(text, Some(ALL_INTERFACES))
    }

    /// Whether the host is the wildcard address (`0.0.0.0` or `::`), which clients cannot connect
    /// to.
    pub fn is_unspecified(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// Whether the host is `localhost` or a loopback address.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Address, AddressError> {
        parse_address(text, None)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

fn parse_address(text: &str, default_host: Option<&str>) -> Result<Address, AddressError> {
    let invalid = |reason: String| Err(AddressError(reason));
    let text = text.trim();
    if text.contains(',') {
        return invalid("multiple addresses are not allowed: give one".to_owned());
    }
    let text = match text.split_once("://") {
        Some((name, rest)) if name.eq_ignore_ascii_case(PLAINTEXT) => rest,
        Some((name, rest)) => {
            return invalid(format!(
                "{name}:// is not supported, only the optional {PLAINTEXT}://: write \"{rest}\""
            ));
        }
        None => text,
    };
    let is_ipv6 = |host: &str| host.parse::<Ipv6Addr>().is_ok();
    let no_port = |host: &str| invalid(format!("missing port: write \"{host}:PORT\""));
    let no_host = |port: &str| invalid(format!("missing host: write \"HOST:{port}\""));
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !host.starts_with('[') || host.ends_with(']') => (host, port),
        _ if text.is_empty() => return no_port("HOST"),
        _ if text.parse::<u16>().is_ok() => return no_host(text),
        _ => return no_port(text),
    };
    let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    let bare = bare.unwrap_or(host);
    let is_forbidden = |c: char| c.is_whitespace() || "@[]\"'".contains(c);
    let is_host = !bare.contains(is_forbidden) && (!bare.contains(':') || is_ipv6(bare));
    if !is_host && is_ipv6(text) {
        return no_port(&format!("[{text}]"));
    }
    let Ok(port) = port.parse::<u16>() else {
        return invalid(format!(
            "invalid port \"{port}\", expected a number up to 65535: write \"{host}:PORT\""
        ));
    };
    let host = match default_host {
        Some(default_host) if bare.is_empty() => default_host,
        _ if bare.is_empty() => return no_host(&port.to_string()),
        _ if is_host => bare,
        _ => {
            return invalid(format!(
                "\"{bare}\" is neither a host name nor an IP address: write \"HOST:{port}\""
            ));
        }
    };
    Ok(Address {
        host: host.to_owned(),
        port,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_supported_forms_are_parsed() {
        for (text, host, port, displayed) in [
            ("10.0.0.1:9092", "10.0.0.1", 9092, "10.0.0.1:9092"),
            (
                "PLAINTEXT://10.0.0.1:9092",
                "10.0.0.1",
                9092,
                "10.0.0.1:9092",
            ),
            (" plaintext://kafka_1:1 ", "kafka_1", 1, "kafka_1:1"),
            (
                "b-1.example.com:0",
                "b-1.example.com",
                0,
                "b-1.example.com:0",
            ),
            ("[::1]:9092", "::1", 9092, "[::1]:9092"),
            (
                "PLAINTEXT://[2001:db8::7]:65535",
                "2001:db8::7",
                65535,
                "[2001:db8::7]:65535",
            ),
            ("::1:9092", "::1", 9092, "[::1]:9092"),
        ] {
            let address: Address = text.parse().expect(text);
            assert_eq!((&*address.host, address.port), (host, port), "{text}");
            assert_eq!(address.to_string(), displayed);
            assert_eq!(displayed.parse(), Ok(address));
            assert_eq!(
                Address::parse_listener(text).map(|a| a.host),
                Ok(host.to_owned())
            );
        }
    }

    #[test]
    fn an_invalid_address_is_rejected_with_a_remedy() {
        for (text, remedy) in [
            ("", "write \"HOST:PORT\""),
            ("myhost", "write \"myhost:PORT\""),
            ("PLAINTEXT://myhost", "write \"myhost:PORT\""),
            ("[]:9092", "write \"HOST:9092\""),
            ("[::1]", "write \"[::1]:PORT\""),
            ("2001:db8::1", "write \"[2001:db8::1]:PORT\""),
            ("myhost:kafka", "write \"myhost:PORT\""),
            ("myhost:65536", "write \"myhost:PORT\""),
            ("SSL://myhost:9093", "write \"myhost:9093\""),
            ("http://myhost:9292", "write \"myhost:9292\""),
            ("9092", "write \"HOST:9092\""),
            (":9092", "write \"HOST:9092\""),
            ("PLAINTEXT://:9092", "write \"HOST:9092\""),
            ("my host:9092", "write \"HOST:9092\""),
            ("1@myhost:9092", "write \"HOST:9092\""),
            ("a:b:9092", "write \"HOST:9092\""),
            ("PLAINTEXT://a:1,SSL://b:2", "give one"),
        ] {
            let error = text.parse::<Address>().expect_err(text).to_string();
            assert!(error.ends_with(remedy), "{text}: {error}");
        }
    }

    #[test]
    fn a_listener_without_a_host_binds_all_interfaces() {
        for text in [":9092", "PLAINTEXT://:9092", "0.0.0.0:9092", "[::]:9092"] {
            let address = Address::parse_listener(text).expect(text);
            assert!(address.is_unspecified() && address.port == 9092, "{text}");
        }
        let named: Address = "localhost:1".parse().expect("a name");
        assert!(named.is_loopback() && !named.is_unspecified());
    }
}
