//! The addresses of a store, and how the broker reaches them.

use super::{ENDPOINT, Invalid, PROXY, Settings, is_name};
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// The trusted CAs. `None` is the system's trust store.
    pub ca_file: Option<PathBuf>,
    /// `None` leaves the choice to `HTTPS_PROXY`.
    pub proxy: Option<ProxyUrl>,
}

impl Network {
    /// The settings for an issuer that serves only this machine, so that a proxy cannot reach it.
    pub fn without_proxy(&self) -> Network {
        Network {
            ca_file: self.ca_file.clone(),
            proxy: None,
        }
    }

    pub(super) fn parse(settings: &Settings<'_>) -> Result<Network, Invalid> {
        Ok(Network {
            ca_file: (!settings.ca_file.is_empty()).then(|| settings.ca_file.into()),
            proxy: proxy(settings.proxy)?,
        })
    }
}

/// `http://[USER:PASSWORD@]HOST[:PORT]`
#[derive(Clone, PartialEq, Eq)]
pub struct ProxyUrl(pub String);

/// Omits the password.
impl fmt::Debug for ProxyUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.rsplit('@').next().unwrap_or_default())
    }
}

pub(super) fn endpoint(text: &str) -> Result<Option<String>, Invalid> {
    if text.is_empty() {
        return Ok(None);
    }
    let text = text.trim_end_matches('/');
    let authority = text.strip_prefix("http://");
    let authority = authority.or_else(|| text.strip_prefix("https://"));
    let is_authority = |authority: &str| {
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => (host, port),
            _ => (authority, "1"),
        };
        let ipv6 = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
        let is_host = ipv6.map_or(is_name(host), |ip| ip.parse::<std::net::Ipv6Addr>().is_ok());
        is_host && port.parse::<u16>().is_ok()
    };
    let reason = "must be http://HOST[:PORT] or https://HOST[:PORT], with an ASCII host name";
    match authority.is_some_and(is_authority) {
        true => Ok(Some(text.to_owned())),
        false => Err((ENDPOINT, reason.to_owned())),
    }
}

/// Like [`endpoint`], for the clouds whose uploads have no checksum, and whose tokens an eavesdropper
/// could reuse. Only TLS protects both, so `http:` is left to emulators on this machine.
pub(super) fn secure_endpoint(
    setting: &'static str,
    text: &str,
) -> Result<Option<String>, Invalid> {
    let endpoint = endpoint(text).map_err(|(_, reason)| (setting, reason))?;
    let Some(authority) = endpoint
        .as_ref()
        .and_then(|url| url.strip_prefix("http://"))
    else {
        return Ok(endpoint);
    };
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    let host = host.unwrap_or_default();
    match host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
        true => Ok(endpoint),
        false => Err((
            setting,
            "must be an https:// URL, unless its host is a loopback address".to_owned(),
        )),
    }
}

fn proxy(text: &str) -> Result<Option<ProxyUrl>, Invalid> {
    if text.is_empty() {
        return Ok(None);
    }
    let is_valid = |rest: &str| {
        let (user, server) = rest.rsplit_once('@').unwrap_or(("", rest));
        let is_escaped = |c: char| c.is_ascii_graphic() && !"/?#@".contains(c);
        user.chars().all(is_escaped) && endpoint(&format!("http://{server}")).is_ok()
    };
    let reason = "must be http://[USER:PASSWORD@]HOST[:PORT], with special characters in the user \
                  and the password percent-encoded";
    match text.strip_prefix("http://").is_some_and(is_valid) {
        true => Ok(Some(ProxyUrl(text.to_owned()))),
        false => Err((PROXY, reason.to_owned())),
    }
}
