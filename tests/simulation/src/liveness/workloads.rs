//! Clients with their default settings, each of which repeats a step that needs every partition.

use crate::script::Site;
use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidelog_client::{
    ClientConfig, Consumer, ConsumerConfig, GroupConfig, Producer, ProducerConfig, Record,
    ShareConfig, ShareConsumer,
};
use tidelog_tests::read::topic_name;
use tokio::time::{Instant, sleep, timeout};

pub const TOPIC: &str = "orders";
const PAUSE: Duration = Duration::from_millis(1_000);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy)]
pub enum Workload {
    Producer,
    Transactions,
    Group,
    Queue,
}

pub const WORKLOADS: [Workload; 4] = [
    Workload::Producer,
    Workload::Transactions,
    Workload::Group,
    Workload::Queue,
];

enum Client {
    Producer(Producer),
    Transactions(Producer),
    Group(Box<Consumer>),
    Queue(ShareConsumer),
}

/// What the workloads of a run share.
pub struct Load<'a> {
    pub site: &'a Site,
    /// The clients bootstrap at the first of these brokers, if it responds.
    pub bootstrap: Vec<i32>,
    /// The longest time that a step may take.
    pub stall_max: Duration,
    /// The values that the producers have had acknowledged, by partition and offset.
    pub acknowledged: Mutex<BTreeMap<(i32, i64), String>>,
    /// The number of completed steps, by workload.
    pub steps: Mutex<[u64; 4]>,
}

impl Load<'_> {
    fn partitions(&self) -> std::ops::Range<i32> {
        0..self.site.shape.brokers as i32
    }

    fn acknowledged_end(&self, partition: i32) -> i64 {
        let acknowledged = self.acknowledged.lock();
        let last = acknowledged
            .range((partition, 0)..(partition + 1, 0))
            .next_back();
        last.map_or(0, |((_, offset), _)| offset + 1)
    }

    /// Completes this many steps with a new client, and fails if one of them stalls.
    pub async fn run(&self, workload: Workload, name: &str, steps: u64) -> Result<()> {
        let (name, mut client) = (format!("{name}-{workload:?}"), None);
        for _ in 0..steps {
            let (began, mut last_error) = (Instant::now(), None);
            let attempts = async {
                while let Err(error) = Box::pin(self.step(workload, &name, &mut client)).await {
                    self.site.testbed.note(&format!("{name}: {error:#}"));
                    last_error = Some(error.to_string());
                    sleep(RETRY_PAUSE).await;
                }
            };
            let done = timeout(self.stall_max, attempts).await;
            done.with_context(|| {
                format!(
                    "{name} has stalled for {:?}; its last error is {last_error:?}",
                    self.stall_max
                )
            })?;
            self.site
                .testbed
                .note(&format!("a step of {name} took {:?}", began.elapsed()));
            self.steps.lock()[workload as usize] += 1;
            // The readers wait for the writers anyway.
            if matches!(workload, Workload::Producer | Workload::Transactions) {
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    async fn connect(&self, workload: Workload, name: &str) -> Result<Client> {
        let (mut config, defaults) = (self.site.client(&self.bootstrap), ClientConfig::new(""));
        (config.connect_timeout, config.request_timeout) =
            (defaults.connect_timeout, defaults.request_timeout);
        let producer = ProducerConfig::default();
        Ok(match workload {
            Workload::Producer => Client::Producer(Producer::new(config, producer).await?),
            Workload::Transactions => Client::Transactions(
                Producer::new(config, producer.with_transactional_id(name)).await?,
            ),
            Workload::Group => {
                let group = GroupConfig::new(name).with_auto_commit(None);
                let group = if self.site.testbed.random().one_in(2) {
                    group
                } else {
                    group.assigned_by_broker()
                };
                let mut consumer =
                    Consumer::new(config, ConsumerConfig::default().with_group(group)).await?;
                consumer.subscribe([TOPIC]).await?;
                Client::Group(Box::new(consumer))
            }
            Workload::Queue => {
                Client::Queue(ShareConsumer::new(config, ShareConfig::new(name), [TOPIC]).await?)
            }
        })
    }

    async fn step(
        &self,
        workload: Workload,
        name: &str,
        client: &mut Option<Client>,
    ) -> Result<()> {
        let client = match client {
            Some(client) => client,
            None => client.insert(self.connect(workload, name).await?),
        };
        // A reader must get beyond these offsets.
        let ends = Vec::from_iter(self.partitions().map(|p| self.acknowledged_end(p)));
        let mut behind = BTreeSet::from_iter(self.partitions());
        let mut is_done_after = |partition: i32, offset: i64| {
            behind.retain(|other| *other != partition || offset < ends[partition as usize]);
            behind.is_empty()
        };
        match client {
            Client::Producer(producer) => {
                try_join_all(self.partitions().map(|p| self.produce(producer, p))).await?;
            }
            Client::Transactions(producer) => {
                let transaction = producer.begin().await?;
                for partition in self.partitions() {
                    transaction
                        .send(Record::new(TOPIC, "transactional").with_partition(partition))
                        .await?;
                }
                transaction.commit().await?;
            }
            Client::Group(consumer) => loop {
                let record = consumer.next_record().await?;
                if is_done_after(record.partition, record.offset) {
                    break consumer.commit().await?;
                }
            },
            Client::Queue(consumer) => loop {
                let job = consumer.next().await?;
                let is_last = is_done_after(job.partition, job.offset);
                let acknowledgement = job.ack();
                if is_last {
                    break acknowledgement.await?;
                }
            },
        }
        Ok(())
    }

    /// The record fills more than a packet, even if it is compressed.
    async fn produce(&self, producer: &Producer, partition: i32) -> Result<()> {
        let mut random = self.site.testbed.random();
        let value = String::from_iter((0..128).map(|_| format!("{:016x}", random.next())));
        let record = Record::new(TOPIC, value.clone()).with_partition(partition);
        let offset = producer
            .send(record)
            .await?
            .await?
            .offset
            .context("an offset")?;
        self.site.testbed.history.lock().acknowledged += 1;
        let earlier = self.acknowledged.lock().insert((partition, offset), value);
        assert!(
            earlier.is_none(),
            "offset {offset} of partition {partition} was acknowledged twice"
        );
        Ok(())
    }

    /// Fails if `broker` reports an end offset that lacks a record which was acknowledged before.
    pub async fn check_for_stale_reads(&self, broker: i32) -> Result<()> {
        let ends = Vec::from_iter(self.partitions().map(|p| self.acknowledged_end(p)));
        let latest = |index| {
            ListOffsetsPartition::default()
                .with_partition_index(index)
                .with_timestamp(-1)
        };
        let topic = ListOffsetsTopic::default()
            .with_name(topic_name(TOPIC))
            .with_partitions(self.partitions().map(latest).collect());
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(vec![topic]);
        let topics = self
            .site
            .call(broker, &request, 6)
            .await
            .map(|response| response.topics);
        for read in topics.iter().flatten().flat_map(|topic| &topic.partitions) {
            let end = ends[read.partition_index as usize];
            ensure!(
                read.error_code != 0 || read.offset >= end,
                "a stale read at broker {broker}: {read:?} ends before {end}"
            );
        }
        Ok(())
    }

    pub async fn check_nothing_is_lost(&self) -> Result<()> {
        for partition in self.site.partitions(TOPIC).await? {
            let read = self
                .site
                .read(
                    partition.leader.context("a leader")?,
                    TOPIC,
                    partition.index,
                )
                .await?;
            for ((index, offset), value) in self.acknowledged.lock().iter() {
                let is_due = *index == partition.index && *offset < read.last_stable_offset;
                let copies = read.values.iter().filter(|stored| *stored == value).count();
                ensure!(
                    copies == usize::from(is_due),
                    "{copies} copies of offset {offset} of partition {index}"
                );
            }
        }
        Ok(())
    }
}
