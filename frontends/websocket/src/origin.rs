//! Decides which web pages may open a connection.
//!
//! A browser lets every page open a WebSocket to any address that the browser reaches, and only names
//! the page in the header `Origin`.

use std::net::IpAddr;

/// The headers of an upgrade request that tell where it comes from.
pub struct Sender<'a> {
    pub origin: &'a str,
    pub host: &'a str,
    pub user_agent: &'a str,
}

impl Sender<'_> {
    /// `listed` has further origins, separated by commas, or `*` for all.
    pub fn is_admitted(&self, listed: &str) -> bool {
        let mut listed = listed.split(',').map(|it| it.trim().trim_end_matches('/'));
        if listed.any(|it| it == "*" || (!it.is_empty() && it.eq_ignore_ascii_case(self.origin))) {
            return true;
        }
        let Some((_, authority)) = self.origin.split_once("://") else {
            return false;
        };
        let name = host_name(authority);
        let address = name.parse::<IpAddr>().ok();
        let is_loopback =
            name.eq_ignore_ascii_case("localhost") || address.is_some_and(|it| it.is_loopback());
        // Libraries such as Paho send the server's own name. From a browser that proves nothing,
        // because a page can make its name resolve to the broker. It cannot change `User-Agent`.
        let cannot_be_rebound = address.is_some() || !self.user_agent.starts_with("Mozilla/");
        is_loopback || (cannot_be_rebound && name.eq_ignore_ascii_case(host_name(self.host)))
    }
}

/// Removes the port, and the brackets of an IPv6 address.
fn host_name(authority: &str) -> &str {
    let parts = match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']'),
        None => authority.split_once(':'),
    };
    parts.map_or(authority, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_own_and_listed_pages_are_admitted() {
        const BROWSER: &str = "Mozilla/5.0";
        for (origin, host, user_agent, listed, expected) in [
            ("http://localhost:3000", "10.0.0.1:1", BROWSER, "", true),
            ("http://[::1]:3000", "10.0.0.1:1", BROWSER, "", true),
            ("https://10.0.0.1", "10.0.0.1:1", BROWSER, "", true),
            ("https://10.0.0.2", "10.0.0.1:1", BROWSER, "", false),
            ("https://broker:1", "broker:1", "", "", true),
            ("https://broker:1", "broker:1", BROWSER, "", false),
            ("https://a.example", "127.0.0.1:1", "", "", false),
            (
                "http://localhost.a.example",
                "localhost:1",
                BROWSER,
                "",
                false,
            ),
            (
                "https://a.example",
                "b:1",
                BROWSER,
                "null,https://A.example/",
                true,
            ),
            (
                "http://a.example",
                "b:1",
                BROWSER,
                "https://a.example",
                false,
            ),
            ("null", "127.0.0.1:1", BROWSER, "", false),
            ("null", "127.0.0.1:1", BROWSER, "*", true),
        ] {
            let sender = Sender {
                origin,
                host,
                user_agent,
            };
            assert_eq!(
                sender.is_admitted(listed),
                expected,
                "{origin} {host} {listed}"
            );
        }
    }
}
