//! Expires committed offsets, and the groups that have nothing else.

use super::classic::State;
use super::offsets::Committed;
use super::{Effects, Group, GroupResponse, GroupShard, Timer, Turn, records};
use std::collections::{BTreeSet, HashMap};
use tidelog_storage::log::CLOCK_SKEW_MAX_MS;

/// The first check after a load comes at most this late, in case loads are more frequent than checks.
const FIRST_CHECK_MS: i64 = 60_000;
/// Times in the future are replaced once they have been seen for the retention divided by this
/// number. It may be this broker's clock that is wrong, and offsets would then expire early.
const DOUBT_DIVISOR: i64 = 16;

#[derive(Default)]
pub(super) struct Expiry {
    /// A time from which each empty consumer or streams group has been empty. Their records lack
    /// it, so a load takes the timestamp of the group's last record.
    emptied_ms: HashMap<String, i64>,
    /// Since when (`clock_ms`) every check has seen a time in the future.
    doubted_since_ms: Option<i64>,
}

impl Expiry {
    pub fn replay(&mut self, group: &str, timestamp_ms: i64) {
        match self.emptied_ms.get_mut(group) {
            Some(ms) => *ms = timestamp_ms,
            None => drop(self.emptied_ms.insert(group.to_owned(), timestamp_ms)),
        }
    }

    /// Notes that the group has members, or no longer exists.
    pub fn forget(&mut self, group: &str) {
        self.emptied_ms.remove(group);
    }
}

/// Whether the group is empty, and does not itself record since when.
fn is_empty_without_time(group: &Group) -> bool {
    matches!(group, Group::Consumer(_) | Group::Streams(_)) && group.is_empty()
}

impl GroupShard {
    pub(super) fn start_expiry(&mut self, turn: &Turn) {
        let emptied_ms = &mut self.expiry.emptied_ms;
        emptied_ms.retain(|id, _| self.groups.get(id).is_some_and(is_empty_without_time));
        emptied_ms.shrink_to_fit();
        let delay_ms = match self.groups.is_empty() {
            true => self.config.retention_check_ms,
            false => self.config.retention_check_ms.min(FIRST_CHECK_MS),
        };
        self.timers
            .schedule(Timer::Expiry, turn.clock_ms + delay_ms);
    }

    /// Deletes expired offsets, and groups that have neither members nor offsets left.
    pub(super) fn expire_offsets(&mut self, turn: &Turn, effects: &mut Effects<GroupResponse>) {
        let ids: BTreeSet<String> = self.groups.keys().cloned().collect();
        for id in &ids {
            if is_empty_without_time(&self.groups[id]) {
                let emptied_ms = &mut self.expiry.emptied_ms;
                emptied_ms.entry(id.clone()).or_insert(turn.now_ms);
            }
        }
        self.correct_future_times(turn, &ids, effects);
        for id in ids {
            let (expired, all) = self.expired_offsets(turn, &id);
            for (topic, partition) in expired {
                self.delete_offset(&id, &topic, partition, effects);
            }
            let is_removable = self
                .groups
                .get(&id)
                .is_some_and(|group| group.is_replaceable());
            if all && is_removable && !self.offsets.has_open_transactions(&id) {
                self.drop_group(&id, effects);
            }
        }
    }

    /// The group's expired offsets, and whether all of its offsets have expired.
    fn expired_offsets(&self, turn: &Turn, id: &str) -> (Vec<(String, i32)>, bool) {
        let retention = self.config.offsets_retention_ms;
        let mut expired = Vec::new();
        let mut all = true;
        let emptied_ms = self.expiry.emptied_ms.get(id).copied().unwrap_or(i64::MIN);
        for (topic, partition, offset) in self.offsets.of_group(id) {
            let is_expired = match self
                .groups
                .get(id)
                .and_then(|g| g.retention_start_ms(offset))
            {
                None => false,
                Some(from_ms) => match offset.expire_ms {
                    Some(expire_ms) => turn.now_ms >= expire_ms,
                    None => turn.now_ms - from_ms.max(emptied_ms) >= retention,
                },
            };
            let subscribed = self.groups.get(id).is_some_and(|g| g.is_subscribed(topic));
            if is_expired && !subscribed && !self.offsets.is_pending(id, topic, partition) {
                expired.push((topic.to_owned(), partition));
            } else {
                all = false;
            }
        }
        (expired, all)
    }

    /// Moves the times that a fast clock has written back, and stores them.
    fn correct_future_times(
        &mut self,
        turn: &Turn,
        ids: &BTreeSet<String>,
        effects: &mut Effects<GroupResponse>,
    ) {
        let is_future = |id: &&String| self.latest_ms(id) > Some(turn.now_ms + CLOCK_SKEW_MAX_MS);
        let future = Vec::from_iter(ids.iter().filter(is_future));
        let since_ms = self.expiry.doubted_since_ms.unwrap_or(turn.clock_ms);
        let doubted_ms = turn.clock_ms - since_ms;
        let is_certain = doubted_ms >= self.config.offsets_retention_ms / DOUBT_DIVISOR;
        self.expiry.doubted_since_ms = (!future.is_empty() && !is_certain).then_some(since_ms);
        for id in future.into_iter().filter(|_| is_certain) {
            // A later record would supersede the offsets of the transaction.
            if !self.offsets.has_open_transactions(id) {
                self.move_times_back(id, turn.now_ms, effects);
            }
        }
    }

    /// The latest time from which the retention of one of the group's offsets may count.
    fn latest_ms(&self, id: &str) -> Option<i64> {
        let group = self.groups.get(id)?;
        let offsets = self.offsets.of_group(id);
        let starts = offsets.filter_map(|(_, _, offset)| group.retention_start_ms(offset));
        let emptied_ms = self.expiry.emptied_ms.get(id).copied();
        starts.chain(emptied_ms).max()
    }

    fn move_times_back(&mut self, id: &str, now_ms: i64, effects: &mut Effects<GroupResponse>) {
        if let Some(emptied_ms) = self.expiry.emptied_ms.get_mut(id) {
            *emptied_ms = now_ms.min(*emptied_ms);
        }
        if let Some(Group::Classic(group)) = self.groups.get_mut(id)
            && group.stored
            && group.state == State::Empty
        {
            group.state_ms = group.state_ms.map(|ms| ms.min(now_ms));
            effects.write(records::group(id, &group.to_stored()));
        }
        // All are written, because their records also tell the next load when the group was empty.
        let moved = self.offsets.of_group(id).map(|(topic, partition, old)| {
            let error_ms = (old.commit_ms - now_ms).max(0);
            let new = Committed {
                commit_ms: old.commit_ms - error_ms,
                expire_ms: old.expire_ms.map(|ms| ms - error_ms),
                ..old.clone()
            };
            (topic.to_owned(), partition, new)
        });
        for (topic, partition, offset) in Vec::from_iter(moved) {
            effects.write(records::offset_commit(id, &topic, partition, &offset));
            self.offsets.commit(id, &topic, partition, offset);
        }
    }
}
