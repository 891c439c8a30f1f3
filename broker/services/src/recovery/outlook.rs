//! Says what an order would do, as far as one data directory shows. It calls a loss impossible only if
//! the directory's own replica proves that, because the other survivors may not be intact.

use super::participant::surviving_records;
use super::set_aside;
use anyhow::Result;
use std::path::{Path, PathBuf};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::recoveries::begin::begin;
use tidelog_broker_metadata::metadata::recoveries::commands::BeginRecovery;
use tidelog_broker_metadata::metadata::recoveries::partitions::Recovering;
use tidelog_proto_recovery::{
    MetadataOutcome, PartitionOutcome, PartitionRecovery, Recovery, RecoveryResponse,
};
use tidelog_replication::forced::{Choice, RecoveryOrder, StoredReplicas};
use tidelog_replication::{BrokerId, GroupId, METADATA_GROUP};
use tidelog_storage::log::former;

/// An order, and the data directory of broker `me`.
pub struct Outlook<'a> {
    pub me: BrokerId,
    pub data_dir: &'a Path,
    pub stored: &'a StoredReplicas,
    pub order: &'a RecoveryOrder,
}

/// The directory of a partition's replica.
pub fn replica_dir(data_dir: &Path, topic: &str, partition: usize) -> PathBuf {
    let name = MetadataImage::partition_dir_name(topic, partition);
    let usual = data_dir.join("partitions").join(name);
    // The caller's own read then fails too.
    tidelog_replication::replica_dir::locate(&usual).unwrap_or(usual)
}

impl Outlook<'_> {
    /// `image` is the directory's metadata.
    pub fn describe(&self, mut image: MetadataImage) -> Result<RecoveryResponse> {
        let (me, order) = (self.me, self.order);
        let command = BeginRecovery {
            lost: order.lost.clone(),
            ordered_number: u64::MAX,
            metadata: self.metadata()?.into(),
            is_restored: order.is_restored,
            ..BeginRecovery::default()
        };
        let earlier_lost = image.replacements.absent();
        begin(&mut image, &command);
        let mut partitions = Vec::new();
        for recovering in image.recovering() {
            partitions.extend(self.partition(&image, recovering, &earlier_lost)?);
        }
        let mut survivors = self.stored.members()?;
        survivors.extend(order.awaited.iter().copied().map(BrokerId).chain([me]));
        survivors.retain(|broker| !order.lost.contains(&broker.0));
        let others = survivors.iter().filter(|broker| **broker != me);
        let others = Vec::from_iter(others.map(BrokerId::to_string));
        Ok(RecoveryResponse {
            recovery: Recovery {
                partitions,
                ..image.recoveries.latest().cloned().unwrap_or_default()
            },
            is_plan: true,
            survivors: survivors.iter().map(|broker| broker.0).collect(),
            waiting_for: match &others[..] {
                [] => String::new(),
                [other] => format!("the same command and a restart on broker {other}"),
                _ => format!(
                    "the same command and a restart on the brokers {}",
                    others.join(", ")
                ),
            },
            ..RecoveryResponse::default()
        })
    }

    /// Whether the directory may lack what its broker has acknowledged.
    fn is_set_back(&self) -> bool {
        self.order.is_restored || self.order.was_replaced || self.stored.facts.is_rebuilding
    }

    /// Whether the local replica has every entry that its group has committed.
    fn is_complete(&self, group: GroupId) -> Result<bool> {
        let reports = [(self.me, self.stored.report(group)?)].into();
        Ok(!self.is_set_back() && Choice::of(&reports).is_lossless)
    }

    /// A majority counts on the other survivors, which the printed plan says.
    fn metadata(&self) -> Result<MetadataOutcome> {
        let members = self.stored.report(METADATA_GROUP)?.membership;
        let voter_sets = members.and_then(|m| m.membership).map(|m| m.configs);
        let has_majority = voter_sets
            .filter(|sets| !sets.is_empty())
            .is_some_and(|sets| {
                sets.iter().all(|set| {
                    let voters = set.voters.iter();
                    let surviving = voters.filter(|id| !self.order.lost.contains(&(**id as i32)));
                    surviving.count() * 2 > set.voters.len()
                })
            });
        Ok(if has_majority && !self.is_set_back() {
            MetadataOutcome::Intact
        } else if self.is_complete(METADATA_GROUP)? {
            MetadataOutcome::Complete
        } else {
            MetadataOutcome::SetBack
        })
    }

    /// `None` if the partition keeps a majority.
    fn partition(
        &self,
        image: &MetadataImage,
        Recovering { part, meta, .. }: Recovering<'_>,
        earlier_lost: &[BrokerId],
    ) -> Result<Option<PartitionRecovery>> {
        let has_majority = |set: &[BrokerId]| {
            let voters = set.iter().filter(|broker| !earlier_lost.contains(broker));
            image.present(set).len() * 2 > voters.count().max(1)
        };
        if meta.voter_sets().into_iter().all(has_majority) && !self.is_set_back() {
            return Ok(None);
        }
        let mut part = part.clone();
        let survivors = image.present(&meta.replicas);
        part.set_outcome(match survivors.is_empty() {
            true => PartitionOutcome::Restarted,
            false => PartitionOutcome::Forced,
        });
        part.may_have_lost |= survivors.is_empty() || !self.is_complete(meta.group)?;
        part.chosen = survivors
            .first()
            .filter(|_| survivors.len() == 1)
            .map(|broker| broker.0);
        let dir = replica_dir(self.data_dir, &part.topic, part.partition as usize);
        let summary = self.stored.summary(meta.group, &dir)?;
        part.records = summary.map(|log| surviving_records(&log));
        let log = self.stored.checkpointed_log(meta.group, &dir)?;
        let unused = former::extent(&dir, log.map(|log| log.end_offset))?;
        part.set_aside =
            Vec::from_iter(unused.map(|offsets| set_aside::describe(self.me, offsets)));
        Ok(Some(part))
    }
}
