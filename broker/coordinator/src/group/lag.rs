//! Computes the lag of a shard's groups, as `tidelog group describe` counts it: the records after the
//! committed offset, and all records of an assigned partition without one.
//!
//! A group's offsets are read again only if they, or the logs of its topics, have changed.

use super::offsets::Offsets;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

/// How long a commit counts as recent. This is the window of the alert on lag.
const RECENT_MS: i64 = 30 * 60_000;

/// The offsets of the logs, by topic name and partition index; `None` where they are unknown.
pub type LogRanges = HashMap<String, Vec<Option<Range<i64>>>>;
/// Partition indexes by topic name.
pub type Assignment = Vec<(String, Vec<i32>)>;

#[derive(Debug, Clone)]
pub struct LagRequest {
    pub ranges: Arc<LogRanges>,
    /// The assignment of each group that has members.
    pub assignments: HashMap<String, Assignment>,
    /// The most groups of each [`Activity`] to return.
    pub count: usize,
}

/// The evidence that an application uses a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    Members,
    RecentCommits,
    Idle,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupLag {
    pub group: Arc<str>,
    pub records: i64,
    pub activity: Activity,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lags {
    /// The lag of all groups, in records.
    pub total: i64,
    /// The groups that are furthest behind.
    pub groups: Vec<GroupLag>,
}

impl Lags {
    /// Keeps the `count` largest lags of each activity, in descending order. The lag of abandoned
    /// groups only grows, so in one ranking they would displace all running applications.
    pub fn keep_largest(&mut self, count: usize) {
        self.groups.sort_unstable_by(|a, b| {
            b.records
                .cmp(&a.records)
                .then_with(|| a.group.cmp(&b.group))
        });
        let mut seen = [0_usize; 3];
        self.groups.retain(|lag| {
            seen[lag.activity as usize] += 1;
            seen[lag.activity as usize] <= count
        });
    }
}

/// The lag behind the committed offsets, as of the last request.
#[derive(Default)]
pub(super) struct LagTracker {
    ranges: Arc<LogRanges>,
    /// The lag of each group that has any.
    records: HashMap<Arc<str>, i64>,
    /// The same groups by descending lag, with the times of their last commits.
    ranking: BTreeMap<(Reverse<i64>, Arc<str>), i64>,
}

fn range_of<'a>(ranges: &'a LogRanges, topic: &str, index: i32) -> Option<&'a Range<i64>> {
    ranges
        .get(topic)?
        .get(usize::try_from(index).ok()?)?
        .as_ref()
}

impl LagTracker {
    pub fn lags(&mut self, offsets: &mut Offsets, request: &LagRequest, now_ms: i64) -> Lags {
        self.refresh(offsets, &request.ranges);
        let mut lags = Lags::default();
        for (group, assignment) in &request.assignments {
            let uncommitted = self.uncommitted(offsets, group, assignment);
            lags.total = lags.total.saturating_add(uncommitted);
            let committed = self.records.get(group.as_str()).copied().unwrap_or(0);
            let records = committed.saturating_add(uncommitted);
            if records > 0 {
                lags.groups.push(GroupLag {
                    group: Arc::from(group.as_str()),
                    records,
                    activity: Activity::Members,
                });
            }
        }
        let mut taken = [0_usize; 3];
        for ((Reverse(records), group), commit_ms) in &self.ranking {
            lags.total = lags.total.saturating_add(*records);
            let activity = match now_ms.saturating_sub(*commit_ms) < RECENT_MS {
                true => Activity::RecentCommits,
                false => Activity::Idle,
            };
            if taken[activity as usize] < request.count
                && !request.assignments.contains_key(&**group)
            {
                taken[activity as usize] += 1;
                lags.groups.push(GroupLag {
                    group: group.clone(),
                    records: *records,
                    activity,
                });
            }
        }
        lags.keep_largest(request.count);
        lags
    }

    /// Follows the changes of the offsets and the logs. Returns the number of groups that it has read.
    fn refresh(&mut self, offsets: &mut Offsets, ranges: &Arc<LogRanges>) -> usize {
        let mut changed = offsets.take_changed();
        for topic in offsets.topics() {
            if self.ranges.get(&topic) != ranges.get(&topic) {
                changed.extend(offsets.readers(&topic));
            }
        }
        self.ranges = ranges.clone();
        for group in &changed {
            if let Some(before) = self.records.remove(group) {
                self.ranking.remove(&(Reverse(before), group.clone()));
            }
            let (mut records, mut commit_ms) = (0_i64, i64::MIN);
            for (topic, index, committed) in offsets.of_group(group) {
                commit_ms = commit_ms.max(committed.commit_ms);
                if let Some(range) = range_of(ranges, topic, index)
                    && (0..range.end).contains(&committed.offset)
                {
                    records = records.saturating_add(range.end - committed.offset);
                }
            }
            if records > 0 {
                self.records.insert(group.clone(), records);
                self.ranking
                    .insert((Reverse(records), group.clone()), commit_ms);
            }
        }
        changed.len()
    }

    /// The records of the assigned partitions in which the group has no offset.
    fn uncommitted(&self, offsets: &Offsets, group: &str, assignment: &Assignment) -> i64 {
        let (mut seen, mut records) = (HashSet::new(), 0_i64);
        for (topic, indexes) in assignment {
            for &index in indexes {
                if offsets
                    .get(group, topic, index)
                    .is_none_or(|it| it.offset < 0)
                    && seen.insert((topic, index))
                    && let Some(range) = range_of(&self.ranges, topic, index)
                {
                    records = records.saturating_add((range.end - range.start).max(0));
                }
            }
        }
        records
    }
}

#[cfg(test)]
mod tests {
    use super::super::offsets::Committed;
    use super::*;

    fn at(offset: i64, commit_ms: i64) -> Committed {
        Committed {
            offset,
            leader_epoch: None,
            metadata: "".into(),
            commit_ms,
            expire_ms: None,
            order: 0,
        }
    }

    /// A request for the topic `t`, whose partitions the group `live` has been assigned.
    fn request(ranges: &[Option<Range<i64>>]) -> LagRequest {
        let assignment = vec![("t".to_owned(), vec![0, 1, 2, 3])];
        LagRequest {
            ranges: Arc::new(HashMap::from([("t".to_owned(), ranges.to_vec())])),
            assignments: HashMap::from([("live".to_owned(), assignment)]),
            count: 10,
        }
    }

    #[test]
    fn a_partition_without_a_commit_counts_from_its_start() {
        let mut offsets = Offsets::default();
        for (index, offset) in [(0, 5), (1, 100), (2, 0)] {
            offsets.commit("live", "t", index, at(offset, 0));
        }
        // The local replica of 1 is behind the consumer, and the range of 2 is unknown.
        let request = request(&[Some(0..12), Some(0..99), None, Some(20..50)]);
        let lags = LagTracker::default().lags(&mut offsets, &request, 0);
        assert_eq!(
            (lags.total, lags.groups.len(), lags.groups[0].records),
            (37, 1, 37)
        );
    }

    #[test]
    fn abandoned_groups_do_not_displace_groups_in_use() {
        let (mut offsets, mut tracker) = (Offsets::default(), LagTracker::default());
        for number in 0..20 {
            offsets.commit(&format!("abandoned-{number}"), "t", 0, at(0, 0));
        }
        offsets.commit("live", "t", 0, at(50, 0));
        offsets.commit("manual", "t", 0, at(60, 1));
        for (now_ms, expected) in [(1, vec!["live"]), (RECENT_MS, vec!["live", "manual"])] {
            let lags = tracker.lags(&mut offsets, &request(&[Some(0..100)]), now_ms);
            let last: Vec<&str> = lags.groups[10..].iter().map(|lag| &*lag.group).collect();
            assert_eq!((lags.total, last), (2090, expected));
        }
    }

    #[test]
    fn only_groups_whose_offsets_or_logs_have_changed_are_read() {
        let (mut offsets, mut tracker) = (Offsets::default(), LagTracker::default());
        for (group, topic) in [("live", "t"), ("second", "t"), ("other", "u")] {
            offsets.commit(group, topic, 0, at(0, 0));
        }
        let mut sample = |offsets: &mut Offsets, end: i64| {
            let request = request(&[Some(0..end)]);
            let read = tracker.refresh(offsets, &request.ranges);
            (read, tracker.lags(offsets, &request, 0).total)
        };
        assert_eq!(sample(&mut offsets, 10), (3, 20));
        assert_eq!(sample(&mut offsets, 10), (0, 20));
        assert_eq!(sample(&mut offsets, 20), (2, 40));
        offsets.commit_pending(7, "live", "t", 0, at(15, 0));
        offsets.end_transaction(7, true);
        assert_eq!(sample(&mut offsets, 20), (1, 25));
        offsets.remove("second", "t", 0);
        assert_eq!(sample(&mut offsets, 20), (1, 5));
    }
}
