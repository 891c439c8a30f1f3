//! Collects the pages that a broker serves without a user, for a cluster that cannot authenticate any.

use super::collect::Contents;
use crate::output::Target;
use crate::profile::registry::Urls;
use anyhow::{Result, anyhow, ensure};
use futures_util::future::join_all;
use std::time::Duration;
use tidelog_client::schemas::{Error, Method};

const PAGES: [&str; 3] = ["healthz", "readyz", "metrics"];

/// Only a broker with Kafka's default port is assumed to have the default HTTP port.
fn default_url(address: &str) -> Option<Urls> {
    let host = address.rsplit("://").next()?.strip_suffix(":9092")?;
    Some(format!("http://{host}:9292").into())
}

/// Reads the pages at `named`, or else at the bootstrap brokers.
pub async fn pages(target: &Target, named: &[Urls], limit: Duration) -> Result<Contents> {
    let mut contents = Contents::default();
    let mut urls = named.to_vec();
    if urls.is_empty() {
        for address in target.client()?.bootstrap {
            match default_url(&address) {
                Some(url) => urls.push(url),
                None => contents.missing.push(format!(
                    "the HTTP pages of {address}: --http-url names its http.listener"
                )),
            }
        }
    }
    let requests = urls
        .iter()
        .map(|url| join_all(PAGES.map(|page| read(target, url, page, limit))));
    for (index, texts) in join_all(requests).await.into_iter().enumerate() {
        for (page, text) in PAGES.iter().zip(texts) {
            contents.add(format!("http-{}/{page}.txt", index + 1), text);
        }
    }
    Ok(contents)
}

async fn read(target: &Target, url: &Urls, page: &str, limit: Duration) -> Result<String> {
    let config = target.http_access(url)?.config.with_request_timeout(limit);
    let response = config
        .send(Method::Get, format!("/{page}"), Default::default())
        .await
        .map_err(|error| match error {
            // The client's own text speaks of a schema registry.
            Error::Unreachable { reason, .. } => anyhow!("{reason}"),
            other => other.into(),
        })?;
    ensure!(
        !matches!(response.status, 401 | 403),
        "HTTP status {}; pass --http-url https://metrics:PASSWORD@HOST:PORT with the broker's \
         http.password",
        response.status
    );
    // A failing health check has the status 503, and gives the reason.
    ensure!(
        matches!(response.status, 200 | 503),
        "HTTP status {}",
        response.status
    );
    Ok(String::from_utf8_lossy(&response.body).into_owned())
}
