//! Where recoveries have cut the logs of topics.
//!
//! New records get the offsets of the lost ones. Kafka's consumers notice that by the leader epoch. A
//! reader in the broker that keeps a plain offset keeps its topic's [latest
//! recovery](MetadataImage::recovery_of) with it, and goes back if that has changed. A standby copies
//! such offsets, and therefore also the cuts of its source.

use super::{Beginning, Cut, TopicTails};
use crate::metadata::history::Rule;
use crate::metadata::image::{MetadataImage, Topic};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_proto_recovery::{PartitionRecovery, SurvivingRecords};

/// Records the ends that the running recovery has found, and forgets deleted topics.
pub(super) fn record(image: &mut MetadataImage) {
    let recovery = image.recoveries.epoch();
    let mut cuts: BTreeMap<String, Cut> = BTreeMap::new();
    for (part, records) in image.cut_logs() {
        let cut = cuts.entry(part.topic.clone()).or_default();
        cut.recovery = recovery;
        cut.ends.insert(part.partition, records.end_offset);
        if image.follows(Rule::CutTerms) {
            let (term, start_offset) = (part.term, records.start_offset);
            cut.beginnings
                .insert(part.partition, Beginning { term, start_offset });
        }
    }
    let mut all = std::mem::take(&mut image.recoveries.change().lost_tails);
    let copied = Arc::unwrap_or_clone(image.standby.lost_tails.clone());
    for (name, tails) in copied
        .into_iter()
        .filter(|(name, _)| cuts.contains_key(name))
    {
        if image
            .topic(&name)
            .is_some_and(|topic| image.has_copied_cuts(topic))
        {
            Arc::make_mut(&mut image.standby.lost_tails).remove(&name);
            all.insert(name, tails);
        }
    }
    let id_of = |name: &str| image.topic(name).map(|topic| topic.id.as_bytes().to_vec());
    all.retain(|name, tails| id_of(name).is_some_and(|id| id == tails.topic_id));
    for (name, mut cut) in cuts {
        let topic_id = id_of(&name).unwrap_or_default();
        let tails = all.entry(name).or_default();
        tails.topic_id = topic_id;
        // The cuts of a former source have the numbers of that cluster.
        if let Some(last) = tails.cuts.last().filter(|_| image.follows(Rule::CutTerms)) {
            cut.recovery = recovery.max(last.recovery.saturating_add(1));
        }
        tails.cuts.push(cut);
    }
    image.recoveries.change().lost_tails = all;
}

/// Stores or removes the cuts of a mirror's source, and forgets those of deleted topics.
pub fn copy(
    image: &mut MetadataImage,
    name: &str,
    tails: Option<TopicTails>,
) -> Result<(), String> {
    let exists =
        |name: &str, tails: &TopicTails| image.topic(name).is_some_and(|topic| tails.is_of(topic));
    if tails.as_ref().is_some_and(|tails| !exists(name, tails)) {
        return Err("the topic is not mirrored".to_owned());
    }
    let mut all = (*image.standby.lost_tails).clone();
    all.retain(|other, tails| other != name && exists(other, tails));
    all.extend(tails.map(|tails| (name.to_owned(), tails)));
    image.standby.lost_tails = Arc::new(all);
    Ok(())
}

impl TopicTails {
    fn is_of(&self, topic: &Topic) -> bool {
        self.topic_id == topic.id.as_bytes()
    }
}

impl MetadataImage {
    /// The logs whose tails the running recovery may have lost. A mirror copies its tail again.
    pub fn cut_logs(&self) -> impl Iterator<Item = (&PartitionRecovery, SurvivingRecords)> {
        let parts = self.recovering().map(|recovering| recovering.part);
        parts
            .filter(|part| part.may_have_lost && self.following_mirror(&part.topic).is_none())
            .filter_map(|part| Some((part, part.records?)))
    }

    /// Whether the topic's cuts are those that a link has copied.
    pub fn has_copied_cuts(&self, topic: &Topic) -> bool {
        self.standby
            .lost_tails
            .get(&topic.name)
            .is_some_and(|tails| tails.is_of(topic))
    }

    pub(crate) fn lost_tails(&self, topic: &Topic) -> Option<&TopicTails> {
        let all = match self.has_copied_cuts(topic) {
            true => &*self.standby.lost_tails,
            false => &self.recoveries.0.as_ref()?.lost_tails,
        };
        all.get(&topic.name).filter(|tails| tails.is_of(topic))
    }

    fn cuts(&self, topic: &Topic) -> &[Cut] {
        self.lost_tails(topic).map_or(&[], |tails| &tails.cuts)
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
