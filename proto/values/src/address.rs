//! Addresses as people write them: one reader for every setting and every command. [`hosts`] are
//! those and networks, as rules name them.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

/// The one name of a Kafka listener that is known: of connections without encryption and login.
const PLAINTEXT: &str = "PLAINTEXT";
/// What Kafka means by a listener without a host.
const EVERY_ADDRESS: &str = "0.0.0.0";

/// A host and a port. Read from `HOST:PORT` or Kafka's `PLAINTEXT://HOST:PORT`, an IPv6 host being
/// in brackets; shown as `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Address {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// 0: any that is free.
    pub port: u16,
}

/// Why a text is no address, and what to write instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressError(String);

impl fmt::Display for AddressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for AddressError {}

impl Address {
    /// A place to listen at: as any other address, but that the host may be left out. It means
    /// every address of the machine.
    ///
    /// # Errors
    /// What is wrong with the text.
    pub fn of_listener(text: &str) -> Result<Address, AddressError> {
        read(text, Some(EVERY_ADDRESS))
    }

    /// Stands for every address of a machine (`0.0.0.0` or `::`): nobody can connect to it.
    pub fn is_unspecified(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// Reaches the machine that it is used on, whichever that is.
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
        read(text, None)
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

fn read(text: &str, host_if_none: Option<&str>) -> Result<Address, AddressError> {
    let wrong = |reason: String| Err(AddressError(reason));
    let text = text.trim();
    if text.contains(',') {
        return wrong("these are several addresses: give one".to_owned());
    }
    let text = match text.split_once("://") {
        Some((name, rest)) if name.eq_ignore_ascii_case(PLAINTEXT) => rest,
        Some((name, rest)) => {
            return wrong(format!(
                "{name}:// is not known, only {PLAINTEXT}://, which may be left out: write \"{rest}\""
            ));
        }
        None => text,
    };
    let is_ipv6 = |host: &str| host.parse::<Ipv6Addr>().is_ok();
    let no_port = |host: &str| wrong(format!("it has no port: write \"{host}:PORT\""));
    let no_host = |port: &str| wrong(format!("it has no host: write \"HOST:{port}\""));
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !host.starts_with('[') || host.ends_with(']') => (host, port),
        _ if text.is_empty() => return no_port("HOST"),
        _ if text.parse::<u16>().is_ok() => return no_host(text),
        _ => return no_port(text),
    };
    let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    let bare = bare.unwrap_or(host);
    let is_odd = |c: char| c.is_whitespace() || "@[]\"'".contains(c);
    let is_host = !bare.contains(is_odd) && (!bare.contains(':') || is_ipv6(bare));
    if !is_host && is_ipv6(text) {
        return no_port(&format!("[{text}]"));
    }
    let Ok(port) = port.parse::<u16>() else {
        return wrong(format!(
            "\"{port}\" is no port, which is a number up to 65535: write \"{host}:PORT\""
        ));
    };
    let host = match host_if_none {
        Some(every) if bare.is_empty() => every,
        _ if bare.is_empty() => return no_host(&port.to_string()),
        _ if is_host => bare,
        _ => {
            return wrong(format!(
                "\"{bare}\" is neither a name nor an IP address: write \"HOST:{port}\""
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
    fn all_that_people_write_is_read() {
        for (text, host, port, shown) in [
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
            assert_eq!(address.to_string(), shown);
            assert_eq!(shown.parse(), Ok(address));
            assert_eq!(
                Address::of_listener(text).map(|a| a.host),
                Ok(host.to_owned())
            );
        }
    }

    #[test]
    fn a_wrong_one_is_refused_with_the_remedy() {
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
            let refused = text.parse::<Address>().expect_err(text).to_string();
            assert!(refused.ends_with(remedy), "{text}: {refused}");
        }
    }

    #[test]
    fn a_listener_without_a_host_is_at_every_address() {
        for text in [":9092", "PLAINTEXT://:9092", "0.0.0.0:9092", "[::]:9092"] {
            let address = Address::of_listener(text).expect(text);
            assert!(address.is_unspecified() && address.port == 9092, "{text}");
        }
        let named: Address = "localhost:1".parse().expect("a name");
        assert!(named.is_loopback() && !named.is_unspecified());
    }
}
