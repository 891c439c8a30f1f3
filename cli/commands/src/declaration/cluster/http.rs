//! Finds and calls the HTTP APIs of a cluster.

use super::Cluster;
use crate::declaration::entry::Entry;
use crate::declaration::kind::Kind;
use crate::profile::registry::{Unspecified, Urls};
use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use serde_json::Value;
use std::time::Duration;
use tidelog_client::schemas::{Error, Method, Registry};

/// The receiver of a webhook has 30 seconds for its handshake.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const REST_REMEDY: &str =
    "webhooks need rest.enable=true, and --rest-url names a broker's http.listener";

#[derive(Debug, Args)]
pub struct Endpoints {
    /// A broker's HTTP port, for webhooks. Defaults to port 9292 of the bootstrap broker
    #[arg(long, value_name = "URL")]
    rest_url: Option<Urls>,
    /// Accepted without effect: exchanges need no management listener
    #[arg(long = "management-url", value_name = "URL")]
    _management_url: Option<Urls>,
}

impl Cluster<'_> {
    fn rest_url(&self) -> Result<Option<Urls>> {
        Ok(self
            .endpoints
            .rest_url
            .clone()
            .or(self.target.default_http_url()?))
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
            _ => return true,
        };
        let access = url
            .ok()
            .flatten()
            .and_then(|url| self.target.http_access(&url).ok());
        access.is_some_and(|access| access.is_cluster_user)
    }

    /// Calls the REST API.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value> {
        let access = self
            .target
            .http_access(&self.rest_url()?.context(REST_REMEDY)?)?;
        let config = access.config.with_request_timeout(REQUEST_TIMEOUT);
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let response = config.send(method, path.to_owned(), body.into()).await;
        let response = response.map_err(|error| match error {
            Error::Unreachable { reason, .. } => anyhow!("{reason}; {REST_REMEDY}"),
            other => anyhow!("{other}"),
        })?;
        let parsed: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if response.status < 300 && (method != Method::Get || !parsed.is_null()) {
            return Ok(parsed);
        }
        let reason = parsed["reason"]
            .as_str()
            .or(parsed["message"].as_str())
            .unwrap_or(REST_REMEDY);
        match (response.status, access.withheld) {
            (401, Some(withheld)) => bail!("{reason}; {withheld}"),
            (status, _) => bail!("{reason} (HTTP status {status})"),
        }
    }
}
