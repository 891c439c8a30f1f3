//! Finds and calls the HTTP APIs of a cluster.

use super::Cluster;
use crate::declaration::entry::Entry;
use crate::declaration::kind::Kind;
use crate::profile::registry::{Unspecified, Urls};
use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use serde_json::Value;
use std::time::Duration;
use tidelog_client::schemas::{Credentials, Error, Method, Registry};

/// The receiver of a webhook has 30 seconds for its handshake.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const REST_REMEDY: &str =
    "webhooks need rest.enable=true, and --rest-url names a broker's http.listener";
const MANAGEMENT_REMEDY: &str = "exchanges, bindings, policies, virtual hosts and the arguments of \
    queues need the AMQP management listener, which --management-url names";

#[derive(Debug, Args)]
pub struct Endpoints {
    /// A broker's HTTP port, for webhooks. Defaults to port 9292 of the bootstrap broker
    #[arg(long, value_name = "URL")]
    rest_url: Option<Urls>,
    /// A broker's AMQP management listener, for exchanges. Defaults to the profile's, then to port
    /// 15672 of the bootstrap broker, or 15671 with TLS on another machine
    #[arg(long, value_name = "URL")]
    management_url: Option<Urls>,
}

/// Encodes a name as one segment of a path.
pub fn segment(name: &str) -> String {
    name.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// Returns the usual management listener of a broker with the default HTTP port.
fn management_beside(http: &str, uses_tls: bool) -> String {
    match http.strip_prefix("http://") {
        None => http.replace(":9292", ":15671"),
        // Only `tidelog dev --secure` has an unencrypted HTTP port, and it keeps its usual ports.
        Some(address) if uses_tls => format!("https://{}", address.replace(":9292", ":15672")),
        Some(_) => http.replace(":9292", ":15672"),
    }
}

impl Cluster<'_> {
    fn rest_url(&self) -> Result<Option<Urls>> {
        Ok(self
            .endpoints
            .rest_url
            .clone()
            .or(self.target.default_http_url()?))
    }

    fn management_url(&self) -> Result<Option<Urls>> {
        let named = self.endpoints.management_url.clone();
        let named = named.or(self.target.management_url()?);
        let (None, Some(http)) = (&named, self.target.default_http_url()?) else {
            return Ok(named);
        };
        let (config, uses_tls) = (http.config()?, self.target.uses_tls()?);
        let first = config.urls().first();
        Ok(first.map(|url| management_beside(&url.to_string(), uses_tls).into()))
    }

    pub(super) fn registry(&self) -> Result<Registry> {
        match (self.target.registry(), self.rest_url()?) {
            (Err(error), Some(url)) if error.is::<Unspecified>() => {
                Ok(Registry::new(self.target.http_access(&url)?.config))
            }
            (registry, _) => registry,
        }
    }

    /// Whether the brokers authorize the entry's changes for the same user as Kafka's requests.
    pub(super) fn has_same_user(&self, entry: &Entry) -> bool {
        let url = match entry.kind {
            Kind::Schema => match self.target.registry_access() {
                Ok(access) => return access.is_cluster_user && access.is_at_broker,
                Err(_) => self.rest_url(),
            },
            Kind::Webhook => self.rest_url(),
            kind if kind.is_routing() || entry.has("arguments") => self.management_url(),
            _ => return true,
        };
        let access = url
            .ok()
            .flatten()
            .and_then(|url| self.target.http_access(&url).ok());
        access.is_some_and(|access| access.is_cluster_user)
    }

    /// Calls the management API for a path under `/api/`, and otherwise the REST API.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value> {
        let is_management = path.starts_with("/api/");
        let (url, remedy) = match is_management {
            true => (self.management_url()?, MANAGEMENT_REMEDY),
            false => (self.rest_url()?, REST_REMEDY),
        };
        let access = self.target.http_access(&url.context(remedy)?)?;
        let mut config = access.config.with_request_timeout(REQUEST_TIMEOUT);
        if is_management && !config.has_credentials() {
            // A listener without authentication accepts any.
            config = config.with_credentials(Credentials::basic("ANONYMOUS", ""));
        }
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let response = config.send(method, path.to_owned(), body.into()).await;
        let response = response.map_err(|error| match error {
            Error::Unreachable { reason, .. } => anyhow!("{reason}; {remedy}"),
            other => anyhow!("{other}"),
        })?;
        let parsed: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if response.status < 300 && (method != Method::Get || !parsed.is_null()) {
            return Ok(parsed);
        }
        let reason = parsed["reason"]
            .as_str()
            .or(parsed["message"].as_str())
            .unwrap_or(remedy);
        match (response.status, access.withheld) {
            (401, Some(withheld)) => bail!("{reason}; {withheld}"),
            (status, _) => bail!("{reason} (HTTP status {status})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_management_listener_of_a_secured_cluster_is_encrypted() {
        for (http, uses_tls, expected) in [
            ("http://kafka:9292", false, "http://kafka:15672"),
            ("https://kafka:9292", true, "https://kafka:15671"),
            ("http://127.0.0.1:9292", true, "https://127.0.0.1:15672"),
        ] {
            assert_eq!(management_beside(http, uses_tls), expected);
        }
    }
}
