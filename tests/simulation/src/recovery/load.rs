//! Writes to a topic while disks are lost or copied, and checks what a recovery has kept of it.
//!
//! The value of each record is its offset, so every partition must keep a prefix of those numbers.

use super::{TOPIC, entry};
use crate::script::Site;
use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use std::cell::Cell;
use tidelog_client::NewTopic;
use tidelog_proto_recovery::Recovery;
use tokio::time::sleep;

const PARTITIONS: i32 = 4;
/// The value that each partition gets after the recovery.
const NEW_VALUE: i64 = 1_000_000;

pub struct Load {
    pub partitions: Vec<LoadedPartition>,
}

pub struct LoadedPartition {
    index: i32,
    pub replicas: Vec<i32>,
    /// The number of acknowledged records.
    acknowledged: Cell<i64>,
    /// The number of records that a surviving disk is known to have.
    surviving: Cell<i64>,
}

impl Load {
    /// Creates the topic.
    pub async fn create(site: &Site) -> Result<Load> {
        let topic = NewTopic {
            name: TOPIC.to_owned(),
            partitions: Some(PARTITIONS),
            ..NewTopic::default()
        };
        site.create(&topic).await?;
        let partitions = site.partitions(TOPIC).await?.into_iter();
        let partitions = partitions.map(|partition| LoadedPartition {
            index: partition.index,
            replicas: partition.replicas,
            acknowledged: Cell::new(0),
            surviving: Cell::new(0),
        });
        Ok(Load {
            partitions: partitions.collect(),
        })
    }

    /// Writes to every partition until `events` ends. One write to each may then be in flight.
    pub async fn during(
        &self,
        site: &Site,
        events: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let writers = self
            .partitions
            .iter()
            .map(|partition| partition.keep_writing(site));
        tokio::select! {
            failed = try_join_all(writers) => failed.map(drop),
            ended = events => ended,
        }
    }

    /// Waits until a broker has stored what has been acknowledged so far, and requires the recovery to
    /// keep that.
    pub async fn expect_to_survive_on(&self, site: &Site, broker: i32) {
        let own = self
            .partitions
            .iter()
            .filter(|p| p.replicas.contains(&broker));
        let counts = Vec::from_iter(own.map(|p| (p, p.acknowledged.get())));
        site.await_durable().await;
        for (partition, count) in counts {
            partition.surviving.set(count);
        }
    }

    /// Writes to every partition of the recovered cluster, and compares the offset with the report.
    /// Returns the number of records that each partition has kept.
    pub async fn check_report(&self, site: &Site, report: &Recovery) -> Result<Vec<i64>> {
        let checks = self.partitions.iter().map(|p| p.check_report(site, report));
        try_join_all(checks).await
    }

    /// Checks that every replica has the `kept` records, and the one that was written after them.
    pub async fn check_replicas(&self, site: &Site, kept: &[i64]) -> Result<()> {
        for (partition, kept) in site.partitions(TOPIC).await?.iter().zip(kept) {
            ensure!(
                partition.replicas.len() == site.shape.replicas,
                "{partition:?}"
            );
            let values = (0..*kept).chain([NEW_VALUE]);
            site.expect_values_in(TOPIC, partition.index, &partition.replicas, values)
                .await?;
        }
        Ok(())
    }
}

impl LoadedPartition {
    async fn keep_writing(&self, site: &Site) -> Result<()> {
        let mut random = site.testbed.random();
        loop {
            let value = self.acknowledged.get();
            ensure!(site.write_to(TOPIC, self.index, value..value + 1).await? == value);
            self.acknowledged.set(value + 1);
            sleep(random.millis(0, 100)).await;
        }
    }

    async fn check_report(&self, site: &Site, report: &Recovery) -> Result<i64> {
        let kept = site
            .write_to(TOPIC, self.index, NEW_VALUE..NEW_VALUE + 1)
            .await?;
        let entry = entry(report, TOPIC, self.index).ok();
        let required = match entry.is_some_and(|entry| entry.may_have_lost) {
            true => self.surviving.get(),
            false => self.acknowledged.get(),
        };
        let allowed = required..=self.acknowledged.get() + 1;
        ensure!(
            allowed.contains(&kept),
            "partition {} has kept {kept} records instead of {allowed:?}: {entry:?}",
            self.index
        );
        if let Some(entry) = entry {
            let records = entry
                .records
                .with_context(|| format!("{entry:?} has no records"))?;
            ensure!(
                records.end_offset == kept,
                "{kept} records were kept, but the report has {entry:?}"
            );
        }
        Ok(kept)
    }
}
