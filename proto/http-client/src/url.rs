//! URL parsing and redirect resolution.

use crate::FetchError;
use http::Uri;
use http::uri::Scheme;
use std::fmt;
use std::net::IpAddr;

/// An `http:` or `https:` URL.
#[derive(Debug, Clone)]
pub struct Url(pub(crate) Uri);

impl Url {
    /// Parses an absolute URL.
    ///
    /// # Errors
    /// Fails if the URL is malformed, has another scheme, or names a user.
    pub fn parse(text: &str) -> Result<Url, FetchError> {
        let invalid = |shown: &str, reason: &str| FetchError::InvalidUrl {
            url: shown.to_owned(),
            reason: reason.to_owned(),
        };
        let shown = text.split('?').next().unwrap_or_default();
        let (scheme, rest) = shown.split_once("://").unwrap_or_default();
        if !["http", "https"].contains(&scheme) {
            return Err(invalid(shown, "must start with http:// or https://"));
        }
        let authority = rest.split('/').next().unwrap_or_default();
        if let Some((_, host)) = authority.rsplit_once('@') {
            let reason = "remove the user information before the @";
            return Err(invalid(&format!("{scheme}://…@{host}"), reason));
        }
        let uri = text.parse::<Uri>();
        let uri = uri.map_err(|error| invalid(shown, &error.to_string()))?;
        Ok(Url(uri))
    }

    /// Resolves the `Location` of a redirect. Returns `None` unless it leads to the same host, and
    /// from `https:` to `https:`.
    pub(crate) fn redirected(&self, location: &str) -> Option<Url> {
        let base = reqwest::Url::parse(&self.0.to_string()).ok()?;
        let next = Url::parse(base.join(location).ok()?.as_str()).ok()?;
        let is_downgrade = self.is_encrypted() && !next.is_encrypted();
        (next.host().eq_ignore_ascii_case(self.host()) && !is_downgrade).then_some(next)
    }

    /// Whether the path has a segment `.` or `..`, which `reqwest` resolves even if it is escaped.
    pub(crate) fn has_dot_segment(&self) -> bool {
        let path = self.0.path().to_ascii_lowercase().replace("%2e", ".");
        path.split(['/', '\\'])
            .any(|segment| matches!(segment, "." | ".."))
    }

    /// The whole URL, including the query string.
    pub fn uri(&self) -> &Uri {
        &self.0
    }

    /// Whether the host is `localhost` or a loopback address.
    pub fn is_loopback(&self) -> bool {
        match self.host().parse::<IpAddr>() {
            Ok(address) => address.to_canonical().is_loopback(),
            Err(_) => self.host().eq_ignore_ascii_case("localhost"),
        }
    }

    /// Whether the scheme is `https`.
    pub fn is_encrypted(&self) -> bool {
        self.0.scheme() == Some(&Scheme::HTTPS)
    }

    /// A host name or an IP address, without brackets.
    pub fn host(&self) -> &str {
        let host = self.0.host().unwrap_or_default();
        host.trim_start_matches('[').trim_end_matches(']')
    }

    /// The port, or the default of the scheme.
    pub fn port(&self) -> u16 {
        let default_port = if self.is_encrypted() { 443 } else { 80 };
        self.0.port_u16().unwrap_or(default_port)
    }

    /// Host and port as they were written.
    pub fn authority(&self) -> &str {
        self.0
            .authority()
            .map_or("", |authority| authority.as_str())
    }

    /// The path, including the query string.
    pub fn path(&self) -> &str {
        self.0.path_and_query().map_or("/", |path| path.as_str())
    }
}

/// Omits the query string, which may be a secret.
impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.0.scheme_str().unwrap_or_default();
        write!(f, "{scheme}://{}{}", self.authority(), self.0.path())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_use_default_ports() {
        for (text, host, port, path) in [
            ("http://a", "a", 80, "/"),
            ("https://a.example/k?x=1", "a.example", 443, "/k?x=1"),
            ("https://[::1]:8443/k", "::1", 8443, "/k"),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!((url.host(), url.port(), url.path()), (host, port, path));
        }
        let shown = Url::parse("https://a/k?secret=1").unwrap().to_string();
        assert_eq!(shown, "https://a/k");
    }

    #[test]
    fn an_invalid_url_is_reported_without_secrets() {
        for (text, reason) in [
            ("", "invalid URL"),
            ("ftp://a", "http://"),
            ("HTTPS://a", "https://"),
            ("https:///k", "invalid URL"),
            ("https://ann:s ecret@a/k", "remove the user"),
            ("a.example/k", "http://"),
            ("https://ann:secret@a/k?secret", "remove the user"),
            ("http:// /?secret", "invalid URL"),
        ] {
            let error = Url::parse(text).unwrap_err().to_string();
            let is_reported = error.contains(reason) && !error.contains("ecret");
            assert!(is_reported, "{error}");
        }
    }

    #[test]
    fn redirects_stay_on_the_host_and_keep_encryption() {
        let from = Url::parse("https://a/realm/keys?x=1").unwrap();
        for (location, expected) in [
            ("/new?to=http://b", Some("https://a/new?to=http://b")),
            ("keys/", Some("https://a/realm/keys/")),
            ("?y=2", Some("https://a/realm/keys?y=2")),
            ("//A:8443/k", Some("https://a:8443/k")),
            ("https://a/k", Some("https://a/k")),
            ("http://a/k", None),
            ("https://b/k", None),
            ("//b/k", None),
            ("https://a@b/k", None),
            ("file:///etc/keys", None),
        ] {
            let next = from.redirected(location).map(|url| url.uri().to_string());
            assert_eq!(next.as_deref(), expected, "{location}");
        }
        let plain = Url::parse("http://a/k").unwrap();
        assert!(plain.redirected("https://a/k").is_some());
    }
}
