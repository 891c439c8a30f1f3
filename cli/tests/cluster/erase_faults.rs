//! Erases random records during kills, moves, compaction and tiering. After each erasure it searches every
//! file and object for their bytes, and at the end it checks every other acknowledged record.
//!
//! `ERASE_SEED` and `ERASE_ROUNDS` vary the run. `.ci/full erasures` also shows that it fails with each
//! `TIDELOG_DEFECT` that skips one kind of copy.

use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidelog_client::{
    Admin, ClientConfig, Isolation, Producer, ProducerConfig, Record, StartPosition, TopicPartition,
};
use tidelog_jepsen::run::random::Random;
use tidelog_ops::position::{Position, find_uncommitted};
use tidelog_ops::walk::Walk;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, wait};

use crate::RECOVERY_TIMEOUT;
use crate::mqtt::client::{self as mqtt, Client as _};

const BROKERS: [BrokerId; 4] = [1, 2, 3, 4];
const PARTITIONS: i32 = 2;
/// The last one has MQTT's messages, all of which are retained.
const TOPICS: [(&str, &str); 4] = [
    ("plain", "retention.ms=-1"),
    (
        "compacted",
        "cleanup.policy=compact --config min.cleanable.dirty.ratio=0.1",
    ),
    (
        "tiered",
        "remote.storage.enable=true --config local.retention.bytes=1",
    ),
    ("mqtt", "retention.ms=-1"),
];
const RECORDS_PER_ROUND: u64 = 240;
const TAGS_PER_ROUND: u64 = 12;
const PADDING_BYTES: usize = 12_000;

struct Written {
    topic: &'static str,
    key: String,
    tag: u64,
    /// Unknown for MQTT's messages.
    position: Option<(i32, i64)>,
}

struct Run {
    cluster: Cluster,
    store: tempfile::TempDir,
    random: Random,
    /// By the number in their marks, which rises with the offsets of each key.
    written: Vec<Written>,
    erased: BTreeSet<usize>,
}

fn variable(name: &str, default: u64) -> Result<u64> {
    Ok(std::env::var(name).map_or(Ok(default), |text| text.parse())?)
}

fn value(number: usize, tag: u64, padding: usize) -> String {
    format!(
        r#"{{"mark":"<record {number}>","tag":{tag},"padding":"{}"}}"#,
        " ".repeat(padding)
    )
}

/// The numbers of the marks in `bytes`.
fn marks(bytes: &[u8]) -> impl Iterator<Item = usize> {
    memchr::memmem::find_iter(bytes, b"<record ").filter_map(|at| {
        let rest = &bytes[at + 8..];
        let end = rest.iter().take(12).position(|byte| *byte == b'>')?;
        std::str::from_utf8(&rest[..end]).ok()?.parse().ok()
    })
}

fn files_below(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.path() {
            path if path.is_dir() => files_below(&path, files),
            path => files.push(path),
        }
    }
}

impl Run {
    async fn start(seed: u64) -> Result<Run> {
        let store = tempfile::tempdir()?;
        let url = format!("\"file://{}\"", store.path().display());
        let settings = [
            ("remote.log.storage.system.enable", "true"),
            ("remote.storage.url", &url),
            ("remote.log.manager.task.interval.ms", "50"),
            ("log.segment.bytes", "1048576"),
            ("log.cleaner.backoff.ms", "300"),
            ("journal.file.bytes", "4194304"),
        ];
        let cluster = Cluster::start_with(ClusterOptions {
            brokers: 4,
            settings: Vec::from(settings.map(|(name, value)| (name.to_owned(), value.to_owned()))),
            listeners: &["mqtt.listeners"],
            ..ClusterOptions::default()
        });
        let run = Run {
            cluster: cluster.await?,
            store,
            random: Random::new(seed),
            written: Vec::new(),
            erased: BTreeSet::new(),
        };
        for (name, config) in TOPICS {
            run.command(&format!(
                "topic create {name} --partitions {PARTITIONS} --config {config}"
            ))?;
        }
        Ok(run)
    }

    fn command(&self, line: &str) -> Result<String> {
        self.cluster.command(&Vec::from_iter(line.split(' ')))
    }

    /// Starts to write the Kafka records of a round. The task returns their positions.
    fn write(
        &mut self,
        producer: &Producer,
        round: u64,
    ) -> tokio::task::JoinHandle<Result<Vec<(i32, i64)>>> {
        let mut records = Vec::new();
        for _ in 0..RECORDS_PER_ROUND {
            for (topic, _) in &TOPICS[..3] {
                let key = format!("key-{}", self.random.between(0, 200));
                let tag = round * TAGS_PER_ROUND + self.random.between(0, TAGS_PER_ROUND);
                let record = Record::new(*topic, value(self.written.len(), tag, PADDING_BYTES));
                records.push(record.with_key(key.clone()));
                let position = None;
                self.written.push(Written {
                    topic,
                    key,
                    tag,
                    position,
                });
            }
        }
        let producer = producer.clone();
        tokio::spawn(async move {
            let mut positions = Vec::new();
            for group in records.chunks(12) {
                let mut deliveries = Vec::new();
                for record in group {
                    deliveries.push(producer.send(record.clone()).await?);
                }
                for delivery in deliveries {
                    let position = delivery.await?;
                    positions.push((position.partition, position.offset.context("an offset")?));
                }
            }
            Ok(positions)
        })
    }

    async fn retain(&mut self, round: u64) -> Result<()> {
        let mut device = mqtt::connect(&self.cluster, 1, mqtt::clean("device")).await?;
        for tag in round * TAGS_PER_ROUND..(round + 1) * TAGS_PER_ROUND {
            let key = format!("devices/{}", self.random.between(0, 20));
            device
                .publish(mqtt::retained(&key, &value(self.written.len(), tag, 0)))
                .await?;
            let (topic, position) = ("mqtt", None);
            self.written.push(Written {
                topic,
                key,
                tag,
                position,
            });
        }
        Ok(())
    }

    /// Orders an erasure in each topic, of records from before `round`.
    async fn order(&mut self, round: u64) -> Result<()> {
        for (topic, _) in TOPICS {
            let tag = self.random.between(0, round * TAGS_PER_ROUND);
            let mut keys = BTreeSet::new();
            for (number, it) in self
                .written
                .iter()
                .enumerate()
                .rev()
                .filter(|it| it.1.topic == topic)
            {
                if it.tag == tag || topic == "compacted" && keys.contains(&it.key) {
                    keys.insert(&it.key);
                    self.erased.insert(number);
                }
            }
            let line =
                format!("topic erase {topic} --where tag={tag} --remnants --execute --wait 0");
            wait::until("an order", RECOVERY_TIMEOUT, async || {
                match self.command(&line) {
                    Err(error) if !error.to_string().contains("is not finished") => Err(error),
                    _ => Ok(Some(())),
                }
            })
            .await?;
        }
        Ok(())
    }

    /// Searches the named files, and those of the caches, which have no names.
    fn search(&self) -> Result<()> {
        let mut files = Vec::new();
        files_below(self.store.path(), &mut files);
        for broker in &self.cluster.brokers {
            files_below(&broker.data_dir, &mut files);
            let open =
                std::fs::read_dir(format!("/proc/{}/fd", broker.pid().context("a process")?));
            let is_unnamed = |path: &PathBuf| {
                path.read_link()
                    .is_ok_and(|it| it.to_string_lossy().contains("/#"))
            };
            files.extend(
                open.into_iter()
                    .flatten()
                    .flatten()
                    .map(|it| it.path())
                    .filter(is_unnamed),
            );
        }
        let mut seen = 0;
        for file in files {
            for number in marks(&std::fs::read(&file).unwrap_or_default()) {
                let name = file.read_link().unwrap_or_else(|_| file.clone());
                ensure!(
                    !self.erased.contains(&number),
                    "erased record {number} is in {name:?}"
                );
                seen += 1;
            }
        }
        ensure!(seen > 0, "the search finds no record at all");
        Ok(())
    }

    async fn check_records(&self, topic: &str) -> Result<()> {
        let client = ClientConfig::new(&self.cluster.bootstrap());
        let partitions = Vec::from_iter((0..PARTITIONS).map(|it| TopicPartition::new(topic, it)));
        let admin = Admin::new(client.clone()).await?;
        let ends =
            find_uncommitted(&admin, &partitions, Position::At(StartPosition::Latest)).await?;
        let ranges = Vec::from_iter(ends.values().map(|end| 0..*end));
        let mut walk = Walk::new(&client, topic, &ranges, Isolation::ReadUncommitted).await?;
        let mut found = BTreeSet::new();
        while let Some(page) = walk.next().await? {
            for record in page.records {
                let number = marks(&record.value.context("a value")?)
                    .next()
                    .context("a mark")?;
                ensure!(
                    !self.erased.contains(&number),
                    "erased record {number} is served"
                );
                ensure!(found.insert(number), "record {number} is there twice");
                let position = self.written[number].position;
                ensure!(
                    position.is_none_or(|it| it == (record.partition, record.offset)),
                    "record {number} has moved"
                );
            }
        }
        let own = self
            .written
            .iter()
            .enumerate()
            .filter(|it| it.1.topic == topic);
        let latest = BTreeMap::from_iter(own.clone().map(|(number, it)| (&it.key, number)));
        for (number, it) in own.filter(|(number, _)| !self.erased.contains(number)) {
            let is_superseded = topic == "compacted" && latest[&it.key] != number;
            ensure!(
                is_superseded || found.contains(&number),
                "record {number} of {topic} is lost"
            );
        }
        Ok(())
    }

    /// A subscriber gets the latest message of each name, unless that is erased.
    async fn check_retained(&self) -> Result<()> {
        let own = self
            .written
            .iter()
            .enumerate()
            .filter(|it| it.1.topic == "mqtt");
        let latest = BTreeMap::from_iter(own.map(|(number, it)| (&it.key, number)));
        let expected = &BTreeSet::from_iter(latest.into_values()) - &self.erased;
        let mut reader =
            mqtt::subscriber(&self.cluster, 2, mqtt::clean("reader"), "devices/#", 0).await?;
        let payloads = reader.payloads(expected.len()).await?;
        let found = BTreeSet::from_iter(payloads.iter().flat_map(|it| marks(it.as_bytes())));
        ensure!(
            found == expected,
            "the retained messages are {found:?} instead of {expected:?}"
        );
        Ok(())
    }

    fn move_a_partition(&mut self) -> Result<()> {
        let (topic, _) = self.random.pick(&TOPICS);
        let (partition, omitted) = (
            self.random.between(0, PARTITIONS as u64),
            self.random.pick(&BROKERS),
        );
        let target = Vec::from_iter(
            BROKERS
                .iter()
                .filter(|id| **id != omitted)
                .map(ToString::to_string),
        );
        self.command(&format!(
            "topic move {topic}:{partition} --to {}",
            target.join(",")
        ))
        .map(drop)
    }

    async fn round(&mut self, producer: &Producer, round: u64) -> Result<()> {
        self.retain(round).await?;
        let first = self.written.len();
        let writing = self.write(producer, round);
        if round > 0 {
            self.move_a_partition()?;
            let (victim, moment) = (self.random.pick(&BROKERS), round % 3);
            if moment == 2 {
                self.cluster.broker_mut(victim).kill()?;
            }
            self.order(round).await?;
            if moment == 0 {
                // This varies the step that the kill interrupts.
                tokio::time::sleep(Duration::from_millis(self.random.between(0, 300))).await;
                self.cluster.broker_mut(victim).kill()?;
            }
            if moment != 1 {
                self.cluster.restart(victim).await?;
            }
            for (topic, _) in TOPICS {
                self.command(&format!("topic erase {topic} --status --wait 120"))?;
            }
            self.search()?;
        }
        for (written, position) in self.written[first..].iter_mut().zip(writing.await??) {
            written.position = Some(position);
        }
        // The next erasure then finds records in objects, and in the caches of those.
        wait::until(
            "a record that is only remote",
            RECOVERY_TIMEOUT,
            async || {
                let is_dropped = |it: &tidelog_tests::Broker| {
                    !it.data_dir
                        .join("partitions/tiered-0/00000000000000000000.log")
                        .exists()
                };
                Ok(self.cluster.brokers.iter().all(is_dropped).then_some(()))
            },
        )
        .await
    }
}

#[slow("run by .ci/full erasures")]
#[tokio::test(flavor = "multi_thread")]
async fn erased_records_leave_every_file_during_kills_and_moves_and_the_others_stay() -> Result<()>
{
    let seed = variable("ERASE_SEED", 1)?;
    let mut run = Run::start(seed).await?;
    let producer = Producer::new(
        ClientConfig::new(&run.cluster.bootstrap()),
        ProducerConfig::default(),
    )
    .await?;
    for round in 0..=variable("ERASE_ROUNDS", 6)? {
        let result = Box::pin(run.round(&producer, round)).await;
        result.with_context(|| format!("round {round} of seed {seed}"))?;
    }
    for broker in &mut run.cluster.brokers {
        broker.kill()?;
    }
    run.cluster.start_all().await?;
    for (topic, _) in TOPICS {
        run.check_records(topic).await?;
    }
    run.check_retained().await?;
    run.search()
}
