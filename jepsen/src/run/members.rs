//! Faults that reassign replicas, decommission brokers and put them into maintenance, concurrently
//! with other faults.
//!
//! A request may be lost with the broker that received it. It is not retried until the end of the
//! run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::{Admin, ConfigChange, ConfigResource, TopicPartition};
use tokio::time::{Instant, sleep, timeout};

use super::Run;
use super::random::Random;

/// The timeout of one admin request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// All reassignments must finish within this time after the final healing.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
const DRAIN: &str = "broker.decommission";
const MAINTENANCE: &str = "broker.maintenance";
const MIN_REPLICAS: u64 = 2;
const MAX_REPLICAS: u64 = 4;

/// Tracks the broker settings that must be reverted.
pub struct Members {
    /// The partitions that may be reassigned.
    partitions: Vec<TopicPartition>,
    set: BTreeSet<(i32, &'static str)>,
}

impl Members {
    /// `topics` has each topic's name and partition count.
    #[must_use]
    pub fn new(topics: &[(&str, i32)]) -> Self {
        let partitions = topics
            .iter()
            .flat_map(|(topic, count)| (0..*count).map(|p| TopicPartition::new(*topic, p)));
        Self {
            partitions: partitions.collect(),
            set: BTreeSet::new(),
        }
    }

    /// Reassigns about a third of the partitions to random brokers among `present`, and cancels
    /// some other reassignments.
    pub async fn move_some(&self, run: &Run, seed: u64, present: &[i32]) {
        let mut random = Random::new(seed);
        let mut targets = BTreeMap::new();
        for partition in &self.partitions {
            let target = match random.between(0, 6) {
                0 | 1 => Some(target(&mut random, present)),
                2 => None,
                _ => continue,
            };
            targets.insert(partition.clone(), target);
        }
        let request = async {
            let admin = Admin::new(run.client()).await?;
            admin.alter_reassignments(&targets).await
        };
        // Errors are expected: the broker may be down, or there may be no reassignment to cancel.
        let _ = timeout(REQUEST_TIMEOUT, request).await;
    }

    pub async fn drain(&mut self, run: &Run, broker: i32) {
        self.set(run, broker, DRAIN).await;
    }

    pub async fn maintain(&mut self, run: &Run, broker: i32) {
        self.set(run, broker, MAINTENANCE).await;
    }

    async fn set(&mut self, run: &Run, broker: i32, setting: &'static str) {
        // The setting may be applied even if no response arrives.
        self.set.insert((broker, setting));
        let change = ConfigChange::Set(setting.to_owned(), "true".to_owned());
        let _ = timeout(REQUEST_TIMEOUT, alter(run, broker, change)).await;
    }

    /// Reverts the settings. Those that fail are kept for the next call.
    pub async fn undo(&mut self, run: &Run) {
        for (broker, setting) in std::mem::take(&mut self.set) {
            let change = ConfigChange::Delete(setting.to_owned());
            let undone = timeout(REQUEST_TIMEOUT, alter(run, broker, change)).await;
            if !matches!(undone, Ok(Ok(()))) {
                self.set.insert((broker, setting));
            }
        }
    }

    /// Waits until no reassignment is in progress and all settings are reverted.
    ///
    /// # Errors
    /// Fails on timeout.
    pub async fn settle(&mut self, run: &Run) -> Result<()> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let mut quiet = 0;
        while quiet < 3 {
            self.undo(run).await;
            let moving = async {
                let admin = Admin::new(run.client()).await?;
                anyhow::Ok(admin.list_reassignments(None).await?)
            };
            let moving = timeout(REQUEST_TIMEOUT, moving).await;
            let left = match &moving {
                Ok(Ok(moving)) => format!("{moving:?}"),
                Ok(Err(error)) => format!("{error:#}"),
                Err(_) => "no response".to_owned(),
            };
            let done =
                matches!(&moving, Ok(Ok(moving)) if moving.is_empty()) && self.set.is_empty();
            quiet = if done { quiet + 1 } else { 0 };
            ensure!(Instant::now() < deadline, "did not finish in time: {left}");
            sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }
}

fn target(random: &mut Random, present: &[i32]) -> Vec<i32> {
    let most = MAX_REPLICAS.min(present.len() as u64);
    let count = random.between(MIN_REPLICAS, most + 1) as usize;
    let mut target: Vec<i32> = Vec::new();
    while target.len() < count {
        let broker = random.pick(present);
        if !target.contains(&broker) {
            target.push(broker);
        }
    }
    target
}

async fn alter(run: &Run, broker: i32, change: ConfigChange) -> Result<()> {
    let admin = Admin::new(run.client()).await?;
    let resource = ConfigResource::Broker(broker);
    let altered = admin.alter_configs(&resource, &[change], false).await;
    altered.with_context(|| format!("alter the settings of broker {broker}"))
}
