//! The options that programs bring from other clients: patterns, assignors, partitioners, levels of
//! compression and metrics.

use super::ground::{
    Seen, client, create, fresh, member, read_committed, read_until, topic, write,
};
use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidelog_client::{
    Admin, Assign, Assignment, Assignor, Compression, Consumer, ConsumerConfig, GroupConfig,
    Measurement, MemberView, MetricsHook, Partitioner, Producer, ProducerConfig,
    RdkafkaPartitioner, Record, StartPosition, TopicPartition,
};

/// The sums of a client's measurements.
#[derive(Debug, Default, Clone)]
pub struct Sums {
    pub requests: BTreeMap<i16, usize>,
    pub failed_requests: usize,
    pub retries: usize,
    pub delivered_records: usize,
    /// By broker.
    pub fetched_bytes: BTreeMap<i32, usize>,
    pub lag_max: i64,
}

#[derive(Debug, Default)]
pub struct Meter(Mutex<Sums>);

impl Meter {
    /// Returns the sums since the last call.
    pub fn take(&self) -> Sums {
        std::mem::take(&mut self.0.lock().expect("no hook has panicked"))
    }
}

impl MetricsHook for Meter {
    fn record(&self, measurement: &Measurement<'_>) {
        let mut sums = self.0.lock().expect("no hook has panicked");
        match *measurement {
            Measurement::Request {
                response_bytes: Err(_),
                ..
            } => sums.failed_requests += 1,
            Measurement::Request { api_key, .. } => *sums.requests.entry(api_key).or_default() += 1,
            Measurement::Retry { .. } => sums.retries += 1,
            Measurement::Delivery {
                records,
                error: None,
                ..
            } => sums.delivered_records += records,
            Measurement::Fetch {
                broker,
                bytes: bytes @ 1..,
                lag,
                ..
            } => {
                *sums.fetched_bytes.entry(broker).or_default() += bytes;
                sums.lag_max = sums.lag_max.max(lag);
            }
            _ => {}
        }
    }
}

pub async fn a_pattern_follows_the_topics_that_match(bootstrap: &str) -> Result<()> {
    follow_pattern(bootstrap, |group| group).await
}

pub async fn the_broker_assigns_the_topics_of_a_pattern(bootstrap: &str) -> Result<()> {
    follow_pattern(bootstrap, GroupConfig::assigned_by_broker).await
}

/// The member begins without any topic, gains two, and loses one.
async fn follow_pattern(bootstrap: &str, protocol: fn(GroupConfig) -> GroupConfig) -> Result<()> {
    let stem = fresh("pattern");
    let mut config = client(bootstrap);
    config.metadata_age_max = Duration::from_millis(200);
    let mut group = protocol(GroupConfig::new(&stem));
    group.heartbeat_interval = Duration::from_millis(200);
    let mut consumer = Consumer::new(config, ConsumerConfig::group(group)).await?;
    consumer.subscribe_pattern(&format!(r"{stem}\.\d")).await?;
    let mut seen = Seen::new();
    for (suffix, numbers, total) in [("1x", 90..95, 0), ("1", 0..5, 5), ("2", 5..10, 10)] {
        let name = format!("{stem}.{suffix}");
        create(bootstrap, &name, 2).await?;
        write(bootstrap, &name, 2, numbers).await?;
        read_until(&mut [&mut consumer], &mut seen, |seen, _| {
            seen.len() >= total
        })
        .await?;
    }
    ensure!(
        seen == Seen::from_iter((0..10).map(|it| (it, 1))),
        "{seen:?}"
    );
    let admin = Admin::new(client(bootstrap)).await?;
    admin
        .delete_topics(&[format!("{stem}.1")])
        .await?
        .remove(0)
        .1?;
    read_until(&mut [&mut consumer], &mut seen, |_, m| {
        m[0].assignment().len() == 2
    })
    .await?;
    Ok(consumer.close().await?)
}

/// Gives partition 0 to the last member, and the others to the first.
pub(super) struct Uneven;

impl Assign for Uneven {
    fn name(&self) -> &'static str {
        "uneven"
    }

    fn is_cooperative(&self) -> bool {
        true
    }

    fn assign(&self, members: &[MemberView], topics: &BTreeMap<String, i32>) -> Assignment {
        let mut assignment = Assignment::new();
        for (topic, &count) in topics {
            for index in 0..count {
                let member = &members[if index == 0 { members.len() - 1 } else { 0 }];
                let own = assignment.entry(member.member_id.clone()).or_default();
                own.insert(TopicPartition::new(topic.as_str(), index));
            }
        }
        assignment
    }
}

pub async fn an_own_assignor_divides_the_partitions(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "own-assignor", 4).await?;
    write(bootstrap, &topic, 4, 0..40).await?;
    let group = || GroupConfig::new(&topic).with_assignors([Assignor::Own(&Uneven)]);
    let (mut a, mut b) = (
        member(bootstrap, group()).await?,
        member(bootstrap, group()).await?,
    );
    a.subscribe([topic.as_str()]).await?;
    b.subscribe([topic.as_str()]).await?;
    let mut seen = Seen::new();
    read_until(&mut [&mut a, &mut b], &mut seen, |seen, m| {
        let counts = (m[0].assignment().len(), m[1].assignment().len());
        seen.len() == 40 && matches!(counts, (1, 3) | (3, 1))
    })
    .await?;
    ensure!(
        seen.values().all(|&times| times == 1),
        "read twice: {seen:?}"
    );
    a.close().await?;
    Ok(b.close().await?)
}

pub async fn a_key_goes_where_librdkafka_sends_it(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "crc", 4).await?;
    let partitioner = Partitioner::Rdkafka(RdkafkaPartitioner::default());
    let config = ProducerConfig::default().with_partitioner(partitioner);
    let producer = Producer::new(client(bootstrap), config).await?;
    // The CRC-32 of this key is 0xcbf43926.
    let record = Record::new(topic.as_str(), "v").with_key("123456789");
    ensure!(producer.send(record).await?.await?.partition == 2);
    Ok(producer.close().await?)
}

pub async fn a_higher_level_compresses_more_as_the_metrics_show(bootstrap: &str) -> Result<()> {
    let value =
        String::from_iter((0..4000).map(|number| format!("order {} ", number * number % 977)));
    let meter = Arc::new(Meter::default());
    let client = client(bootstrap).with_metrics_hook(meter.clone());
    for (codec, levels) in [(Compression::Gzip, [0, 9]), (Compression::Zstd, [-50, 19])] {
        let mut sizes = Vec::new();
        for level in levels {
            let topic = topic(bootstrap, "level", 1).await?;
            let config = ProducerConfig::default()
                .with_compression(codec)
                .with_compression_level(level);
            let producer = Producer::new(client.clone(), config).await?;
            producer
                .send(Record::new(topic.as_str(), value.clone()))
                .await?;
            producer.close().await?;
            let stored = read_committed(bootstrap, &topic, 1).await?.remove(0).value;
            ensure!(stored.as_deref() == Some(value.as_bytes()));

            let mut consumer = Consumer::new(client.clone(), ConsumerConfig::default()).await?;
            consumer
                .assign([(topic.as_str(), 0, StartPosition::Earliest)])
                .await?;
            consumer.next_record().await?;
            let sums = meter.take();
            let has_requests = [0, 1].iter().all(|key| sums.requests.contains_key(key));
            ensure!(
                has_requests && (sums.delivered_records, sums.lag_max) == (1, 1),
                "{sums:?}"
            );
            sizes.push(sums.fetched_bytes.values().sum::<usize>());
        }
        ensure!(sizes[1] < sizes[0] / 2, "{codec:?}: {sizes:?}");
    }
    Ok(())
}
