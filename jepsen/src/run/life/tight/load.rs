//! Writes to every partition in rounds, and finds the acknowledged records on every replica.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use tidelog_client::{Admin, NewTopic, PartitionInfo};
use tokio::time::timeout;

use super::site::Site;
use crate::check::life::repairs::REPLICAS;
use crate::history::Value;
use crate::run::life::probe::{self, Write};
use crate::run::writers::next_value;
use crate::run::{APPENDED, key_of, replicas};

const TIMEOUT: Duration = Duration::from_secs(10);
/// The size of a batch without its padding.
const BATCH_BYTES: u64 = 100;
/// The directory and the small files of a replica.
const EMPTY_REPLICA_BYTES: u64 = 32 << 10;

/// The records that have been written.
pub struct Load {
    /// The value at each acknowledged offset, by partition.
    acknowledged: Vec<BTreeMap<i64, Value>>,
    /// The size of a replica if every write has succeeded.
    pub replica_bytes: u64,
}

/// Connects to the cluster, and lists the partitions.
pub async fn describe(site: &Site) -> Result<(Admin, Vec<PartitionInfo>)> {
    let admin = timeout(TIMEOUT, site.admin()).await??;
    let topic = timeout(TIMEOUT, admin.describe_topic(APPENDED)).await??;
    Ok((admin, topic.partitions.to_vec()))
}

impl Load {
    pub fn new(partitions: i32) -> Self {
        Self {
            acknowledged: vec![BTreeMap::new(); partitions as usize],
            replica_bytes: EMPTY_REPLICA_BYTES,
        }
    }

    pub fn acknowledged_count(&self) -> usize {
        self.acknowledged.iter().map(BTreeMap::len).sum()
    }

    pub async fn create_topic(&self, site: &Site) -> Result<()> {
        let topic = NewTopic {
            name: APPENDED.to_owned(),
            partitions: Some(self.acknowledged.len() as i32),
            replication_factor: Some(REPLICAS as i16),
            ..NewTopic::default()
        };
        let admin = site.admin().await?;
        if admin
            .list_topics()
            .await?
            .iter()
            .all(|other| other.name != APPENDED)
        {
            admin.create_topic(&topic, false).await?;
        }
        Ok(())
    }

    /// Writes one record to each partition, without retries. Returns the partitions that failed.
    pub async fn write(&mut self, site: &Site, padding_bytes: u64) -> BTreeSet<String> {
        let indexes = 0..self.acknowledged.len() as i32;
        let mut failed = BTreeSet::from_iter(indexes.map(|index| key_of(APPENDED, index)));
        let Ok((admin, partitions)) = describe(site).await else {
            return failed;
        };
        self.replica_bytes += BATCH_BYTES + padding_bytes;
        let mut leaders: BTreeMap<i32, Vec<Write>> = BTreeMap::new();
        for partition in partitions {
            if let Some(leader) = partition.leader {
                leaders.entry(leader).or_default().push(Write {
                    topic: APPENDED.to_owned(),
                    partition: partition.index,
                    value: next_value(),
                    padding_bytes: padding_bytes as usize,
                });
            }
        }
        let sends = leaders
            .iter()
            .map(|(leader, writes)| probe::send(&admin, *leader, writes, TIMEOUT));
        for (writes, offsets) in leaders.values().zip(join_all(sends).await) {
            let offsets = offsets.unwrap_or_default();
            for write in writes {
                let key = key_of(APPENDED, write.partition);
                if let Some(offset) = offsets.get(&key) {
                    // If an offset is acknowledged twice, the first record is the one that was lost.
                    let values = &mut self.acknowledged[write.partition as usize];
                    values.entry(*offset).or_insert(write.value);
                    failed.remove(&key);
                }
            }
        }
        failed
    }

    /// Checks that each replica has every acknowledged record at its offset.
    pub async fn verify(&self, site: &Site) -> Result<()> {
        let (_, partitions) = describe(site).await?;
        for (partition, values) in partitions.iter().zip(&self.acknowledged) {
            let name = key_of(APPENDED, partition.index);
            let (last, _) = values
                .last_key_value()
                .with_context(|| format!("{name} was never written"))?;
            for &id in &partition.replicas {
                let address = &site.broker(id).address;
                let stored =
                    replicas::read(address, APPENDED, partition.index, 0..*last + 1).await?;
                let records = stored.records()?;
                for (offset, value) in values {
                    let found = records.get(offset).and_then(|record| record.1.as_ref());
                    let prefix = format!("{value} ");
                    ensure!(
                        found.is_some_and(|bytes| bytes.starts_with(prefix.as_bytes())),
                        "{name} on broker {id} lacks the acknowledged record at offset {offset}"
                    );
                }
            }
        }
        Ok(())
    }
}
