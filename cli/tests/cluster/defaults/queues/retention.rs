//! The `log.*` defaults delete no job, and no message of another protocol.

use super::Site;
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::mqtt::client::{Client as _, clean, connect, message, numbers, persistent, subscriber};
use anyhow::Result;
use tidelog_tests::wait;

const EAGER: [(&str, &str); 4] = [
    ("log.retention.check.interval.ms", "50"),
    ("log.cleaner.backoff.ms", "50"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("log.roll.ms", "1"),
];

impl Site {
    async fn until_consumed(&self, topic: &str, expected: &str) -> Result<()> {
        wait::until(topic, RECOVERY_TIMEOUT, async || {
            same(self.run(&format!("consume {topic}"))?, expected).map(Some)
        })
        .await
    }

    /// Waits until a topic that is created now has lost a record to the defaults.
    async fn until_defaults_act(&self, name: &str, left: &str) -> Result<()> {
        self.run(&format!(
            "produce {name} --key k old; produce {name} --key k new"
        ))?;
        self.until_consumed(name, left).await
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_default_spares_the_unfinished_jobs_of_an_existing_topic() -> Result<()> {
    let site = Site::single(&[], &EAGER).await?;
    site.run(
        "produce jobs --key k a; produce jobs --key k b; produce jobs --key k c; queue create jobs;
         broker alter all --config log.cleanup.policy=compact",
    )?;
    site.until_defaults_act("compacted", "new\n").await?;
    same(site.run("queue take jobs")?, "a\n")?;
    site.run("broker alter all --config log.cleanup.policy=delete --config log.retention.ms=1")?;
    site.until_defaults_act("expired", "").await?;
    site.until_consumed("jobs", "b\nc\n").await?;
    site.run("topic alter jobs --config retention.ms=1")?;
    site.until_consumed("jobs", "").await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_mqtt_session_gets_all_messages_under_any_default() -> Result<()> {
    let site = Site::single(&["mqtt.listeners"], &EAGER).await?;
    let mut billing = subscriber(&site.cluster, 1, persistent("billing"), "meter/#", 1).await?;
    billing.disconnect().await?;
    let mut meter = connect(&site.cluster, 1, clean("meter")).await?;
    for number in numbers(0..5) {
        meter.publish(message("meter/1", &number, 1)).await?;
    }
    // Earlier releases created the topic without a policy.
    site.run("broker alter all --config log.cleanup.policy=compact")?;
    site.run("topic alter mqtt --delete-config cleanup.policy")?;
    site.until_defaults_act("compacted", "new\n").await?;
    site.run(
        "broker alter all --config log.cleanup.policy=compact,delete --config log.retention.ms=1
         --config log.retention.bytes=1",
    )?;
    site.until_defaults_act("expired", "").await?;
    same(site.run("consume mqtt")?, "0\n1\n2\n3\n4\n")?;
    let mut billing = connect(&site.cluster, 1, persistent("billing")).await?;
    same(billing.payloads(5).await?, numbers(0..5))
}
