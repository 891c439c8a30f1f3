//! Consumers and their groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use futures_util::future::BoxFuture;
use tidelog_client::*;

use super::any;

fn consumer_config(config: ConsumerConfig) {
    let _: ConsumerConfig = ConsumerConfig::group(any::<GroupConfig>());
    let _: ConsumerConfig = ConsumerConfig::default()
        .with_group(any::<GroupConfig>())
        .with_offset_reset(OffsetReset::Earliest)
        .with_isolation(Isolation::ReadCommitted)
        .with_wait_max(Duration::ZERO)
        .with_bytes_max(1)
        .with_prefetch_bytes_max(1);
    let _: Duration = config.wait_max;
    let _: (usize, usize, usize) = (
        config.bytes_min,
        config.bytes_max,
        config.partition_bytes_max,
    );
    let _: usize = config.prefetch_bytes_max;
    let _: usize = config.decompressed_batch_bytes_max;
    let _: OffsetReset = config.offset_reset;
    let _: Isolation = config.isolation;
    let _: Option<GroupConfig> = config.group;
    let _: [OffsetReset; 3] = [
        OffsetReset::Fail,
        OffsetReset::Earliest,
        OffsetReset::Latest,
    ];
    let _: [Isolation; 2] = [Isolation::ReadUncommitted, Isolation::ReadCommitted];
}

fn group_config(config: GroupConfig) {
    let assignors = [
        Assignor::Range,
        Assignor::RoundRobin,
        Assignor::Sticky,
        Assignor::CooperativeSticky,
    ];
    let _: [&'static str; 4] = assignors.map(Assignor::name);
    let _: GroupConfig = GroupConfig::new("group")
        .with_instance_id("instance")
        .with_protocol(GroupProtocol::Consumer {
            assignor: Some(String::new()),
        })
        .with_protocol(GroupProtocol::Classic {
            assignors: assignors.to_vec(),
        })
        .with_assignors(assignors)
        .assigned_by_broker()
        .with_session_timeout(Duration::ZERO)
        .with_max_poll_interval(Duration::ZERO)
        .with_auto_commit(Some(Duration::ZERO));
    let _: String = config.group_id;
    let _: Option<String> = config.instance_id;
    let _: GroupProtocol = config.protocol;
    let _: (Duration, Duration) = (config.session_timeout, config.heartbeat_interval);
    let _: Duration = config.max_poll_interval;
    let _: Option<Duration> = config.auto_commit;
}

async fn consumer(place: TopicPartition) -> Result<()> {
    let mut consumer: Consumer = Consumer::new(any(), ConsumerConfig::default()).await?;
    consumer
        .assign([("topic", 0, StartPosition::Earliest)])
        .await?;
    let _: Vec<i32> = consumer.partitions("topic").await?;
    let asked = [(String::from("topic"), 0, StartPosition::Latest)];
    let _: Vec<(String, i32, i64)> = consumer.offsets(asked).await?;

    let fetched: Fetched = consumer.next().await?;
    let _: bool = fetched.at_end();
    let _: (Arc<str>, [u8; 16], i32) = (fetched.topic, fetched.topic_id, fetched.partition);
    let _: Vec<ConsumerRecord> = fetched.records;
    let _: (i64, i64) = (fetched.next_offset, fetched.high_watermark);
    let _: i64 = fetched.last_stable_offset;
    let _: ConsumerRecord = consumer.next_record().await?;
    fn stream<T>(_: impl Stream<Item = Result<T>> + Send) {}
    stream::<Fetched>(consumer.batches());
    stream::<ConsumerRecord>(consumer.records());

    let _: Vec<TopicPartition> = consumer.assignment();
    let _: Option<i64> = consumer.position(&place);
    let _: BTreeMap<TopicPartition, i64> = consumer.positions();
    let _: BTreeMap<TopicPartition, i64> = consumer.lag();
    consumer.seek(&place, StartPosition::Offset(0))?;
    consumer.pause([&place]);
    consumer.resume([&place]);
    Ok(())
}

async fn deliveries_and_assignments(mut consumer: Consumer, committer: Committer) -> Result<()> {
    let mut deliveries = Deliveries::default();
    deliveries.push(any::<Delivery>());
    let _: Option<(u64, Result<()>)> = deliveries.next_known();
    consumer
        .assign_also([("topic", 0, StartPosition::Earliest)])
        .await?;
    consumer.unassign([&any::<TopicPartition>()]);
    let _: Option<i32> = committer.generation();
    Ok(())
}

fn memory(consumer: Consumer, fetched: Fetched) {
    let _: usize = consumer.buffered_bytes();
    let _: usize = fetched.memory_bytes();
}

async fn member(mut consumer: Consumer, place: TopicPartition) -> Result<()> {
    consumer.subscribe(["topic"]).await?;
    consumer.set_rebalance_hook(OwnHook);
    consumer.commit().await?;
    let places = [place.clone()];
    let _: BTreeMap<TopicPartition, CommittedOffset> = consumer.committed(&places).await?;
    consumer.rewind().await?;
    let committer: Committer = consumer.committer()?.clone();
    committer.commit(&BTreeMap::from([(place, 0)])).await?;
    let mut committed: BTreeMap<TopicPartition, CommittedOffset> =
        committer.committed(&places).await?;
    if let Some((_, committed)) = committed.pop_first() {
        let _: (i64, Option<String>) = (committed.offset, committed.metadata);
    }
    consumer.unsubscribe().await?;
    consumer.close().await
}

struct OwnHook;

impl RebalanceHook for OwnHook {
    fn assigned(&mut self, _partitions: &[TopicPartition]) {}

    fn revoked<'a>(
        &'a mut self,
        _partitions: &'a [TopicPartition],
        _committer: &'a Committer,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    fn lost(&mut self, _partitions: &[TopicPartition]) {}
}

/// All of its functions have a default.
struct LazyHook;

impl RebalanceHook for LazyHook {}

async fn dead_letters(consumer: Consumer, producer: Producer) -> Result<()> {
    let mut letters: DeadLetters = DeadLetters::new(consumer, producer, RetryPolicy::never())
        .with_retry_topics([Duration::ZERO]);
    letters.subscribe(["topic"]).await?;
    let _: &mut Consumer = letters.consumer();
    let handle = async |_: &ConsumerRecord| Err::<(), _>("reason");
    match letters.next(handle).await? {
        Handled::Done | Handled::Later | Handled::PutAside => {}
        _ => {}
    }
    letters.run(handle).await?;
    letters.close().await
}
