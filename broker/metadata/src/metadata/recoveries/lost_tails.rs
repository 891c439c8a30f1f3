//! Where recoveries have cut the logs of topics.
//!
//! New records get the offsets of the lost ones. Kafka's consumers notice that by the leader epoch. A
//! reader in the broker that keeps a plain offset keeps its topic's [latest
//! recovery](MetadataImage::recovery_of) with it, and goes back if that has changed.

use super::Cut;
use crate::metadata::image::{MetadataImage, Topic};
use std::collections::BTreeMap;

/// Records the ends that the running recovery has found, and forgets deleted topics.
pub(super) fn record(image: &mut MetadataImage) {
    let mut ends: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
    for (topic, partition, end) in image.lost_ends() {
        ends.entry(topic.to_owned())
            .or_default()
            .insert(partition, end);
    }
    let recovery = image.recoveries.epoch();
    let mut all = std::mem::take(&mut image.recoveries.change().lost_tails);
    let id_of = |name: &str| image.topic(name).map(|topic| topic.id.as_bytes().to_vec());
    all.retain(|name, tails| id_of(name).is_some_and(|id| id == tails.topic_id));
    for (name, ends) in ends {
        let topic_id = id_of(&name).unwrap_or_default();
        let tails = all.entry(name).or_default();
        tails.topic_id = topic_id;
        tails.cuts.push(Cut { recovery, ends });
    }
    image.recoveries.change().lost_tails = all;
}

impl MetadataImage {
    /// The topic, partition and end of each log whose tail the running recovery may have lost. A mirror
    /// copies its tail again.
    pub fn lost_ends(&self) -> impl Iterator<Item = (&str, i32, i64)> {
        let parts = self.recovering().map(|recovering| recovering.part);
        parts
            .filter(|part| part.may_have_lost && self.following_mirror(&part.topic).is_none())
            .filter_map(|part| Some((&*part.topic, part.partition, part.records?.end_offset)))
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
}
