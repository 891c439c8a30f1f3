//! The smallest budget and the quotas of other users at most slow down a client that behaves well.

use super::listeners::{self, Visit};
use super::peer::Peer;
use super::site::{Plan, Site};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::redis::client::Client as Redis;
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};
use tidelog_amqp091::codec::method::{ConfirmSelect, TxCommit, TxSelect};
use tidelog_tests::wait;

/// Well above the five seconds of a stalled request.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(9);

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn ordinary_clients_work_within_the_smallest_budget() -> Result<()> {
    let timeout_ms = UNREAD_TIMEOUT.as_millis().to_string();
    let settings = &[
        ("client.memory.max.bytes", "67108864"),
        ("client.unread.timeout.ms", &*timeout_ms),
    ];
    let site = &Site::start(Plan {
        settings,
        ..Plan::default()
    })
    .await?;
    Box::pin(an_accepted_transaction_is_committed(site)).await?;
    Box::pin(a_trim_counts_no_markers(site)).await?;
    Box::pin(a_throttled_user_delays_no_other_stream(site)).await?;
    Box::pin(busy_workers_stay_until_their_timeout(site)).await
}

async fn redis(site: &Site, user: &str) -> Result<Redis> {
    site.user(user).await?;
    let mut client = Redis::open(site.address("redis.listeners")?).await?;
    client.call(&format!("AUTH {user} secret")).await?;
    Ok(client)
}

async fn an_accepted_transaction_is_committed(site: &Site) -> Result<()> {
    let mut client = site.amqp(&site.user("committer").await?).await?;
    client.declare("committed", &[]).await?;
    client.call(TxSelect {}).await?;
    for (count, mib) in [(22, 1), (1, 15)] {
        client
            .publish("committed", &vec!["x".repeat(mib << 20); count])
            .await?;
        client.call(TxCommit {}).await?;
    }
    client.until_count("committed", 23).await
}

async fn a_trim_counts_no_markers(site: &Site) -> Result<()> {
    let mut trimmer = redis(site, "trimmer").await?;
    trimmer.add("marked", 1).await?;
    let mut client = site.amqp(&site.user("marker").await?).await?;
    client.declare("beside", &[]).await?;
    client.call(TxSelect {}).await?;
    for _ in 0..5 {
        client.publish("marked", &["a"]).await?;
        client.publish("beside", &["a"]).await?;
        client.call(TxCommit {}).await?;
    }
    for (kept, removed) in [(6, 0), (2, 4)] {
        same(
            trimmer.call(&format!("XTRIM marked MAXLEN {kept}")).await?,
            removed,
        )?;
        let entries = trimmer.call("XRANGE marked - +").await?;
        same(entries.as_array().map(Vec::len), Some(kept))?;
    }
    Ok(())
}

async fn a_throttled_user_delays_no_other_stream(site: &Site) -> Result<()> {
    site.run("quota set --user hasty --changes 0.001")?;
    let mut hasty = redis(site, "hasty").await?;
    hasty
        .send("XADD h1 * a b\nXADD h2 * a b\nXADD h3 * a b")
        .await?;
    let throttles = "tidelog_quota_throttles_total{quota=\"controller_mutation_rate\"";
    let is_throttled = async || Ok((site.metric(throttles).await? > 0).then_some(()));
    wait::until("a throttle", RECOVERY_TIMEOUT, is_throttled).await?;
    let mut calm = redis(site, "calm").await?;
    calm.add("own", 1).await?;
    same(calm.call("EXISTS h1").await?, 0)
}

async fn busy_workers_stay_until_their_timeout(site: &Site) -> Result<()> {
    let (login, body) = (&site.user("workers").await?, "x".repeat(512 << 10));
    let mut client = site.amqp(login).await?;
    client.declare("log", &[("x-queue-type", "stream")]).await?;
    client.declare("small", &[]).await?;
    client.call(ConfirmSelect::default()).await?;
    client.publish("log", &[&*body; 14]).await?;
    client.publish("small", &[&body[..1000]; 300]).await?;
    client.confirms(314).await?;
    let amqp = listeners::ALL
        .iter()
        .find(|row| row.name == "AMQP 0-9-1")
        .context("a row")?;
    let (began, mut workers) = (Instant::now(), Vec::new());
    for number in 0..40 {
        let address = site.address(amqp.setting)?;
        let script = (amqp.large_reads)(&Visit {
            login,
            address,
            number,
        });
        workers.push(Peer::start(site, amqp, &script).await?);
    }
    let is_full =
        async || Ok((site.metric("tidelog_client_memory_bytes").await? > 24 << 20).then_some(()));
    wait::until("unread deliveries", RECOVERY_TIMEOUT, is_full).await?;
    client.consume("small", &[]).await?;
    client.bodies(300).await?;
    site.logs_close("User:workers", "").await?;
    ensure!(
        began.elapsed() >= UNREAD_TIMEOUT,
        "{}",
        site.cluster.broker(1).log_tail()
    );
    site.logs_close("User:workers", "the consumer has not read")
        .await
}
