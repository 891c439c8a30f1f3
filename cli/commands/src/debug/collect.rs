//! Collects the files of a debug bundle. Each broker is asked directly, and each file on a connection of
//! its own, so that neither a lost quorum nor a hanging disk withholds the other files.

use crate::cluster::{check, status};
use anyhow::{Context, Error, Result, anyhow};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_client::{Admin, ClientConfig, ErrorKind, RetryPolicy};
use tidelog_ops::inspection::{self, InspectResponse, Subject};
use tokio::time::timeout;

const FILES: [(&str, Subject); 5] = [
    ("settings.txt", Subject::Settings),
    ("status.json", Subject::Status),
    ("topics.jsonl", Subject::Topics),
    ("metrics.txt", Subject::Metrics),
    ("log.txt", Subject::Log),
];

#[derive(Default)]
pub struct Contents {
    /// The path and the text of each file.
    pub files: Vec<(String, String)>,
    /// The brokers that have supplied files.
    pub brokers: Vec<i32>,
    /// The brokers and files that are missing, each with the reason.
    pub missing: Vec<String>,
}

impl Contents {
    pub fn add(&mut self, path: String, text: Result<String>) {
        match text {
            Ok(text) => self.files.push((path, text)),
            Err(error) => self.missing.push(format!("{path}: {error:#}")),
        }
    }
}

/// The responses of a broker that has supplied at least one file.
struct Report {
    broker: i32,
    members: BTreeMap<i32, String>,
    /// In the order of [`FILES`].
    parts: Vec<Result<InspectResponse>>,
}

/// Asks the bootstrap brokers, and then all others that those know, even if they seem to be down.
pub async fn all(mut config: ClientConfig, limit: Duration) -> Result<Contents> {
    (config.wait_hook, config.request_timeout) = (None, limit);
    let mut contents = Contents::default();
    let mut members = BTreeMap::new();
    let mut knows_members = false;
    let (mut reached, mut failed) = (Vec::new(), BTreeMap::new());
    let mut pending = config.bootstrap.clone();
    while !pending.is_empty() {
        let reports = join_all(pending.iter().map(|at| ask(&config, at, limit))).await;
        for (address, report) in pending.into_iter().zip(reports) {
            let report = match report {
                Ok(report) => report,
                Err(error) => {
                    failed.insert(address, error);
                    continue;
                }
            };
            reached.push(address);
            knows_members |= !report.members.is_empty();
            members.extend(report.members);
            if !contents.brokers.contains(&report.broker) {
                contents.brokers.push(report.broker);
                for ((name, _), part) in FILES.iter().zip(report.parts) {
                    let path = format!("broker-{}/{name}", report.broker);
                    contents.add(path, part.map(|part| part.text));
                }
            }
        }
        members.retain(|id, _| !contents.brokers.contains(id));
        let is_new = |at: &&String| !reached.contains(*at) && !failed.contains_key(*at);
        pending = members.values().filter(is_new).cloned().collect();
    }
    if reached.is_empty() {
        let error = failed.into_values().max_by_key(is_rejection);
        return Err(error
            .context("no broker is specified")?
            .context("no broker supplies its diagnostics"));
    }
    // After a crash, a broker may need a quorum to apply its metadata again.
    if !knows_members {
        let reason =
            "any broker that --bootstrap does not name, because no broker knows the others";
        contents.missing.push(reason.to_owned());
    }
    for (id, address) in members {
        let error = failed.remove(&address);
        let error = error.unwrap_or_else(|| anyhow!("another broker responds at {address}"));
        contents.missing.push(format!("broker {id}: {error:#}"));
    }
    for (address, error) in failed {
        contents
            .missing
            .push(format!("the broker at {address}: {error:#}"));
    }
    contents.brokers.sort_unstable();
    config.bootstrap = reached;
    let (status, findings) = tokio::join!(
        within(limit, status::as_json(&config)),
        within(limit, findings(&config))
    );
    contents.add("cluster/status.json".to_owned(), status);
    contents.add("cluster/check.jsonl".to_owned(), findings);
    Ok(contents)
}

/// A broker's rejection explains more than the silence of another broker.
fn is_rejection(error: &Error) -> bool {
    let error = error.downcast_ref::<tidelog_client::Error>();
    error.is_some_and(|error| !error.is_transient() || error.kind() == Some(ErrorKind::NoMajority))
}

async fn ask(config: &ClientConfig, address: &str, limit: Duration) -> Result<Report> {
    let parts =
        FILES.map(|(_, subject)| within(limit, inspection::diagnostics(config, address, subject)));
    let mut parts = join_all(parts).await;
    let first = match parts.iter().flatten().next().cloned() {
        Some(first) => first,
        None => parts.remove(0)?,
    };
    Ok(Report {
        broker: first.broker,
        members: first.members,
        parts,
    })
}

async fn within<T, E: Into<Error>>(
    limit: Duration,
    call: impl Future<Output = Result<T, E>>,
) -> Result<T> {
    match timeout(limit, call).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(anyhow!("no response within {} s", limit.as_secs())),
    }
}

async fn findings(config: &ClientConfig) -> Result<String> {
    let admin = Admin::new(config.clone().with_retry(RetryPolicy::never())).await?;
    let mut text = String::new();
    for finding in admin.check_cluster().await? {
        text += &format!("{}\n", check::to_json(&finding));
    }
    Ok(text)
}
