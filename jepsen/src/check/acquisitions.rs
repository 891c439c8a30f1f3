//! Checks that at most one member holds each share group record at a time, and none once it is
//! acknowledged.
//!
//! Brokers decide when a lock starts, and clients learn of it later. So a member is considered to
//! hold a record from the fetch response until the earliest possible lock expiry, which is the lock
//! duration after the request was sent. This applies only if the member's session is known to have
//! survived, because a broker releases the records of broken connections.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::Anomaly;
use crate::history::{AckType, AcquiredRecord, Event, History, Key, Kind, Op, ProcessId};

/// Tolerance, because both sides record times in whole milliseconds.
pub(super) const ROUNDING_MS: u64 = 3;

/// An index in the history, and its time.
#[derive(Clone, Copy)]
struct Moment {
    at: usize,
    at_ms: u64,
}

/// One acquisition of a record by a member.
struct Acquisition {
    process: ProcessId,
    session: u64,
    deliveries: i64,
    responded: usize,
    /// The earliest possible expiry of its lock.
    until_ms: u64,
    /// The member has sent an acknowledgement.
    is_acknowledged: bool,
    /// The broker has confirmed that acknowledgement.
    is_confirmed: bool,
}

#[derive(Default)]
struct Record {
    acquisitions: Vec<Acquisition>,
    /// The history index at which an accept or reject was confirmed.
    done: Option<usize>,
}

/// A fetch response with records.
struct FetchResponse<'a> {
    process: ProcessId,
    group: &'a str,
    session: u64,
    requested: Moment,
    responded: Moment,
    lock_ms: u64,
}

#[derive(Default)]
struct Queues<'a> {
    records: HashMap<(&'a str, &'a Key, i64), Record>,
    /// The current session of each process. Starting a new one abandons the old one.
    sessions: HashMap<ProcessId, u64>,
    /// The last request of each session that got a response.
    last_alive: HashMap<u64, usize>,
    /// Sessions that their members have tried to close.
    closed: HashSet<u64>,
    /// Possible double holders. Each is an anomaly if the first holder's session survived past the
    /// given index.
    suspected: Vec<(u64, usize, Anomaly)>,
    found: Vec<Anomaly>,
}

/// Finds records that two members held at once, that were delivered after a confirmed
/// acknowledgement, or whose delivery count did not increase.
#[must_use]
pub fn acquisitions(history: &History) -> Vec<Anomaly> {
    let mut queues = Queues::default();
    // A member sends its acknowledgements together with its next fetch.
    let mut requested: HashMap<(ProcessId, bool), Moment> = HashMap::new();
    for (at, event) in history.events.iter().enumerate() {
        let (session, at_ms, is_take) = match event.op {
            Op::Take { session, at_ms, .. } => (session, at_ms, true),
            Op::Settle { session, at_ms, .. } => (session, at_ms, false),
            Op::CloseSession { session } => {
                queues.closed.insert(session);
                continue;
            }
            _ => continue,
        };
        let now = Moment { at, at_ms };
        let request = requested.entry((event.process, is_take)).or_insert(now);
        match event.kind {
            Kind::Invoke => {
                *request = now;
                queues.sessions.insert(event.process, session);
            }
            Kind::Ok => {
                queues.last_alive.insert(session, request.at);
            }
            Kind::Fail | Kind::Info => {}
        }
        queues.observe(event, *request, now);
    }
    let last_alive = queues.last_alive;
    let confirmed = queues.suspected.into_iter().filter(|(session, since, _)| {
        let last = last_alive.get(session);
        last.is_some_and(|last| last > since)
    });
    let mut found = queues.found;
    found.extend(confirmed.map(|(_, _, anomaly)| anomaly));
    found
}

impl<'a> Queues<'a> {
    fn observe(&mut self, event: &'a Event, requested: Moment, now: Moment) {
        match &event.op {
            Op::Take {
                group,
                session,
                lock_ms,
                records,
                ..
            } if event.kind == Kind::Ok => {
                let response = FetchResponse {
                    process: event.process,
                    group,
                    session: *session,
                    requested,
                    responded: now,
                    lock_ms: *lock_ms,
                };
                for (key, taken) in each(records) {
                    self.record_acquisition(&response, key, taken);
                }
            }
            Op::Settle {
                group,
                session,
                lock_ms,
                records,
                ..
            } => {
                for (key, (offset, what)) in each(records) {
                    let record = self.records.entry((group, key, *offset)).or_default();
                    let mut held = record.acquisitions.iter_mut().rev();
                    let held = held.find(|held| held.session == *session);
                    match (what, event.kind, held) {
                        (AckType::Renew, Kind::Ok, Some(held)) => {
                            held.until_ms = held.until_ms.max(requested.at_ms + lock_ms);
                        }
                        (AckType::Renew, ..) => {}
                        (_, Kind::Invoke, Some(held)) => held.is_acknowledged = true,
                        (AckType::Release, Kind::Ok, Some(held)) => held.is_confirmed = true,
                        (AckType::Accept | AckType::Reject, Kind::Ok, _) => {
                            record.done.get_or_insert(now.at);
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }

    fn record_acquisition(
        &mut self,
        response: &FetchResponse<'a>,
        key: &'a Key,
        taken: &AcquiredRecord,
    ) {
        let id = (response.group, key, taken.offset);
        let record = self.records.entry(id).or_default();
        let (group, key, offset) = (response.group.to_owned(), key.clone(), taken.offset);
        let before = record.acquisitions.iter();
        let before = before.filter(|before| before.responded < response.requested.at);
        for first in before.clone() {
            let has_left = self.sessions.get(&first.process) != Some(&first.session);
            let is_expired = response.responded.at_ms + ROUNDING_MS >= first.until_ms;
            if first.is_acknowledged || has_left || is_expired || first.session == response.session
            {
                continue;
            }
            let anomaly = Anomaly::TwoHolders {
                group: group.clone(),
                key: key.clone(),
                offset,
                processes: [first.process, response.process],
            };
            let since = response.responded.at;
            self.suspected.push((first.session, since, anomaly));
        }
        let counted = before.map(|before| {
            let is_returned = !before.is_confirmed && self.closed.contains(&before.session);
            before.deliveries - i64::from(is_returned)
        });
        let most = counted.max();
        if let Some(from) = most.filter(|most| *most >= taken.deliveries) {
            self.found.push(Anomaly::DeliveriesWentBack {
                group: group.clone(),
                key: key.clone(),
                offset,
                from,
                to: taken.deliveries,
            });
        }
        if record.done.is_some_and(|done| done < response.requested.at) {
            self.found.push(Anomaly::HandedOutAgain {
                group,
                key,
                offset,
                process: response.process,
            });
        }
        record.acquisitions.push(Acquisition {
            process: response.process,
            session: response.session,
            deliveries: taken.deliveries,
            responded: response.responded.at,
            until_ms: response.requested.at_ms + response.lock_ms,
            is_acknowledged: false,
            is_confirmed: false,
        });
    }
}

fn each<T>(records: &BTreeMap<Key, Vec<T>>) -> impl Iterator<Item = (&Key, &T)> {
    let lists = records.iter();
    lists.flat_map(|(key, list)| list.iter().map(move |record| (key, record)))
}

#[cfg(test)]
mod tests {
    use super::super::queue_scenario::Scenario;
    use super::*;

    fn names(story: &Scenario) -> Vec<String> {
        let found = acquisitions(&story.history);
        found.iter().map(Anomaly::name).collect()
    }

    #[test]
    fn a_record_has_one_holder_until_its_lock_expires() {
        for (second_ms, expected) in [(4_000, &["two-holders"][..]), (5_200, &[])] {
            let mut story = Scenario::default();
            story.fetch(1, 100, 150, &[(7, 1)]);
            story.fetch(2, second_ms, second_ms + 50, &[(7, 2)]);
            // The first member's session survived.
            story.fetch(1, 6_000, 6_010, &[]);
            assert_eq!(names(&story), expected, "at {second_ms}");
        }
    }

    #[test]
    fn a_released_record_may_be_redelivered() {
        let both = |between: &dyn Fn(&mut Scenario), after: &dyn Fn(&mut Scenario)| {
            let mut story = Scenario::default();
            story.fetch(1, 100, 150, &[(7, 1)]);
            between(&mut story);
            story.fetch(2, 1_000, 1_050, &[(7, 2)]);
            after(&mut story);
            names(&story)
        };
        let lives = |story: &mut Scenario| story.fetch(1, 2_000, 2_010, &[]);
        let nothing = |_: &mut Scenario| {};
        assert_eq!(both(&nothing, &lives), ["two-holders"]);
        // It is unknown whether the broker still saw the connection.
        assert_eq!(both(&nothing, &nothing), Vec::<String>::new());
        // The record was released at an unknown time.
        let releases =
            |story: &mut Scenario| story.acknowledge(1, Kind::Info, 7, AckType::Release, 500, 600);
        assert_eq!(both(&releases, &lives), Vec::<String>::new());
        let reconnects = |story: &mut Scenario| {
            story.reconnect(1);
            story.fetch(1, 500, 510, &[]);
        };
        assert_eq!(both(&reconnects, &lives), Vec::<String>::new());
    }

    #[test]
    fn a_renewed_lock_lasts_longer() {
        for (kind, expected) in [(Kind::Ok, &["two-holders"][..]), (Kind::Fail, &[])] {
            let mut story = Scenario::default();
            story.fetch(1, 100, 150, &[(7, 1)]);
            story.acknowledge(1, kind, 7, AckType::Renew, 4_000, 4_010);
            story.fetch(2, 6_000, 6_050, &[(7, 2)]);
            story.fetch(1, 7_000, 7_010, &[]);
            assert_eq!(names(&story), expected, "{kind:?}");
        }
    }

    #[test]
    fn a_confirmed_acknowledgement_prevents_redelivery() {
        for (what, kind, expected) in [
            (AckType::Accept, Kind::Ok, &["handed-out-again"][..]),
            (AckType::Reject, Kind::Ok, &["handed-out-again"]),
            (AckType::Accept, Kind::Info, &[]),
            (AckType::Accept, Kind::Fail, &[]),
            (AckType::Release, Kind::Ok, &[]),
        ] {
            let mut story = Scenario::default();
            story.fetch(1, 100, 150, &[(7, 1)]);
            story.acknowledge(1, kind, 7, what, 200, 250);
            story.fetch(2, 300, 350, &[(7, 2)]);
            assert_eq!(names(&story), expected, "{what:?} {kind:?}");
        }
    }

    #[test]
    fn a_delivery_may_overlap_an_acknowledgement() {
        let mut story = Scenario::default();
        story.fetch(1, 100, 150, &[(7, 1)]);
        // The second member fetched before the acknowledgement was confirmed, and got a late
        // response.
        story.fetch_request(2, 200);
        story.acknowledge(1, Kind::Ok, 7, AckType::Accept, 210, 250);
        story.fetch_response(2, 300, &[(7, 2)]);
        assert_eq!(names(&story), Vec::<String>::new());
    }

    #[test]
    fn closing_a_session_refunds_at_most_one_delivery() {
        for (second, expected) in [(2, &[][..]), (1, &["deliveries-went-back"])] {
            let mut story = Scenario::default();
            story.fetch(1, 100, 150, &[(7, 2)]);
            story.close(1);
            story.fetch(2, 300, 350, &[(7, second)]);
            assert_eq!(names(&story), expected, "{second}");
        }
    }

    #[test]
    fn delivery_counts_increase() {
        for (second, expected) in [(3, &[][..]), (2, &["deliveries-went-back"])] {
            let mut story = Scenario::default();
            story.fetch(1, 100, 150, &[(7, 2)]);
            story.acknowledge(1, Kind::Ok, 7, AckType::Release, 200, 250);
            story.fetch(2, 300, 350, &[(7, second)]);
            assert_eq!(names(&story), expected, "{second}");
        }
    }
}
