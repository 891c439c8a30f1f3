//! MQTT's layout, and the members of a shared subscription.

use anyhow::{Result, ensure};
use tidelog_mqtt::codec::{Packet, Reason};
use tidelog_tests::wait;

use super::{Opened, run};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::mqtt::client::{Client as _, connect, persistent};

pub(super) async fn check(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let cluster = opened.cluster;
    // Added partitions have moved the names. Only the layout tells which message came first.
    let mut reader = connect(cluster, 1, persistent(&format!("{stage}-reader"))).await?;
    let payloads = reader.payloads(8).await?;
    for name in ["a", "b", "c", "d"] {
        let steps = payloads.iter().filter_map(|text| text.strip_prefix(name));
        same(Vec::from_iter(steps), [" before", " after"])?;
    }

    // The subscription ends with its last member only if it knows its members.
    let queue = format!("mqtt-share.{stage}.");
    let exists = || anyhow::Ok(run(cluster, "queue list")?.contains(&queue));
    let mut member = connect(cluster, 1, persistent(&format!("{stage}-member"))).await?;
    ensure!(member.has_session && exists()?, "the subscription is lost");
    let filter = format!("$share/{stage}/jobs");
    member.send(&[Packet::Unsubscribe(2, vec![filter])]).await?;
    let response = member.receive().await?;
    same(response, Packet::UnsubAck(2, vec![Reason::SUCCESS]))?;
    wait::until(
        "the end of the subscription",
        RECOVERY_TIMEOUT,
        async || Ok((!exists()?).then_some(())),
    )
    .await
}
