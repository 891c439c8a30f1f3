//! The address of a registry, which may include a user name and a password.

use super::config::Credentials;
use super::error::{Error, Result};
use percent_encoding::percent_decode_str;
use std::fmt;
use std::net::IpAddr;

const SCHEMES: [&str; 2] = ["http://", "https://"];

/// The URL of a registry. It is displayed without its credentials.
#[derive(Debug, Clone)]
pub struct RegistryUrl {
    /// Without credentials and without a final slash.
    base: String,
    pub(super) credentials: Option<Credentials>,
}

impl RegistryUrl {
    /// Parses URLs that are separated by commas.
    pub(super) fn parse_list(text: &str) -> Result<Vec<RegistryUrl>> {
        // A comma that no scheme follows may be part of a password.
        let text = text.trim().trim_end_matches(',');
        let mut urls = Vec::new();
        let mut start = 0;
        for (comma, _) in text.match_indices(',') {
            if scheme(text[comma + 1..].trim_start()).is_some() {
                urls.push(RegistryUrl::parse(text[start..comma].trim())?);
                start = comma + 1;
            }
        }
        urls.push(RegistryUrl::parse(text[start..].trim())?);
        Ok(urls)
    }

    fn parse(text: &str) -> Result<RegistryUrl> {
        let scheme = scheme(text).unwrap_or_default();
        let rest = &text[scheme.len()..];
        let (user_info, address) = match rest.rsplit_once('@') {
            Some((user_info, address)) => (Some(user_info), address),
            None => (None, rest),
        };
        let invalid = |reason: &str| {
            let address = address.split('?').next().unwrap_or_default();
            let shown = format!("{scheme}{address}");
            Error::Config(format!("invalid registry URL {shown:?}: {reason}"))
        };
        if scheme.is_empty() {
            return Err(invalid("must start with http:// or https://"));
        }
        if user_info.is_some_and(|text| text.contains(['/', '?', '#'])) {
            return Err(invalid(
                "write /, ? and # in the user name and password as %2F, %3F and %23",
            ));
        }
        if address.contains(',') {
            return Err(invalid("each URL must start with http:// or https://"));
        }
        let url = RegistryUrl {
            base: format!("{scheme}{}", address.trim_end_matches('/')),
            credentials: user_info.map(|text| {
                let (user, password) = text.split_once(':').unwrap_or((text, ""));
                let decoded = |text| percent_decode_str(text).decode_utf8_lossy();
                Credentials::basic(decoded(user), decoded(password))
            }),
        };
        let (host, port) = url.host_and_port();
        let is_valid = !host.is_empty()
            && port.is_none_or(|port| port.parse::<u16>().is_ok())
            && !address.contains(['?', '#'])
            && tidelog_http_client::check(&url.base).is_ok();
        match is_valid {
            true => Ok(url),
            false => Err(invalid("expected http[s]://HOST[:PORT][/PATH]")),
        }
    }

    fn host_and_port(&self) -> (&str, Option<&str>) {
        let authority = self.base.split('/').nth(2).unwrap_or_default();
        match authority.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, Some(port)),
            _ => (authority, None),
        }
    }

    /// The host name or the IP address, without brackets.
    pub fn host(&self) -> &str {
        self.host_and_port().0.trim_matches(['[', ']'])
    }

    /// Whether the scheme is `https`.
    pub fn is_encrypted(&self) -> bool {
        self.base.starts_with("https:")
    }

    /// Whether the host is this machine.
    pub fn is_loopback(&self) -> bool {
        match self.host().parse::<IpAddr>() {
            Ok(address) => address.to_canonical().is_loopback(),
            Err(_) => self.host().eq_ignore_ascii_case("localhost"),
        }
    }

    /// Whether the URL includes a user name.
    pub fn has_credentials(&self) -> bool {
        self.credentials.is_some()
    }
}

fn scheme(text: &str) -> Option<&'static str> {
    SCHEMES.into_iter().find(|scheme| text.starts_with(scheme))
}

impl fmt::Display for RegistryUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.base)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_list_is_split_and_shown_without_credentials() {
        let urls = RegistryUrl::parse_list("http://ann:a,b@a:1/, https://[::1]/api/,").unwrap();
        let shown: Vec<_> = urls.iter().map(ToString::to_string).collect();
        assert_eq!(shown, ["http://a:1", "https://[::1]/api"]);
        let facts = |url: &RegistryUrl| (url.has_credentials(), url.is_loopback());
        assert_eq!((urls[0].host(), facts(&urls[0])), ("a", (true, false)));
        assert_eq!((urls[1].host(), facts(&urls[1])), ("::1", (false, true)));
    }

    #[test]
    fn an_invalid_url_is_explained() {
        for (text, expected) in [
            ("", "must start with http://"),
            ("a:8081", "must start with http://"),
            ("http://", "HOST[:PORT]"),
            ("http://a:port", "HOST[:PORT]"),
            ("http://a b", "HOST[:PORT]"),
            ("http://a?x=1", "HOST[:PORT]"),
            ("http://a:1,b:2", "each URL"),
            ("http://ann:a/b@a", "%2F"),
        ] {
            let error = RegistryUrl::parse_list(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    proptest! {
        #[test]
        fn a_password_is_never_shown(
            scheme in "(http://|https://|ftp://|)",
            odd in "[ -~]{0,4}",
            host in "[a-z:, /]{0,6}",
        ) {
            let parsed = RegistryUrl::parse_list(&format!("{scheme}ann:XYZ{odd}XYZ@{host}"));
            let shown = format!("{parsed:?}");
            prop_assert!(!shown.contains("XYZ"), "{shown}");
        }
    }
}
