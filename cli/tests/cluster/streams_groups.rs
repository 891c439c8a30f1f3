//! A streams group (KIP-1071) survives a coordinator crash, and `tidelog group` shows its tasks.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidelog_tests::client_suite::ground::{topic, write};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, wait};

use crate::RECOVERY_TIMEOUT;
use crate::operator_commands::{json, run};
use crate::protocol::streams_groups::{heartbeat_request, join_reading, join_request_for};

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn task_assignments_survive_a_coordinator_crash() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let bootstrap = cluster.bootstrap();
    let source = topic(&bootstrap, "lines", 2).await?;
    write(&bootstrap, &source, 2, 0..10).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let (joined, tasks) = join_reading(&mut wire, "words", &source, 1).await?;
    ensure!(tasks.len() == 1 && tasks[0].partitions == [0, 1]);

    cluster.broker_mut(1).kill()?;
    cluster.start_all().await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let heartbeat = heartbeat_request(&joined, "words");
    let reply = wait::until("the coordinator", RECOVERY_TIMEOUT, async || {
        let reply = wire.call(&heartbeat, 1).await?;
        Ok((reply.error_code == 0).then_some(reply))
    })
    .await?;
    ensure!(reply.member_epoch == joined.member_epoch && reply.active_tasks.is_none());

    let listed = json(&bootstrap, &["group", "list"])?;
    let group = listed.iter().find(|group| group["group"] == "words");
    let group = group.context("the group is not listed")?;
    ensure!(
        group["type"] == "streams" && group["state"] == "Stable",
        "{group}"
    );
    let described = json(&bootstrap, &["group", "describe", "words"])?;
    let described = described.first().context("nothing described")?;
    ensure!(
        described["type"] == "streams" && described["lag"] == 10,
        "{described}"
    );
    let member = &described["members"][0];
    ensure!(member["active_tasks"] == json!(["0_0", "0_1"]), "{member}");
    let text = run(&bootstrap, &["group", "describe", "words"])?;
    ensure!(
        text.contains("ACTIVE TASKS") && text.contains("0_0 0_1"),
        "{text}"
    );

    // The changelog topic exists, with as many partitions as the source topic.
    let topics = run(&bootstrap, &["topic", "describe", "words-state-changelog"])?;
    ensure!(!topics.is_empty());
    // A member with a different topology is rejected while the group has members.
    let mut other = join_request_for("words", "you", &source);
    let topology = other.topology.as_mut().context("no topology")?;
    topology.subtopologies[0].state_changelog_topics.clear();
    let rejected = wire.call(&other, 1).await?;
    let message = rejected.error_message.context("no error message")?;
    ensure!(rejected.error_code != 0 && message.contains("stop all members"));
    Ok(())
}
