//! A broker whose syncs hang hands over its leaderships, limits its memory, and says what is wrong.

use super::report;
use crate::{RECOVERY_TIMEOUT, verify_topic_history};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::fs;
use std::process::{Child, Command};
use tidelog_tests::broker::{Broker, http_get};
use tidelog_tests::load::{Load, connect};
use tidelog_tests::produce::{PRODUCE_VERSION, batch, request};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, topics, wait};

const TOPIC: &str = "orders";
const ALONE: &str = "alone";
const PARTITIONS: i32 = 3;

/// Blocks a broker's next journal write until it is dropped.
struct HangingJournal(Child);

impl HangingJournal {
    fn of(broker: &Broker) -> Result<Self> {
        let pid = broker.pid().context("a process")?;
        let mut threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
        let journal = threads.find(|thread| {
            fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == "journal\n")
        });
        let tracer = Command::new("strace")
            .args(["-qq", "-o", "/dev/null", "-e", "trace=pwrite64"])
            .args(["-e", "inject=pwrite64:delay_enter=1800s", "-p"])
            .arg(journal.context("the journal's thread")?.file_name())
            .spawn();
        Ok(Self(tracer.context("start strace")?))
    }
}

impl Drop for HangingJournal {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn metric(broker: &Broker, name: &str) -> Result<u64> {
    let (_, text) = http_get(broker.http, "/metrics").await?;
    let value = |line: &str| line.strip_prefix(name)?.trim().parse().ok();
    text.lines().find_map(value).context("the metric")
}

#[slow("needs strace, and waits until a sync counts as hanging; run by .ci/full years")]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_syncs_hang_hands_over_and_bounds_its_memory() -> Result<()> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    topics::create(&cluster, ALONE, 1, 1).await?;
    let id = topics::leader_of(&cluster, ALONE, 0).await?;
    let broker = cluster.broker(id);
    let leads = async |is_leading: bool| {
        wait::until("leadership to move", RECOVERY_TIMEOUT, async || {
            let leaders = topics::leaders(&cluster, id % 3 + 1, TOPIC).await?;
            let is_complete = leaders.len() == PARTITIONS as usize;
            let leads_any = leaders.values().any(|leader| *leader == id);
            Ok((is_complete && leads_any == is_leading).then_some(()))
        })
        .await
    };
    leads(true).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;

    let hanging = HangingJournal::of(broker)?;
    leads(false).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let (_, readiness) = http_get(broker.http, "/readyz").await?;
    ensure!(readiness.contains("note: syncs of this broker hang"));
    ensure!(broker.log()?.contains("a sync has not returned"));
    let (is_healthy, status) = wait::until("a controller", RECOVERY_TIMEOUT, async || {
        let (is_healthy, mut lines) = report(&cluster, "status")?;
        let status = lines.pop().filter(|status| !status["controller"].is_null());
        Ok(status.map(|status| (is_healthy, status)))
    })
    .await?;
    ensure!(
        !is_healthy && status["partitions_refusing_writes"] == json!(["alone-0"]),
        "{status}"
    );
    ensure!(status["disks"][0]["brokers"] == json!([id]), "{status}");

    // A broker that was the controller cannot follow the next one, and must not pretend to.
    let healthy = cluster.broker(id % 3 + 1).kafka.to_string();
    topics::create_without_waiting(&connect(&healthy).await?, "new", 1, 2).await?;
    wait::until("current metadata or none", RECOVERY_TIMEOUT, async || {
        Ok(match topics::metadata(&cluster, id, "new").await {
            Ok(metadata) => (metadata.topics[0].partitions.len() == 1).then_some(()),
            Err(_) => (!broker.is_ready().await).then_some(()),
        })
    })
    .await?;

    // Producers keep sending to the partition that no other broker can lead.
    let records = batch([vec![b'x'; 900_000].into()])?;
    let request = request(ALONE, 0, records).with_timeout_ms(10);
    for _ in 0..400 {
        // Once the broker sheds its clients, it closes the connection after each refusal.
        let mut wire = Wire::connect(broker.kafka).await?;
        let response = wire.call(&request, PRODUCE_VERSION).await?;
        ensure!(response.responses[0].partition_responses[0].error_code != 0);
    }
    let queued = metric(broker, "tidelog_journal_queued_bytes ").await?;
    ensure!(queued < 128 << 20, "{queued} bytes are queued");

    drop(hanging);
    leads(true).await?;
    cluster.command(&["cluster", "status", "--wait", "60"])?;
    let history = load.finish().await?.history;
    verify_topic_history(&cluster, TOPIC, PARTITIONS, history).await?;
    Ok(())
}
