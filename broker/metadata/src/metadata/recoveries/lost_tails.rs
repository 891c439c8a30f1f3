//! Where recoveries have cut the logs of topics.
//!
//! New records get the offsets of the lost ones. Kafka's consumers notice that by the leader epoch. A
//! reader in the broker that keeps a plain offset keeps its topic's [latest
//! recovery](MetadataImage::recovery_of) with it, and goes back if that has changed.

use super::{Beginning, Cut};
use crate::metadata::image::{MetadataImage, Topic};
use crate::metadata::version::FIRST_WITH_CUT_TERMS;
use std::collections::BTreeMap;
use tidelog_proto_recovery::{PartitionRecovery, SurvivingRecords};

/// Records the ends that the running recovery has found, and forgets deleted topics.
pub(super) fn record(image: &mut MetadataImage) {
    let recovery = image.recoveries.epoch();
    let mut cuts: BTreeMap<String, Cut> = BTreeMap::new();
    for (part, records) in image.cut_logs() {
        let cut = cuts.entry(part.topic.clone()).or_default();
        cut.recovery = recovery;
        cut.ends.insert(part.partition, records.end_offset);
        if image.metadata_version() >= FIRST_WITH_CUT_TERMS {
            let (term, start_offset) = (part.term, records.start_offset);
            cut.beginnings
                .insert(part.partition, Beginning { term, start_offset });
        }
    }
    let mut all = std::mem::take(&mut image.recoveries.change().lost_tails);
    let id_of = |name: &str| image.topic(name).map(|topic| topic.id.as_bytes().to_vec());
    all.retain(|name, tails| id_of(name).is_some_and(|id| id == tails.topic_id));
    for (name, cut) in cuts {
        let topic_id = id_of(&name).unwrap_or_default();
        let tails = all.entry(name).or_default();
        tails.topic_id = topic_id;
        tails.cuts.push(cut);
    }
    image.recoveries.change().lost_tails = all;
}

impl MetadataImage {
    /// The logs whose tails the running recovery may have lost. A mirror copies its tail again.
    pub fn cut_logs(&self) -> impl Iterator<Item = (&PartitionRecovery, SurvivingRecords)> {
        let parts = self.recovering().map(|recovering| recovering.part);
        parts
            .filter(|part| part.may_have_lost && self.following_mirror(&part.topic).is_none())
            .filter_map(|part| Some((part, part.records?)))
    }

    fn cuts(&self, topic: &Topic) -> &[Cut] {
        let tails = || self.recoveries.0.as_ref()?.lost_tails.get(&topic.name);
        let tails = tails().filter(|tails| tails.topic_id == topic.id.as_bytes());
        tails.map_or(&[], |tails| &tails.cuts)
    }

    /// Identifies the latest recovery that may have lost records of the topic, and rises with each. It
    /// is 0 if there was none.
    pub fn recovery_of(&self, topic: &Topic) -> u64 {
        self.cuts(topic).last().map_or(0, |cut| cut.recovery)
    }

    /// How many recoveries may have lost records of the topic.
    pub fn loss_count(&self, topic: &Topic) -> usize {
        self.cuts(topic).len()
    }

    /// Where a reader continues that had reached `offset` while the topic's latest recovery was `since`.
    pub fn surviving_offset(&self, topic: &Topic, partition: i32, since: u64, offset: i64) -> i64 {
        let later = self.cuts(topic).iter().filter(|cut| cut.recovery > since);
        let ends = later.filter_map(|cut| cut.ends.get(&partition).copied());
        ends.fold(offset, i64::min)
    }

    /// Where a group continues that has committed `offset` with a leader `epoch`. A consumer that has
    /// run through a recovery can commit a position of the lost history afterwards.
    pub fn surviving_commit(&self, topic: &Topic, partition: i32, epoch: i32, offset: i64) -> i64 {
        // Some clients send 0 for an unknown epoch, and a mirror has the epochs of its source.
        if epoch <= 0 || self.mirrors.contains_key(&topic.name) {
            return offset;
        }
        let bounds = self.cuts(topic).iter().filter_map(|cut| {
            let beginning = cut.beginnings.get(&partition)?;
            let is_later = beginning.term > u64::from(epoch.unsigned_abs());
            is_later.then_some((beginning.start_offset, *cut.ends.get(&partition)?))
        });
        bounds.fold(offset, |offset, (start, end)| offset.max(start).min(end))
    }
}
