//! Addresses with a listener name, in Kafka's syntax: `NAME://HOST:PORT`.

use super::Address;
use std::fmt;
use tidelog_values::address::AddressError;

/// The default listener name, which is also Kafka's protocol without TLS or SASL.
pub const PLAINTEXT: &str = "PLAINTEXT";

/// The bind address or the advertised address of a listener.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// The listener name in upper case; names are case-insensitive.
    pub listener: String,
    pub address: Address,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.listener, self.address)
    }
}

/// Parses comma-separated bind addresses. An address without a host binds all interfaces.
///
/// # Errors
/// Fails on the first invalid address, or if the list is empty.
pub fn listeners(text: &str) -> Result<Vec<Endpoint>, String> {
    let all = parse_list(text, Address::parse_listener)?;
    if all.is_empty() {
        return Err("at least one listener is required: write \"HOST:PORT\"".to_owned());
    }
    Ok(all)
}

/// Parses comma-separated advertised addresses. The list may be empty.
///
/// # Errors
/// Fails on the first address that is invalid or is a wildcard address.
pub fn advertised(text: &str) -> Result<Vec<Endpoint>, String> {
    let all = parse_list(text, str::parse)?;
    match all.iter().find(|e| e.address.is_unspecified()) {
        None => Ok(all),
        Some(Endpoint { address, .. }) => Err(format!(
            "cannot advertise the wildcard address {}: write the address that clients connect \
             to, \"HOST:{}\"",
            address.host, address.port
        )),
    }
}

fn parse_list(
    text: &str,
    address: fn(&str) -> Result<Address, AddressError>,
) -> Result<Vec<Endpoint>, String> {
    let parts: Vec<&str> = text.split(',').map(str::trim).collect();
    let parse_one = |part: &&str| {
        let (listener, rest) = part.split_once("://").unwrap_or((PLAINTEXT, part));
        if !is_name(listener) {
            return Err(format!(
                "\"{listener}\" is not a valid listener name (letters, digits, - and _): write \
                 \"NAME://{rest}\""
            ));
        }
        let address = address(rest).map_err(|error| match parts.len() {
            1 => error.to_string(),
            _ => format!("in \"{part}\": {error}"),
        })?;
        Ok(Endpoint {
            listener: listener.to_uppercase(),
            address,
        })
    };
    let non_empty = parts.iter().filter(|part| !part.is_empty());
    non_empty.map(parse_one).collect()
}

fn is_name(text: &str) -> bool {
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    !text.is_empty() && text.chars().all(is_name_char)
}

/// Formats endpoints in their stored and displayed form. A single `PLAINTEXT` endpoint is written
/// without its name.
pub fn format_list(endpoints: &[Endpoint]) -> String {
    match endpoints {
        [only] if only.listener == PLAINTEXT => only.address.to_string(),
        several => {
            let several = several.iter().map(ToString::to_string);
            several.collect::<Vec<_>>().join(",")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn all_supported_forms_are_parsed() {
        for (text, expected) in [
            ("10.0.0.1:9092", "10.0.0.1:9092"),
            ("PLAINTEXT://:9092", "0.0.0.0:9092"),
            ("internal://[::1]:1", "INTERNAL://[::1]:1"),
            (
                " PLAINTEXT://a:1 , out-side_2://b:2,",
                "PLAINTEXT://a:1,OUT-SIDE_2://b:2",
            ),
            ("a:1,b:2", "PLAINTEXT://a:1,PLAINTEXT://b:2"),
        ] {
            let parsed = listeners(text).map(|all| format_list(&all));
            assert_eq!(parsed.as_deref(), Ok(expected));
        }
        assert_eq!(advertised(" "), Ok(Vec::new()));
    }

    #[test]
    fn an_invalid_endpoint_is_rejected_with_a_remedy() {
        for (text, expected) in [
            ("", "write \"HOST:PORT\""),
            (",", "write \"HOST:PORT\""),
            ("myhost", "missing port: write \"myhost:PORT\""),
            ("A://a:1,B://b", "in \"B://b\": missing port"),
            ("://a:1", "write \"NAME://a:1\""),
            ("A B://a:1", "\"A B\" is not a valid listener name"),
            ("A://B://a:1", "only the optional PLAINTEXT://"),
        ] {
            let error = listeners(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
        for text in ["A://:9092", "A://a:1,B://0.0.0.0:9092", "[::]:9092"] {
            let error = advertised(text).expect_err(text);
            assert!(error.contains("write"), "{text}: {error}");
            assert!(error.contains("\"HOST:9092\""), "{text}: {error}");
        }
    }

    proptest! {
        /// Formatting and parsing round-trip.
        #[test]
        fn endpoints_round_trip(
            all in prop::collection::vec(("[A-Z0-9_-]{1,9}", "[a-z][a-z0-9.-]{0,9}", any::<u16>()), 1..5),
        ) {
            let endpoint = |(listener, host, port): (String, String, u16)| Endpoint {
                listener,
                address: Address { host, port },
            };
            let all: Vec<_> = all.into_iter().map(endpoint).collect();
            prop_assert_eq!(listeners(&format_list(&all)), Ok(all.clone()));
            prop_assert_eq!(advertised(&format_list(&all)), Ok(all));
        }

        #[test]
        fn any_text_is_parsed_or_rejected(text in "([a-c:/,.@0-9\\[\\] ]|://|ü){0,30}") {
            let _ = listeners(&text);
            let _ = advertised(&text);
        }
    }
}
