//! The largest legal request of every API, with and without permission.
//!
//! Each API gets one request, in its newest version. `LARGEST_REQUESTS=all` makes the ignored test
//! send every way to fill a request, in every version that has other fields, which takes much
//! longer. `LARGEST_REQUESTS=Fetch,Produce` does that for some APIs.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tidelog_broker::kafka::api::supported;
use tidelog_broker::kafka::api::table::Api;
use tidelog_client::NewTopic;
use tokio::time::sleep;

use super::generator::{self, Fill, Topics};
use super::{GUEST, capped_broker, ensure_healthy, send, small_request};
use crate::revocation::sasl_cluster::{ADMIN, SaslCluster};

/// APIs with a high memory cost per element.
const COSTLIEST: [&str; 3] = ["Produce", "DescribeConfigs", "DescribeGroups"];

#[slow("takes several minutes in a debug build; run by .ci/full largest-requests")]
#[tokio::test(flavor = "multi_thread")]
async fn the_largest_request_of_every_api_is_served_or_rejected() -> Result<()> {
    run(largest).await
}

/// A variant that takes about a minute: most APIs get a tenth of the elements.
#[slow("needs the whole machine for a minute; run by .ci/full largest-requests")]
#[tokio::test(flavor = "multi_thread")]
async fn a_large_request_of_every_api_is_served_or_rejected() -> Result<()> {
    run(|api| {
        let version = api.versions.1;
        let first = generator::fills(api, version).into_iter().take(1);
        let fill = first.map(|fill| match fill {
            Fill::AllArrays(_) if !COSTLIEST.contains(&api.name()) => Fill::AllArrays(10),
            fill => fill,
        });
        fill.map(|fill| (version, fill)).collect()
    })
    .await
}

/// The versions of an API to send, and how to fill each request.
type Cases = fn(&Api) -> Vec<(i16, Fill)>;

async fn run(cases: Cases) -> Result<()> {
    // The memory cap is meant for requests: the topics that they create must not exhaust it.
    let cluster = capped_broker(&[("max.broker.replicas", "20")]).await?;
    let mut topics = Vec::new();
    for name in [249, 120, 60, 8].map(|length| "t".repeat(length)) {
        let new = NewTopic {
            name: name.clone(),
            ..NewTopic::default()
        };
        cluster.admin.create_topic(&new, false).await?;
        let id = cluster.topic_id(&name).await?;
        topics.push((name, id));
    }
    cluster.start_coordinators().await?;
    let mut other = cluster.connect(GUEST).await?;
    let other_client = async {
        loop {
            small_request(&mut other).await.context("another client")?;
            sleep(Duration::from_millis(20)).await;
        }
    };
    let outcome: Result<()> = tokio::select! {
        sent = send_all(&cluster, &topics, cases) => sent,
        failed = other_client => failed,
    };
    outcome.with_context(|| cluster.broker().log_tail())?;
    ensure_healthy(&cluster).await
}

fn largest(api: &Api) -> Vec<(i16, Fill)> {
    let of_version = |version| {
        generator::fills(api, version)
            .into_iter()
            .map(move |f| (version, f))
    };
    match std::env::var("LARGEST_REQUESTS") {
        Err(_) => of_version(api.versions.1).take(1).collect(),
        Ok(names) if names.split(',').any(|n| n == "all" || n == api.name()) => {
            generator::versions(api)
                .into_iter()
                .flat_map(of_version)
                .collect()
        }
        Ok(_) => Vec::new(),
    }
}

async fn send_all(cluster: &SaslCluster, topics: &Topics, cases: Cases) -> Result<()> {
    for api in supported::all() {
        for (version, fill) in cases(api) {
            let case = format!("{} v{version} {fill:?}", api.name());
            let frame = generator::request(api, version, fill, topics).context(case.clone())?;
            for user in [GUEST, ADMIN] {
                let started = Instant::now();
                let response = send(&mut cluster.connect(user).await?, &frame).await;
                let response = response.with_context(|| format!("{case} as {user}"))?;
                let bytes = response.map(|response| response.len());
                let (sent, took) = (frame.len(), started.elapsed());
                println!("{case} as {user}: {sent} bytes, response {bytes:?} after {took:.1?}");
            }
        }
    }
    Ok(())
}
