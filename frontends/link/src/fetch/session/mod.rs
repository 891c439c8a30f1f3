//! The incremental fetch session (KIP-227) with one leader of the source.
//!
//! A request lists only the partitions whose offsets have changed, and a response only those that have
//! changed in the source. After anything unexpected, a full fetch replaces the session.

use super::Ticket;
use super::requests::{self, FetchLimits, Fetched, Position, ResponseIndex};
use crate::error::{Error, Result};
use crate::peer::text;
use kafka_protocol::messages::fetch_request::ForgottenTopic;
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The epoch of a full fetch, which closes the session that it names and asks for a new one.
const FULL: i32 = 0;
/// An unchanged partition without a backlog gets a result at most this often.
const UNCHANGED_INTERVAL: Duration = Duration::from_millis(200);

/// A partition of a fetch.
pub struct Member {
    ticket: Ticket,
    served_turn: u64,
    position: Position,
    /// Whether the previous request had another offset, or lacked the partition.
    has_moved: bool,
    /// The start and the end that the source last reported in this session.
    range: Option<(i64, i64)>,
}

impl Member {
    pub fn new(ticket: Ticket, served_turn: u64, position: Position) -> Member {
        Member {
            ticket,
            served_turn,
            position,
            has_moved: true,
            range: None,
        }
    }
}

#[derive(Default)]
pub struct Session {
    /// 0 if the source has granted none.
    id: i32,
    epoch: i32,
    /// The highest version of the requests, and the limit of each partition.
    settings: (i16, i32),
    /// Sorted by ticket.
    members: Vec<Member>,
    /// When the unchanged partitions last got results.
    confirmed_at: Option<Instant>,
}

impl Session {
    /// Returns the request for `members`, which are sorted by ticket, and its highest version.
    pub fn begin(&mut self, members: Vec<Member>, limits: FetchLimits) -> (FetchRequest, i16) {
        let version_max = requests::version_max(members.iter().map(|it| &it.position));
        let mut removed = self.replace_members(members);
        // The source would drop a partition that one request both lists and forgets.
        let names = BTreeSet::from_iter(removed.iter().map(|it| &it.query.partition));
        let is_replaced = |it: &Member| names.contains(&it.position.query.partition);
        let settings = (version_max, limits.partition_bytes);
        if settings != self.settings || self.members.iter().any(is_replaced) {
            (self.settings, self.epoch) = (settings, FULL);
        }
        let is_full = self.epoch == FULL;
        if is_full {
            removed.clear();
            self.members.iter_mut().for_each(|it| it.range = None);
        }
        let mut listed = Vec::from_iter(self.members.iter().filter(|it| is_full || it.has_moved));
        // Every partition comes first eventually, which a batch above the limits needs.
        listed.sort_by_key(|it| it.served_turn);
        let request = requests::fetch_request(listed.iter().map(|it| &it.position), limits)
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_forgotten_topics_data(removed.iter().map(forgotten).collect());
        (request, version_max)
    }

    /// Keeps what is known about the members that stay, and returns the others.
    fn replace_members(&mut self, members: Vec<Member>) -> Vec<Position> {
        let before = std::mem::replace(&mut self.members, members);
        let (mut members, mut removed) = (self.members.iter_mut().peekable(), Vec::new());
        for old in before {
            while members.next_if(|new| new.ticket < old.ticket).is_some() {}
            match members.next_if(|new| new.ticket == old.ticket) {
                Some(new) if new.position.topic_id == old.position.topic_id => {
                    new.has_moved = new.position.offset != old.position.offset;
                    new.range = old.range;
                }
                _ => removed.push(old.position),
            }
        }
        removed
    }

    /// Returns the results of the request that was sent at `time_ms`, in the order of the turns.
    pub fn finish(
        &mut self,
        response: Result<FetchResponse>,
        time_ms: i64,
        now: Instant,
    ) -> Vec<(Ticket, Result<Fetched>)> {
        let epoch = std::mem::replace(&mut self.epoch, FULL);
        let response = match response {
            Ok(response) => response,
            Err(error) => return self.fail_all(&error),
        };
        if epoch != FULL && (response.error_code != 0 || response.session_id != self.id) {
            return Vec::new();
        }
        if let Err(error) = Error::check(response.error_code, "fetch") {
            return self.fail_all(&error);
        }
        self.id = response.session_id;
        // A throttled response also omits the partitions that have changed.
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            return Vec::new();
        }
        if self.id != 0 {
            self.epoch = epoch.checked_add(1).unwrap_or(FULL);
        }
        let is_due = self
            .confirmed_at
            .is_none_or(|at| now - at >= UNCHANGED_INTERVAL);
        if is_due {
            self.confirmed_at = Some(now);
        }
        self.results(&ResponseIndex::new(&response), time_ms, is_due)
    }

    fn fail_all(&self, error: &Error) -> Vec<(Ticket, Result<Fetched>)> {
        Vec::from_iter(
            self.members
                .iter()
                .map(|it| (it.ticket, Err(error.clone()))),
        )
    }

    fn results(
        &mut self,
        response: &ResponseIndex<'_>,
        time_ms: i64,
        includes_unchanged: bool,
    ) -> Vec<(Ticket, Result<Fetched>)> {
        let mut results = Vec::new();
        for member in &mut self.members {
            let (offset, may_skip) = (
                member.position.offset,
                !includes_unchanged && !member.has_moved,
            );
            let result = match (response.get(&member.position, time_ms), member.range) {
                (Some(result), _) => result,
                (None, Some((_, end))) if may_skip && end == offset => continue,
                (None, Some((start, end))) => Ok(Fetched::empty(start, end, time_ms)),
                (None, None) => {
                    self.epoch = FULL;
                    continue;
                }
            };
            match &result {
                Ok(fetched) if fetched.end <= offset || !fetched.records.is_empty() => {
                    member.range = Some((fetched.start, fetched.end));
                }
                // The partition has failed or got no space. Only a full fetch sets the order.
                _ => self.epoch = FULL,
            }
            results.push((member.served_turn, (member.ticket, result)));
        }
        results.sort_by_key(|(turn, _)| *turn);
        results.into_iter().map(|(_, result)| result).collect()
    }
}

fn forgotten(position: &Position) -> ForgottenTopic {
    ForgottenTopic::default()
        .with_topic(TopicName(text(&position.query.partition.topic)))
        .with_topic_id(position.topic_id)
        .with_partitions(vec![position.query.partition.partition])
}

#[cfg(test)]
mod tests;
