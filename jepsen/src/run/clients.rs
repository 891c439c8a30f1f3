//! Starts and stops the clients of a run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use tidelog_client::{ClientConfig, Producer, ProducerConfig};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::amqp::{self, AMQP, Actor};
use super::churn::Churner;
use super::mqtt::{self, MQTT};
use super::plain::PlainWriter;
use super::queue::{self, DEAD_LETTERS, Member, QUEUE};
use super::readers::Reader;
use super::recorder::{Recorder, TimedOp};
use super::retention::{self, RETENTION};
use super::sqs::{self, SQS};
use super::transfers::{self, Bank};
use super::writers::Writer;
use super::{APPENDED, MANY, Options, PLAIN, Run, TRANSACTED, TRANSFERRED, topics};
use crate::history::{Kind, Op, ProcessId};

/// How long a client may wait for a response after the final healing.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);

/// The number of writers for the `many` workload.
const MANY_WRITERS: i32 = 4;

/// The pause of each client under a light load.
const LIGHT_PAUSE: Duration = Duration::from_secs(3);

/// The state that every client of a run has.
#[derive(Clone)]
pub struct Client {
    pub run: Arc<Run>,
    pub recorder: Arc<Recorder>,
    pub stop: Arc<AtomicBool>,
    pub process: ProcessId,
    pub topic: String,
    /// The topic's partition count.
    pub partitions: i32,
    /// The group, if the client is a member of one.
    pub group: Option<String>,
    /// An additional pause between its transactions, appends or commits, for a light load.
    pub pause: Duration,
}

impl Client {
    pub(super) fn is_running(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    pub(super) fn config(&self) -> ClientConfig {
        self.run.client()
    }

    pub(super) fn event(&self, kind: Kind, op: Op) {
        self.recorder.event(self.process, kind, op);
    }

    pub(super) fn timed(&self, f: &'static str, began_ms: u64, kind: Kind, records: usize) {
        self.recorder.timed(TimedOp {
            process: self.process,
            f,
            kind,
            partition: None,
            began_ms,
            ended_ms: 0,
            records,
        });
    }

    /// Creates a producer, retrying until a broker responds. Returns `None` if stopped.
    pub(super) async fn producer(&self, config: ProducerConfig) -> Option<Producer> {
        while self.is_running() {
            match Producer::new(self.config(), config.clone()).await {
                Ok(producer) => return Some(producer),
                Err(error) => self.recorder.error(&error),
            }
            sleep(Duration::from_millis(200)).await;
        }
        None
    }
}

/// The clients of a run.
pub struct Clients {
    writers: JoinSet<()>,
    readers: JoinSet<Result<()>>,
    stop_writers: Arc<AtomicBool>,
    stop_readers: Arc<AtomicBool>,
    run: Arc<Run>,
    recorder: Arc<Recorder>,
    next_process: ProcessId,
    pause: Duration,
}

impl Clients {
    fn new(run: &Arc<Run>, recorder: &Arc<Recorder>, pause: Duration) -> Self {
        Self {
            writers: JoinSet::new(),
            readers: JoinSet::new(),
            stop_writers: Arc::default(),
            stop_readers: Arc::default(),
            run: Arc::clone(run),
            recorder: Arc::clone(recorder),
            next_process: 0,
            pause,
        }
    }

    /// Starts a few slow clients of the workloads `append`, `group`, `txn` and `transfers`.
    pub(super) fn start_light(run: &Arc<Run>, recorder: &Arc<Recorder>, partitions: i32) -> Self {
        let mut clients = Self::new(run, recorder, LIGHT_PAUSE);
        clients.write(APPENDED, partitions);
        clients.group(APPENDED, partitions);
        let writer = Writer(clients.writer(TRANSACTED, partitions));
        clients.writers.spawn(writer.transact());
        for topic in [APPENDED, TRANSACTED] {
            let reader = Reader(clients.reader(topic, partitions));
            clients.readers.spawn(reader.follow());
        }
        if let Some(bank) = Bank::all(partitions).pop() {
            let writer = clients.writer(TRANSFERRED, partitions);
            clients.writers.spawn(transfers::transfer(writer, bank));
        }
        let reader = clients.reader(TRANSFERRED, partitions);
        clients.readers.spawn(transfers::follow(reader));
        clients
    }

    /// Starts the clients of the selected workloads.
    #[must_use]
    pub fn start(options: &Options, run: &Arc<Run>, recorder: &Arc<Recorder>) -> Self {
        let mut clients = Self::new(run, recorder, Duration::ZERO);
        for (topic, partitions) in topics(options) {
            clients.write(topic, partitions);
            match topic {
                TRANSFERRED => {
                    let reader = clients.reader(topic, partitions);
                    clients.readers.spawn(transfers::follow(reader));
                }
                // The brokers write the dead letters, which are read at the end.
                DEAD_LETTERS => {}
                // This client stops with the readers, because it finishes by reading.
                RETENTION => {
                    let client = clients.reader(topic, partitions);
                    clients.readers.spawn(retention::append_and_delete(client));
                }
                _ => {
                    let reader = clients.reader(topic, partitions);
                    clients.readers.spawn(Reader(reader).follow());
                }
            }
            let has_more_readers = [APPENDED, TRANSACTED].contains(&topic);
            if has_more_readers && options.workloads.contains("group") {
                clients.group(topic, partitions);
            }
            if has_more_readers && options.is_tiered {
                let reader = Reader(clients.reader(topic, partitions));
                clients.readers.spawn(reader.seek());
            }
        }
        if options.workloads.contains("churn") {
            for name in ["churn-a", "churn-b"] {
                let churner = Churner(clients.writer(name, 2));
                clients.writers.spawn(churner.churn());
            }
        }
        if options.workloads.contains(MQTT) {
            clients.mqtt(options);
        }
        if options.workloads.contains(AMQP) {
            clients.amqp(options);
        }
        if options.workloads.contains(SQS) {
            clients.sqs(options);
        }
        clients
    }

    fn sqs(&mut self, options: &Options) {
        // Sends must not hide the slow recovery of another workload's partition.
        let is_alone = options.workloads.len() == 1;
        for (index, queue) in (0..).zip(sqs::QUEUES) {
            for _ in 0..sqs::CLIENTS {
                let sender = sqs::Actor::new(self.writer(queue, 1), options.seed);
                self.writers
                    .spawn(sender.send_all(is_alone.then_some(index)));
                let receiver = sqs::Actor::new(self.reader(queue, 1), options.seed);
                self.readers.spawn(receiver.receive_all());
            }
        }
    }

    fn amqp(&mut self, options: &Options) {
        let (publishers, consumers) = amqp::roles(options, &self.run);
        for role in publishers {
            let actor = Actor::new(self.writer(AMQP, 1), options.seed);
            self.writers.spawn(actor.run(role));
        }
        for role in consumers {
            let actor = Actor::new(self.reader(AMQP, 1), options.seed);
            self.readers.spawn(async move {
                actor.run(role).await;
                Ok(())
            });
        }
    }

    fn mqtt(&mut self, options: &Options) {
        let is_alone = options.workloads.len() == 1 && !options.moves();
        for qos in mqtt::PUBLISHERS {
            let client = self.writer(MQTT, mqtt::PARTITIONS);
            self.writers
                .spawn(mqtt::publish(client, qos, is_alone, options.seed));
        }
        for subscription in mqtt::SUBSCRIBERS {
            let client = self.reader(MQTT, mqtt::PARTITIONS);
            self.readers
                .spawn(mqtt::receive(client, subscription, options.seed));
        }
    }

    fn client(&mut self, stop: Arc<AtomicBool>, topic: &str, partitions: i32) -> Client {
        self.next_process += 1;
        Client {
            run: Arc::clone(&self.run),
            recorder: Arc::clone(&self.recorder),
            stop,
            process: self.next_process,
            topic: topic.to_owned(),
            partitions,
            group: None,
            pause: self.pause,
        }
    }

    fn writer(&mut self, topic: &str, partitions: i32) -> Client {
        self.client(Arc::clone(&self.stop_writers), topic, partitions)
    }

    fn reader(&mut self, topic: &str, partitions: i32) -> Client {
        self.client(Arc::clone(&self.stop_readers), topic, partitions)
    }

    fn write(&mut self, topic: &str, partitions: i32) {
        match topic {
            APPENDED => {
                for partition in 0..partitions {
                    let writer = Writer(self.writer(topic, partitions));
                    self.writers.spawn(writer.append(partition, 25));
                }
            }
            QUEUE => {
                for partition in 0..partitions {
                    let writer = Writer(self.writer(topic, partitions));
                    self.writers.spawn(writer.append(partition, 150));
                    for _ in 0..queue::MEMBERS {
                        let member = Member::new(self.reader(topic, partitions), partition);
                        self.readers.spawn(member.work());
                    }
                }
            }
            PLAIN => {
                for partition in 0..partitions {
                    let writer = PlainWriter(self.writer(topic, partitions));
                    self.writers.spawn(writer.append(partition));
                }
            }
            TRANSACTED => {
                for _ in 0..3 {
                    let writer = Writer(self.writer(topic, partitions));
                    self.writers.spawn(writer.transact());
                }
            }
            TRANSFERRED => {
                for bank in Bank::all(partitions) {
                    let writer = self.writer(topic, partitions);
                    self.writers.spawn(transfers::transfer(writer, bank));
                }
            }
            MANY => {
                for part in 0..MANY_WRITERS {
                    let writer = Writer(self.writer(topic, partitions));
                    self.writers.spawn(writer.scatter(part, MANY_WRITERS));
                }
            }
            _ => {}
        }
    }

    /// For each group protocol, starts two members, one of which auto-commits, and an observer of
    /// the committed offsets.
    fn group(&mut self, topic: &str, partitions: i32) {
        for (protocol, next) in [("classic", false), ("next", true)] {
            let group = format!("{protocol}-{topic}");
            for automatic in [true, false] {
                let (reader, group) = (Reader(self.reader(topic, partitions)), group.clone());
                self.readers
                    .spawn(async move { reader.join(&group, next, automatic).await });
            }
            let observer = Reader(self.reader(topic, partitions));
            self.readers
                .spawn(async move { observer.observe(&group).await });
        }
    }

    /// Stops the clients and returns their failures.
    pub async fn end(mut self) -> Vec<String> {
        let mut failures = Vec::new();
        self.stop_writers.store(true, Ordering::Relaxed);
        let all = async {
            let mut panicked = Vec::new();
            while let Some(ended) = self.writers.join_next().await {
                panicked.extend(
                    ended
                        .err()
                        .map(|error| format!("a writer panicked: {error}")),
                );
            }
            panicked
        };
        let ended = timeout(RESPONSE_TIMEOUT, all).await;
        if let Ok(panicked) = ended {
            failures.extend(panicked);
        } else {
            failures.push(format!(
                "{} writers got no response within {RESPONSE_TIMEOUT:?} of the final healing",
                self.writers.len()
            ));
            self.writers.shutdown().await;
        }
        // Let the readers catch up.
        sleep(Duration::from_secs(2)).await;
        self.stop_readers.store(true, Ordering::Relaxed);
        let ended = timeout(RESPONSE_TIMEOUT, async {
            let mut errors = BTreeMap::new();
            while let Some(ended) = self.readers.join_next().await {
                match ended {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => {
                        *errors
                            .entry(format!("a reader failed: {error:#}"))
                            .or_insert(0) += 1
                    }
                    Err(error) => {
                        *errors
                            .entry(format!("a reader panicked: {error}"))
                            .or_insert(0) += 1
                    }
                }
            }
            errors.into_keys().collect::<Vec<_>>()
        });
        match ended.await {
            Ok(errors) => failures.extend(errors),
            Err(_) => failures.push(format!(
                "the readers did not stop within {RESPONSE_TIMEOUT:?}"
            )),
        }
        failures
    }
}
