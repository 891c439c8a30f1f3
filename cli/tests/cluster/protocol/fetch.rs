//! Fetch sessions, long polling, size limits and rack-aware fetching from followers.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest, ProduceRequest,
};
use tidelog_tests::batch::Batch;
use tidelog_tests::read::{self, topic_name};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, topics, wait};
use uuid::Uuid;

use super::Target;
use super::topics::create_topic_with;
use crate::RECOVERY_TIMEOUT;

const VALUE: &[u8] = b"a record of some bytes";

/// A topic as identified in Fetch and Produce requests.
struct Topic {
    name: &'static str,
    id: Uuid,
}

impl Topic {
    async fn create(wire: &mut Wire, name: &'static str, partitions: i32) -> Result<Self> {
        Self::create_with(wire, name, partitions, &[]).await
    }

    async fn create_with(
        wire: &mut Wire,
        name: &'static str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let id = create_topic_with(wire, name, partitions, settings).await?;
        let topic = Self { name, id };
        // Wait until the leaders serve requests.
        let all: Vec<_> = (0..partitions).map(|p| (p, 0)).collect();
        wait::until("leaders", RECOVERY_TIMEOUT, async || {
            let request = topic.fetch(12, &all).with_max_wait_ms(0);
            let codes = codes(&wire.call(&request, 12).await?);
            Ok(codes.iter().all(|code| *code == 0).then_some(()))
        })
        .await?;
        Ok(topic)
    }

    /// Builds a sessionless fetch from the given (partition, offset) pairs.
    fn fetch(&self, version: i16, from: &[(i32, i64)]) -> FetchRequest {
        let partitions = from
            .iter()
            .map(|(partition, offset)| {
                FetchPartition::default()
                    .with_partition(*partition)
                    .with_fetch_offset(*offset)
                    .with_partition_max_bytes(1 << 20)
            })
            .collect();
        let topic = FetchTopic::default().with_partitions(partitions);
        let topic = if version >= 13 {
            topic.with_topic_id(self.id)
        } else {
            topic.with_topic(topic_name(self.name))
        };
        FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(50)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_session_epoch(-1)
            .with_topics(if from.is_empty() {
                Vec::new()
            } else {
                vec![topic]
            })
    }

    fn forgotten_topics(&self, version: i16, partitions: &[i32]) -> Vec<ForgottenTopic> {
        let forgotten = ForgottenTopic::default().with_partitions(partitions.to_vec());
        vec![if version >= 13 {
            forgotten.with_topic_id(self.id)
        } else {
            forgotten.with_topic(topic_name(self.name))
        }]
    }

    async fn produce(&self, wire: &mut Wire, partition: i32, batches: usize) -> Result<()> {
        for _ in 0..batches {
            let batch = Batch::of(&[VALUE]);
            self.produce_batch(wire, partition, batch).await?;
        }
        Ok(())
    }

    async fn produce_batch(&self, wire: &mut Wire, partition: i32, batch: Batch) -> Result<()> {
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch.encode()));
        let topic = TopicProduceData::default()
            .with_name(topic_name(self.name))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(10_000)
            .with_topic_data(vec![topic]);
        let response = wire.call(&request, 9).await?;
        let code = response.responses[0].partition_responses[0].error_code;
        ensure!(code == 0, "produce: {code}");
        Ok(())
    }
}

fn codes(response: &FetchResponse) -> Vec<i16> {
    let topics = response.responses.iter();
    topics
        .flat_map(|t| t.partitions.iter().map(|p| p.error_code))
        .collect()
}

/// Returns the partitions in the response, each with the size of its records in bytes.
fn partition_sizes(response: &FetchResponse) -> Vec<(i32, usize)> {
    let topics = response.responses.iter();
    topics
        .flat_map(|t| &t.partitions)
        .map(|p| (p.partition_index, p.records.as_ref().map_or(0, |r| r.len())))
        .collect()
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn incremental_fetches_return_only_changed_partitions() -> Result<()> {
    let target = Target::start().await?;
    let mut wire = Wire::connect(target.broker).await?;
    let batch = Batch::of(&[VALUE]).encode().len();
    for (version, name) in [
        (7, "seven"),
        (12, "twelve"),
        (13, "thirteen"),
        (18, "eighteen"),
    ] {
        let topic = Topic::create(&mut wire, name, 3).await?;
        let full = topic
            .fetch(version, &[(0, 0), (1, 0), (2, 0)])
            .with_session_epoch(0);
        let response = wire.call(&full, version).await?;
        let id = response.session_id;
        ensure!(
            id > 0 && response.error_code == 0,
            "v{version}: {response:?}"
        );
        ensure!(partition_sizes(&response) == [(0, 0), (1, 0), (2, 0)]);
        let next = |epoch, changed: &[(i32, i64)]| {
            topic
                .fetch(version, changed)
                .with_session_id(id)
                .with_session_epoch(epoch)
        };
        let response = wire.call(&next(1, &[]), version).await?;
        ensure!(partition_sizes(&response).is_empty() && response.session_id == id);

        topic.produce(&mut wire, 1, 1).await?;
        let response = wire.call(&next(2, &[]), version).await?;
        ensure!(
            partition_sizes(&response) == [(1, batch)],
            "v{version}: {response:?}"
        );
        let response = wire.call(&next(3, &[(1, 1)]), version).await?;
        ensure!(
            partition_sizes(&response).is_empty(),
            "v{version}: {response:?}"
        );

        topic.produce(&mut wire, 1, 1).await?;
        let with_forgotten =
            next(4, &[]).with_forgotten_topics_data(topic.forgotten_topics(version, &[1]));
        let response = wire.call(&with_forgotten, version).await?;
        ensure!(
            partition_sizes(&response).is_empty(),
            "v{version}: {response:?}"
        );

        let errors = [
            (
                next(77, &[]),
                version,
                ResponseError::InvalidFetchSessionEpoch,
            ),
            (
                next(5, &[]).with_session_id(1),
                version,
                ResponseError::FetchSessionIdNotFound,
            ),
            (
                next(5, &[]),
                if version >= 13 { 12 } else { 13 },
                ResponseError::FetchSessionTopicIdError,
            ),
        ];
        for (request, version, error) in errors {
            let response = wire.call(&request, version).await?;
            ensure!(
                response.error_code == error.code(),
                "v{version}: {response:?}"
            );
            ensure!(response.responses.is_empty());
        }
        let last = topic.fetch(version, &[(1, 0)]).with_session_id(id);
        let response = wire.call(&last, version).await?;
        ensure!(response.session_id == 0 && partition_sizes(&response) == [(1, 2 * batch)]);
        let response = wire.call(&next(5, &[]), version).await?;
        ensure!(response.error_code == ResponseError::FetchSessionIdNotFound.code());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_ends_with_enough_bytes_from_all_its_partitions() -> Result<()> {
    const WAIT_MS: i32 = 20_000;
    let target = Target::start().await?;
    let mut wire = Wire::connect(target.broker).await?;
    let mut producer = Wire::connect(target.broker).await?;
    let topic = Topic::create(&mut wire, "polled", 2).await?;
    let batch = Batch::of(&[VALUE]).encode().len();
    let full = topic
        .fetch(18, &[(0, 0), (1, 0)])
        .with_session_epoch(0)
        .with_max_wait_ms(0);
    let id = wire.call(&full, 18).await?.session_id;

    let poll = topic
        .fetch(18, &[])
        .with_session_id(id)
        .with_session_epoch(1)
        .with_min_bytes(i32::try_from(2 * batch)?)
        .with_max_wait_ms(WAIT_MS);
    let started = Instant::now();
    let (correlation_id, body) = wire.encode(&poll, 18)?;
    wire.send_frame(&body).await?;
    topic.produce(&mut producer, 0, 1).await?;
    topic.produce(&mut producer, 1, 1).await?;
    let mut frame = wire.receive_frame().await?.context("no response")?;
    let response = Wire::decode::<FetchRequest>(&mut frame, 18, correlation_id)?;
    ensure!(
        partition_sizes(&response) == [(0, batch), (1, batch)],
        "{response:?}"
    );
    ensure!(started.elapsed() < Duration::from_millis(WAIT_MS as u64));

    // A `min_bytes` large enough that the broker counts incoming bytes before it reads them.
    let large = vec![7; 50_000];
    let from = [(0, 1), (1, 1)];
    let poll = topic.fetch(12, &from).with_max_wait_ms(WAIT_MS);
    let (correlation_id, body) = wire.encode(&poll.with_min_bytes(190_000), 12)?;
    wire.send_frame(&body).await?;
    for n in 0..4 {
        let batch = Batch::of(&[&large]);
        topic.produce_batch(&mut producer, n % 2, batch).await?;
    }
    let mut frame = wire.receive_frame().await?.context("no response")?;
    let response = Wire::decode::<FetchRequest>(&mut frame, 12, correlation_id)?;
    let got: usize = partition_sizes(&response)
        .iter()
        .map(|(_, bytes)| bytes)
        .sum();
    ensure!(got >= 200_000, "{got}");
    ensure!(started.elapsed() < Duration::from_millis(WAIT_MS as u64));

    // Neither a fetch without partitions nor a fetch with an error may wait.
    let started = Instant::now();
    let nothing = topic.fetch(18, &[]).with_max_wait_ms(WAIT_MS);
    ensure!(wire.call(&nothing, 18).await?.responses.is_empty());
    let beyond = topic.fetch(18, &[(0, 99)]).with_max_wait_ms(WAIT_MS);
    let response = wire.call(&beyond, 18).await?;
    ensure!(codes(&response) == [ResponseError::OffsetOutOfRange.code()]);
    ensure!(started.elapsed() < Duration::from_millis(WAIT_MS as u64));
    Ok(())
}

/// A consumer whose `min_bytes` is close to the response size limit, to save requests, still
/// catches up without waiting.
#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_does_not_wait_when_enough_data_is_available() -> Result<()> {
    const WAIT_MS: i32 = 20_000;
    let target = Target::start().await?;
    let mut wire = Wire::connect(target.broker).await?;
    let topic = Topic::create(&mut wire, "behind", 1).await?;
    topic.produce(&mut wire, 0, 8).await?;
    let batch = Batch::of(&[VALUE]).encode().len();
    let started = Instant::now();
    // (min bytes, response limit, partition limit, expected whole batches)
    let mut cases = vec![
        (2 * batch + 5, 1 << 20, 2 * batch + 5, 2),
        (1 << 30, 3 * batch + 5, 1 << 20, 3),
    ];
    if target.is_tidelog {
        // Kafka waits here, although the partition limit allows no more data.
        cases.push((6 * batch, 1 << 20, 2 * batch + 5, 2));
    }
    for (min, response_limit, partition_limit, expected) in cases {
        let mut request = topic.fetch(12, &[(0, 0)]).with_max_wait_ms(WAIT_MS);
        request.min_bytes = min as i32;
        request.max_bytes = response_limit as i32;
        request.topics[0].partitions[0].partition_max_bytes = partition_limit as i32;
        let got = partition_sizes(&wire.call(&request, 12).await?)[0].1;
        ensure!(
            got / batch == expected,
            "{min}, {response_limit}, {partition_limit}: {got}"
        );
    }

    // Two segments: the first one can no longer grow.
    let settings = [("segment.bytes", "1048576")];
    let topic = Topic::create_with(&mut wire, "two-segments", 1, &settings).await?;
    for _ in 0..2 {
        let batch = Batch::of(&[&[7; 700_000]]);
        topic.produce_batch(&mut wire, 0, batch).await?;
    }
    let mut request = topic.fetch(12, &[(0, 0)]).with_max_wait_ms(WAIT_MS);
    request.min_bytes = 40 << 20;
    request.max_bytes = 50 << 20;
    request.topics[0].partitions[0].partition_max_bytes = 50 << 20;
    let got = partition_sizes(&wire.call(&request, 12).await?)[0].1;
    ensure!(got >= 700_000, "{got}");
    ensure!(started.elapsed() < Duration::from_millis(WAIT_MS as u64));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn size_limits_apply_but_allow_one_batch() -> Result<()> {
    let target = Target::start().await?;
    let mut wire = Wire::connect(target.broker).await?;
    let topic = Topic::create(&mut wire, "sized", 2).await?;
    for partition in 0..2 {
        topic.produce(&mut wire, partition, 4).await?;
    }
    let batch = Batch::of(&[VALUE]).encode().len();
    let both = [(0, 0), (1, 0)];
    let limited = |response_limit: usize, partition_limit: usize| {
        let mut request = topic.fetch(12, &both).with_max_bytes(response_limit as i32);
        for partition in &mut request.topics[0].partitions {
            partition.partition_max_bytes = partition_limit as i32;
        }
        request
    };
    // (response limit, partition limit, expected bytes per partition)
    let cases = [
        (1 << 20, 1 << 20, [4 * batch, 4 * batch]),
        (1 << 20, 2 * batch + 5, [2 * batch, 2 * batch]),
        (5 * batch, 1 << 20, [4 * batch, batch]),
        // One batch is returned even if it exceeds either limit, to ensure progress. A second one
        // never is.
        (1, 1, [batch, 0]),
        (1 << 20, 1, [batch, 0]),
        (0, 0, [batch, 0]),
    ];
    for (response_limit, partition_limit, expected) in cases {
        let response = wire
            .call(&limited(response_limit, partition_limit), 12)
            .await?;
        let got: Vec<_> = partition_sizes(&response)
            .iter()
            .map(|(_, bytes)| *bytes)
            .collect();
        // Kafka truncates a batch that exceeds the partition limit, and the client discards the
        // partial batch.
        let whole_batches: Vec<_> = got.iter().map(|bytes| bytes / batch * batch).collect();
        ensure!(
            whole_batches == expected,
            "{response_limit}, {partition_limit}: {got:?}"
        );
        ensure!(
            !target.is_tidelog || got == expected,
            "partial batch: {got:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_client_receives_the_diverging_epoch() -> Result<()> {
    let target = Target::start().await?;
    let mut wire = Wire::connect(target.broker).await?;
    let topic = Topic::create(&mut wire, "diverged", 1).await?;
    topic.produce(&mut wire, 0, 3).await?;
    let epoch = {
        let response = wire.call(&topic.fetch(12, &[(0, 0)]), 12).await?;
        let records = response.responses[0].partitions[0].records.clone();
        let records = records.context("records")?;
        // The leader epoch of a batch follows its base offset and length.
        i32::from_be_bytes(records[12..16].try_into()?)
    };
    for version in [12, 15, 18] {
        let fetch = |offset, last_epoch| {
            let mut request = topic.fetch(version, &[(0, offset)]);
            request.topics[0].partitions[0].last_fetched_epoch = last_epoch;
            request
        };
        let same = wire.call(&fetch(2, epoch), version).await?;
        let partition = &same.responses[0].partitions[0];
        ensure!(partition.error_code == 0 && partition.diverging_epoch.epoch == -1);
        ensure!(partition.records.as_ref().is_some_and(|r| !r.is_empty()));

        // The client claims four records in this epoch, but the log has three.
        let longer = wire.call(&fetch(4, epoch), version).await?;
        let partition = &longer.responses[0].partitions[0];
        ensure!(partition.error_code == 0, "v{version}: {longer:?}");
        ensure!(partition.diverging_epoch.epoch == epoch);
        ensure!(partition.diverging_epoch.end_offset == 3);
        ensure!(partition.records.as_ref().is_none_or(|r| r.is_empty()));
    }
    Ok(())
}

/// Puts each broker in its own rack.
pub async fn assign_racks(cluster: &mut Cluster) -> Result<()> {
    let seeds: Vec<_> = cluster
        .brokers
        .iter()
        .map(|b| format!("{}@{}", b.id, b.peer))
        .collect();
    for id in 1..=3 {
        let broker = cluster.broker_mut(id);
        broker.stop().await?;
        let settings = [
            ("default.replication.factor".to_owned(), "3".to_owned()),
            ("broker.rack".to_owned(), format!("\"rack-{id}\"")),
        ];
        broker.write_config(&seeds.join(","), &settings)?;
        cluster.restart(id).await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_in_the_clients_rack_serves_it() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    assign_racks(&mut cluster).await?;
    topics::create(&cluster, "racked", 1, 3).await?;
    let leader = wait::until("the leader serves requests", RECOVERY_TIMEOUT, async || {
        let leader = topics::leader_of(&cluster, "racked", 0).await?;
        let partition = ListOffsetsPartition::default().with_timestamp(-1);
        let requested = ListOffsetsTopic::default()
            .with_name(topic_name("racked"))
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_topics(vec![requested]);
        let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
        let response = wire.call(&request, 5).await?;
        Ok((response.topics[0].partitions[0].error_code == 0).then_some(leader))
    })
    .await?;
    let near = (1..=3).find(|id| *id != leader).context("no follower")?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let topic = Topic {
        name: "racked",
        id: Uuid::nil(),
    };
    topic.produce(&mut wire, 0, 2).await?;
    let batch = Batch::of(&[VALUE]).encode().len();

    let fetch = |rack: String| topic.fetch(12, &[(0, 0)]).with_rack_id(rack.into());
    // The other follower may have completed the majority, and only a replica in sync is preferred.
    wait::until("the follower is in sync", RECOVERY_TIMEOUT, async || {
        let response = wire.call(&fetch(format!("rack-{near}")), 12).await?;
        let partition = &response.responses[0].partitions[0];
        Ok((partition.preferred_read_replica == near).then_some(()))
    })
    .await?;
    for (rack, expected) in [
        (format!("rack-{near}"), near),
        (format!("rack-{leader}"), -1),
        ("rack-9".to_owned(), -1),
        (String::new(), -1),
    ] {
        let started = Instant::now();
        let request = fetch(rack.clone()).with_max_wait_ms(20_000);
        let response = wire.call(&request, 12).await?;
        let partition = &response.responses[0].partitions[0];
        ensure!(
            partition.preferred_read_replica == expected,
            "{rack}: {response:?}"
        );
        let bytes = partition.records.as_ref().map_or(0, |r| r.len());
        ensure!(bytes == if expected == -1 { 2 * batch } else { 0 });
        ensure!(
            started.elapsed() < Duration::from_secs(20),
            "the fetch waited until its timeout"
        );
    }

    let mut follower = Wire::connect(cluster.broker(near).kafka).await?;
    wait::until("the follower serves", RECOVERY_TIMEOUT, async || {
        let response = follower.call(&fetch(format!("rack-{near}")), 12).await?;
        let partition = &response.responses[0].partitions[0];
        ensure!(partition.error_code == 0 && partition.preferred_read_replica == -1);
        Ok((partition_sizes(&response) == [(0, 2 * batch)]).then_some(()))
    })
    .await?;
    // An offset that the leader may already have exposed must not cause an offset reset.
    let beyond = topic.fetch(12, &[(0, 3)]).with_rack_id("rack".into());
    let response = follower.call(&beyond, 12).await?;
    ensure!(codes(&response) == [ResponseError::OffsetNotAvailable.code()]);
    let before = topic.fetch(12, &[(0, -5)]).with_rack_id("rack".into());
    let response = follower.call(&before, 12).await?;
    ensure!(codes(&response) == [ResponseError::OffsetOutOfRange.code()]);
    Ok(())
}

/// Otherwise kcat, and any other consumer that stops at the end, would mistake part of a partition
/// for all of it.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_possibly_stale_replica_does_not_report_end_of_partition() -> Result<()> {
    const END: i64 = 2;
    let mut cluster = Cluster::start().await?;
    // Losing one of its two replicas leaves the partition leaderless while the cluster stays
    // available.
    topics::create(&cluster, "ends", 1, 2).await?;
    let described = topics::metadata(&cluster, 1, "ends").await?;
    let replicas = &described.topics[0].partitions[0].replica_nodes;
    let (first, second) = (replicas[0].0, replicas[1].0);
    let topic = Topic {
        name: "ends",
        id: Uuid::nil(),
    };
    let fetch_from = async |cluster: &Cluster, broker, offset| {
        let mut wire = Wire::connect(cluster.broker(broker).kafka).await?;
        read::fetch(&mut wire, topic.name, 0, offset).await
    };
    let rejected = (ResponseError::NotLeaderOrFollower.code(), -1);
    let wait_for = async |cluster: &Cluster, broker, offset, expected| {
        let what = format!("{expected:?} from broker {broker}");
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            let fetched = fetch_from(cluster, broker, offset).await?;
            Ok(((fetched.error_code, fetched.high_watermark) == expected).then_some(()))
        })
        .await
    };
    wait::until(
        "the preferred replica serves",
        RECOVERY_TIMEOUT,
        async || {
            read::leader_end_offset(cluster.broker(first).kafka, topic.name, 0).await?;
            Ok(Some(()))
        },
    )
    .await?;
    let mut wire = Wire::connect(cluster.broker(first).kafka).await?;
    topic.produce(&mut wire, 0, 2).await?;
    wait_for(&cluster, second, END, (0, END)).await?;

    // Without a leader, a follower serves only the records that it has.
    cluster.broker_mut(first).kill()?;
    wait_for(&cluster, second, END, rejected).await?;
    wait_for(&cluster, second, 0, (0, END)).await?;

    // A restarted replica has the records in its journal, but does not know that they are
    // committed.
    cluster.broker_mut(second).kill()?;
    cluster.restart(first).await?;
    for offset in 0..=END {
        let fetched = fetch_from(&cluster, first, offset).await?;
        let has_records = fetched.records.as_ref().is_some_and(|r| !r.is_empty());
        let is_rejected = fetched.error_code != 0 && fetched.high_watermark != offset;
        ensure!(has_records || is_rejected, "at {offset}: {fetched:?}");
    }

    cluster.restart(second).await?;
    wait_for(&cluster, first, END, (0, END)).await?;
    wait_for(&cluster, second, END, (0, END)).await
}
