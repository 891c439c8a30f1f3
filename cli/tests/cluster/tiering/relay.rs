//! Replication through the store.

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use tidelog_tests::load::Load;

use super::*;
use crate::reassignment::{PARTITIONS, TOPIC, check_history};

const SETTING: &str = "remote.replication.enable";
const RELAYED_BYTES: &str = "remote_replication_bytes_total";
const CROSS_RACK_BYTES: &str = "cross_rack_peer_bytes_in_total";
/// A topic of one partition, for [`Tiered::write`].
const LARGE: &str = "large";

impl Tiered {
    /// The sum of a metric over the running brokers.
    async fn total(&self, name: &str) -> Result<u64> {
        let mut total = 0;
        for broker in self.cluster.brokers.iter().filter(|b| b.is_started()) {
            total += metric(broker, name).await?;
        }
        Ok(total)
    }

    async fn wait_until_relayed(&self) -> Result<()> {
        let before = self.total(RELAYED_BYTES).await?;
        wait::until("relayed batches", RECOVERY_TIMEOUT, async || {
            Ok((self.total(RELAYED_BYTES).await? > before).then_some(()))
        })
        .await
    }

    /// Writes to [`LARGE`] from `next` on, until the traffic between the racks for ten records is
    /// within `percents` of the records that the followers have received.
    async fn wait_for_traffic(&self, next: &mut i64, percents: Range<u64>) -> Result<()> {
        wait::until("the expected traffic", RECOVERY_TIMEOUT, async || {
            let before = self.total(CROSS_RACK_BYTES).await?;
            self.write(LARGE, *next..*next + 10).await?;
            *next += 10;
            for broker in &self.cluster.brokers {
                verify(broker, LARGE, *next - 10..*next).await?;
            }
            let bytes = self.total(CROSS_RACK_BYTES).await? - before;
            let percent = 100 * bytes / (2 * 10 * RECORD_BYTES as u64);
            ensure!(percents.contains(&percent), "it is {percent} %");
            Ok(Some(()))
        })
        .await
    }
}

/// Starts three brokers, which refuse the setting until each has a rack.
async fn start_in_racks() -> Result<Tiered> {
    let settings = [
        ("remote.replication.linger.ms", "10"),
        ("remote.replication.min.bytes", "0"),
    ];
    let mut tiered = Tiered::start_with(3, &settings).await?;
    topics::create(&tiered.cluster, LARGE, 1, 3).await?;
    let (_, refusal) = tiered.try_set(LARGE, &[(SETTING, "true")]).await?;
    has(&refusal, &["set broker.rack on all brokers"])?;
    for broker in &mut tiered.cluster.brokers {
        broker.kill()?;
        let config = fs::read_to_string(&broker.config_path)?;
        let rack = format!("broker.rack = \"zone-{}\"\n", broker.id);
        fs::write(&broker.config_path, config + &rack)?;
    }
    tiered.cluster.start_all().await?;
    wait::until("the setting is accepted", RECOVERY_TIMEOUT, async || {
        let settings = [(SETTING, "true"), ("retention.ms", "-1")];
        tiered.set(LARGE, &settings).await.map(Some)
    })
    .await?;
    Ok(tiered)
}

/// Only a consumer that names another rack than the broker's counts as crossing racks.
async fn check_fetched_bytes(broker: &Broker) -> Result<()> {
    for (rack, is_counted) in [("", false), ("zone-1", false), ("elsewhere", true)] {
        let partition = FetchPartition::default().with_partition_max_bytes(1);
        let topic = FetchTopic::default()
            .with_topic(topic_name(LARGE))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_rack_id(rack.into())
            .with_topics(vec![topic]);
        wait::until("a batch", RECOVERY_TIMEOUT, async || {
            let response = Wire::connect(broker.kafka)
                .await?
                .call(&request, 11)
                .await?;
            let records = response.responses[0].partitions[0].records.clone();
            Ok(records.filter(|records| !records.is_empty()))
        })
        .await?;
        let bytes = metric(broker, "cross_rack_fetched_bytes_total").await?;
        ensure!(
            (bytes > RECORD_BYTES as u64) == is_counted,
            "{rack}: {bytes}"
        );
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn batches_cross_racks_through_the_store_and_directly_when_it_fails() -> Result<()> {
    let (mut tiered, mut next) = (start_in_racks().await?, 0);
    tiered.wait_for_traffic(&mut next, 0..5).await?;
    check_fetched_bytes(tiered.cluster.broker(1)).await?;
    topics::create(&tiered.cluster, TOPIC, PARTITIONS, 3).await?;
    tiered.set(TOPIC, &[(SETTING, "true")]).await?;
    tiered.set(LARGE, &[(SETTING, "false")]).await?;
    tiered.wait_for_traffic(&mut next, 100..110).await?;

    let load = Load::start(&tiered.cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    tiered.wait_until_relayed().await?;
    tiered.store.set_down(true)?;
    wait::until("a note in /readyz", RECOVERY_TIMEOUT, async || {
        let (status, page) = http_get(tiered.leader(TOPIC).await?.http, "/readyz").await?;
        ensure!(status == 200, "{page}");
        has(&page, &["it gets the batches directly"]).map(Some)
    })
    .await?;
    load.wait_for_acks(500, RECOVERY_TIMEOUT).await?;
    tiered.store.set_down(false)?;
    tiered.wait_until_relayed().await?;

    let leftover = "relay/1-0123456789abcdef0123456789abcdef";
    for key in [leftover, "relay/notes.txt"] {
        tiered.store.write(key, "content").await?;
    }
    for value in ["false", "true"] {
        tiered.set(TOPIC, &[(SETTING, value)]).await?;
    }
    let first = tiered.leader(TOPIC).await?.id;
    command(&tiered.cluster, &format!("broker maintenance {first} on"))?;
    let second = wait::until("another leader", RECOVERY_TIMEOUT, async || {
        Ok(Some(tiered.leader(TOPIC).await?.id).filter(|id| *id != first))
    });
    let second = second.await?;
    tiered.cluster.broker_mut(second).kill()?;
    tiered.wait_until_relayed().await?;
    tiered.cluster.restart(second).await?;
    let written = load.finish().await?;
    check_history(&tiered.cluster, first, written.history).await?;
    wait::until("no object is left", RECOVERY_TIMEOUT, async || {
        let keys = tiered.store.keys().await?;
        ensure!(keys == ["cluster.json", "relay/notes.txt"], "{keys:?}");
        Ok(Some(()))
    })
    .await
}
