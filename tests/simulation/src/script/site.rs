//! One cluster of a script: the configuration, processes and disks of its brokers.

use super::testbed::{Power, Process, ProcessState, Testbed};
use super::{WAIT_TIMEOUT, until};
use crate::logs::Log;
use crate::shape::{BROKERS_MAX, Shape};
use crate::world::{TICK, kafka_address, peer_address};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::future::join_all;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker::config::{BrokerConfig, Source};
use tidelog_broker::data_dir::consent;
use tidelog_remote::memory::MemoryStore;
use tidelog_replication::BrokerId;
use tidelog_replication::host::Host;
use tokio::time::{Instant, sleep};

/// Without faults, a simulated follower receives and syncs an entry within this time, even if that
/// takes two of its disk's slowest syncs.
const REPLICATION_TIME: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub struct Site {
    pub testbed: Arc<Testbed>,
    pub shape: Shape,
    /// Further settings, which apply from each broker's next start.
    pub settings: Vec<(&'static str, String)>,
    /// Those of single brokers.
    pub own_settings: Vec<(i32, &'static str, String)>,
    pub store: Option<MemoryStore>,
    /// A broker's host has the broker's id plus this number.
    host_offset: usize,
}

impl Site {
    /// Starts no broker.
    pub fn new(testbed: Arc<Testbed>, shape: Shape) -> Site {
        println!("{shape:?}");
        Site {
            testbed,
            shape,
            settings: Vec::new(),
            own_settings: Vec::new(),
            store: None,
            host_offset: 0,
        }
    }

    /// The same configuration and object store on other hosts, which have no data directories.
    pub async fn twin(&self) -> Site {
        let twin = Site {
            host_offset: BROKERS_MAX,
            ..self.clone()
        };
        twin.create_hosts().await;
        twin
    }

    async fn create_hosts(&self) {
        for broker in self.brokers() {
            self.testbed.switch(self.host(broker), Power::Reset).await;
        }
    }

    /// Starts each initial broker at its time, and waits until all are ready.
    pub async fn form(&self) -> Result<()> {
        self.create_hosts().await;
        let start = async |broker| {
            sleep(self.shape.start_time(broker)).await;
            self.spawn(broker as i32).await;
        };
        join_all((1..=self.shape.initial_brokers()).map(start)).await;
        self.await_ready(&self.started()).await
    }

    /// The brokers of the shape.
    pub fn brokers(&self) -> Vec<i32> {
        (1..=self.shape.brokers as i32).collect()
    }

    /// The brokers that have a process.
    pub fn started(&self) -> Vec<i32> {
        (1..=BROKERS_MAX as i32)
            .filter(|broker| self.process(*broker).is_ok())
            .collect()
    }

    fn host(&self, broker: i32) -> usize {
        self.host_offset + broker as usize
    }

    fn process(&self, broker: i32) -> Result<Process> {
        let process = self
            .testbed
            .processes
            .lock()
            .get(&self.host(broker))
            .cloned();
        process.with_context(|| format!("broker {broker} is down"))
    }

    pub fn machine(&self, broker: i32) -> Host {
        self.testbed.machine(self.host(broker))
    }

    pub fn kafka_address(&self, broker: i32) -> String {
        kafka_address(self.host(broker))
    }

    pub fn peer_address(&self, broker: i32) -> String {
        peer_address(self.host(broker))
    }

    pub fn data_dir(&self, broker: i32) -> PathBuf {
        self.testbed.dir.join(self.host(broker).to_string())
    }

    pub fn config(&self, broker: i32) -> BrokerConfig {
        let seed = |id: &usize| format!("{id}@{}", self.peer_address(*id as i32));
        let seeds = Vec::from_iter(self.shape.seeds.iter().map(seed));
        let own = [
            ("broker.id", broker.to_string()),
            ("data.dir", self.data_dir(broker).display().to_string()),
            ("advertised.listeners", self.kafka_address(broker)),
            ("seed.brokers", seeds.join(",")),
        ];
        let common = [
            ("listeners", "0.0.0.0:9092"),
            ("peer.listener", "0.0.0.0:9094"),
            ("cluster.formation.enable", "true"),
            ("journal.file.bytes", "1048576"),
            ("journal.direct.io", "false"),
            ("disk.reserve.bytes", "0"),
            ("offsets.topic.num.partitions", "2"),
            ("transaction.state.log.num.partitions", "2"),
            ("peer.suspicion.timeout.ms", "500"),
        ];
        let settings = (own.into_iter())
            .chain(common.map(|(setting, value)| (setting, value.to_owned())))
            .chain(self.shape.settings(broker as usize))
            .chain(self.settings.clone())
            .chain(
                self.own_settings
                    .iter()
                    .filter(|own| own.0 == broker)
                    .map(|own| (own.1, own.2.clone())),
            );
        let mut config = BrokerConfig::default();
        for (setting, value) in settings {
            config.put(setting, &value, Source::Set).expect("a setting");
        }
        config
    }

    pub fn set(&mut self, setting: &'static str, value: &str) {
        self.settings.push((setting, value.to_owned()));
    }

    /// Starts a broker that is down, and does not wait until it is ready.
    pub async fn spawn(&self, broker: i32) {
        self.spawn_process(broker, false).await;
    }

    async fn spawn_process(&self, broker: i32, may_fail: bool) {
        let host = self.host(broker);
        self.testbed.note(&format!("{host} starts"));
        let process = Process {
            config: Arc::new(self.config(broker)),
            store: self.store.clone(),
            state: ProcessState::Starting,
            log: Log::default(),
            stop: Arc::default(),
            may_fail,
        };
        let earlier = self.testbed.processes.lock().insert(host, process);
        assert!(earlier.is_none(), "broker {broker} is already started");
        self.testbed.switch(host, Power::Reset).await;
    }

    /// Starts those of `brokers` that are down, in any order.
    pub async fn spawn_missing(&self, brokers: &[i32]) {
        let mut random = self.testbed.random();
        for broker in random.shuffled(brokers) {
            if self.process(*broker).is_err() {
                self.spawn(*broker).await;
                sleep(random.millis(0, 100)).await;
            }
        }
    }

    /// Like [`Site::spawn_missing`], and waits until all `brokers` are ready.
    pub async fn start(&self, brokers: &[i32]) -> Result<()> {
        self.spawn_missing(brokers).await;
        self.await_ready(brokers).await
    }

    pub async fn start_all(&self) -> Result<()> {
        self.start(&self.brokers()).await
    }

    /// Starts a broker on an empty directory, and consents to the loss of its sole replicas.
    pub async fn start_admitted(&self, broker: i32) -> Result<()> {
        self.spawn_missing(&[broker]).await;
        until("the broker takes the consent", async || {
            let is_given = consent::give(&self.data_dir(broker), BrokerId(broker))?;
            ensure!(is_given, "it is not running yet");
            Ok(())
        })
        .await?;
        self.await_ready(&[broker]).await
    }

    /// Starts a broker that must exit, and returns its error.
    pub async fn start_failing(&self, broker: i32) -> Result<String> {
        self.spawn_process(broker, true).await;
        self.await_exit(broker)
            .await?
            .context("the broker has exited without an error")
    }

    pub fn check_ready(&self, broker: i32) -> Result<()> {
        let reasons = self.process(broker)?.state.unready_reasons();
        ensure!(reasons.is_empty(), "broker {broker}: {reasons:?}");
        Ok(())
    }

    async fn await_ready(&self, brokers: &[i32]) -> Result<()> {
        until("the brokers are ready", async || {
            for broker in brokers {
                self.check_ready(*broker)?;
            }
            self.testbed.note(&format!("{brokers:?} are ready"));
            Ok(())
        })
        .await
    }

    /// Waits until `/readyz` of a broker would fail with a reason that contains `expected`.
    pub async fn await_unready(&self, broker: i32, expected: &str) -> Result<()> {
        until("the broker reports why it is not ready", async || {
            let reasons = self.process(broker)?.state.unready_reasons();
            let is_reported = reasons.iter().any(|reason| reason.contains(expected));
            ensure!(is_reported, "broker {broker}: {reasons:?}");
            Ok(())
        })
        .await
    }

    /// Waits until a broker has finished its start, which needs no controller.
    pub async fn await_running(&self, broker: i32) -> Result<()> {
        until("the broker runs", async || {
            ensure!(matches!(
                self.process(broker)?.state,
                ProcessState::Running(_)
            ));
            Ok(())
        })
        .await
    }

    async fn await_exit(&self, broker: i32) -> Result<Option<String>> {
        let exited = until("the broker exits", async || {
            match self.process(broker)?.state {
                ProcessState::Exited(error) => Ok(error),
                _ => bail!("broker {broker} is running"),
            }
        });
        let error = exited.await?;
        self.kill(&[broker]).await;
        Ok(error)
    }

    /// Kills those of `brokers` that are started. The seed decides whether each host then refuses
    /// connections or does not respond.
    pub async fn kill(&self, brokers: &[i32]) {
        for broker in brokers {
            let host = self.host(*broker);
            if self.testbed.processes.lock().remove(&host).is_none() {
                continue;
            }
            let is_off = self.testbed.random().one_in(4);
            self.testbed
                .note(&format!("{host} is down; its host too: {is_off}"));
            self.testbed.history.lock().record_crash(BrokerId(*broker));
            self.testbed
                .switch(host, if is_off { Power::Off } else { Power::Reset })
                .await;
        }
    }

    /// Kills and restarts a broker up to three times, each time after a pause of at most `pause_ms`.
    pub async fn crash_some(&self, pause_ms: u64) -> Result<()> {
        let mut random = self.testbed.random();
        for _ in 0..random.below(4) {
            sleep(random.millis(0, pause_ms)).await;
            let broker = self.any_broker()?;
            self.kill(&[broker]).await;
            self.spawn(broker).await;
        }
        Ok(())
    }

    /// Shuts a broker down gracefully.
    pub async fn stop(&self, broker: i32) -> Result<()> {
        self.process(broker)?.stop.notify_one();
        self.await_exit(broker).await.map(drop)
    }

    /// Lets every replica that is in sync store all that has been acknowledged.
    pub async fn await_durable(&self) {
        sleep(REPLICATION_TIME).await;
    }

    /// Stops or kills a broker, as the seed decides, once it has stored all that has been acknowledged.
    pub async fn take_down(&self, broker: i32) -> Result<()> {
        self.await_durable().await;
        if self.testbed.random().one_in(2) {
            return self.stop(broker).await;
        }
        self.kill(&[broker]).await;
        Ok(())
    }

    /// Kills the brokers, and deletes their data directories.
    pub async fn lose_disks(&self, brokers: &[i32]) -> Result<()> {
        self.kill(brokers).await;
        for broker in brokers {
            self.testbed
                .note(&format!("{} loses its disk", self.host(*broker)));
            std::fs::remove_dir_all(self.data_dir(*broker))?;
            self.testbed.unobserved.lock().remove(&self.host(*broker));
        }
        Ok(())
    }

    /// Lets the checks of replicas begin a new history. They ignore the data directories that the
    /// `excluded` brokers have now.
    pub fn begin_history(&self, excluded: &[i32]) {
        let mut unobserved = self.testbed.unobserved.lock();
        for broker in 1..=BROKERS_MAX as i32 {
            match excluded.contains(&broker) && self.data_dir(broker).exists() {
                true => unobserved.insert(self.host(broker)),
                false => unobserved.remove(&self.host(broker)),
            };
        }
        self.testbed.history.lock().groups.clear();
    }

    /// What the current run of a broker has logged.
    pub fn log(&self, broker: i32) -> Result<String> {
        Ok(self.process(broker)?.log.text())
    }

    /// Returns within a step after the current run of a broker has logged `expected`.
    pub async fn await_log(&self, broker: i32, expected: &str) -> Result<()> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !self.log(broker)?.contains(expected) {
            ensure!(
                Instant::now() < deadline,
                "broker {broker} has not logged {expected:?}"
            );
            sleep(TICK).await;
        }
        Ok(())
    }
}
