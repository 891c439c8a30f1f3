//! Checks that at most one member holds each share group record at a time, and none once it is
//! acknowledged.
//!
//! Brokers decide when a lock starts, and clients learn of it later. So a member is considered to
//! hold a record from the fetch response until the earliest possible lock expiry, which is the lock
//! duration after the request was sent. This applies only if the member's session is known to have
//! survived, because a broker releases the records of broken connections.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::Anomaly;
use crate::history::{Event, History, Key, Kind, Op, ProcessId, Settled, Taken};

/// Tolerance, because both sides record times in whole milliseconds.
const ROUNDING_MS: u64 = 3;

/// An index in the history, and its time.
#[derive(Clone, Copy)]
struct Moment {
    at: usize,
    at_ms: u64,
}

/// One acquisition of a record by a member.
struct HandOut {
    process: ProcessId,
    session: u64,
    deliveries: i64,
    answered: usize,
    /// The earliest possible expiry of its lock.
    until_ms: u64,
    /// The member has sent an acknowledgement.
    is_settled: bool,
    /// The broker has confirmed that acknowledgement.
    is_confirmed: bool,
}

#[derive(Default)]
struct Record {
    hand_outs: Vec<HandOut>,
    /// The history index at which an accept or reject was confirmed.
    done: Option<usize>,
}

/// A fetch response with records.
struct Answer<'a> {
    process: ProcessId,
    group: &'a str,
    session: u64,
    asked: Moment,
    answered: Moment,
    lock_ms: u64,
}

#[derive(Default)]
struct Queues<'a> {
    records: HashMap<(&'a str, &'a Key, i64), Record>,
    /// The current session of each process. Starting a new one abandons the old one.
    sessions: HashMap<ProcessId, u64>,
    /// The last request of each session that got a response.
    lived: HashMap<u64, usize>,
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
pub fn hand_outs(history: &History) -> Vec<Anomaly> {
    let mut queues = Queues::default();
    // A member sends its acknowledgements together with its next fetch.
    let mut asked: HashMap<(ProcessId, bool), Moment> = HashMap::new();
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
        let question = asked.entry((event.process, is_take)).or_insert(now);
        match event.kind {
            Kind::Invoke => {
                *question = now;
                queues.sessions.insert(event.process, session);
            }
            Kind::Ok => {
                queues.lived.insert(session, question.at);
            }
            Kind::Fail | Kind::Info => {}
        }
        queues.observe(event, *question, now);
    }
    let lived = queues.lived;
    let sure = queues.suspected.into_iter().filter(|(session, since, _)| {
        let last = lived.get(session);
        last.is_some_and(|last| last > since)
    });
    let mut found = queues.found;
    found.extend(sure.map(|(_, _, anomaly)| anomaly));
    found
}

impl<'a> Queues<'a> {
    fn observe(&mut self, event: &'a Event, asked: Moment, now: Moment) {
        match &event.op {
            Op::Take {
                group,
                session,
                lock_ms,
                records,
                ..
            } if event.kind == Kind::Ok => {
                let answer = Answer {
                    process: event.process,
                    group,
                    session: *session,
                    asked,
                    answered: now,
                    lock_ms: *lock_ms,
                };
                for (key, taken) in each(records) {
                    self.hand_out(&answer, key, taken);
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
                    let mut held = record.hand_outs.iter_mut().rev();
                    let held = held.find(|held| held.session == *session);
                    match (what, event.kind, held) {
                        (Settled::Renew, Kind::Ok, Some(held)) => {
                            held.until_ms = held.until_ms.max(asked.at_ms + lock_ms);
                        }
                        (Settled::Renew, ..) => {}
                        (_, Kind::Invoke, Some(held)) => held.is_settled = true,
                        (Settled::Release, Kind::Ok, Some(held)) => held.is_confirmed = true,
                        (Settled::Accept | Settled::Reject, Kind::Ok, _) => {
                            record.done.get_or_insert(now.at);
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }

    fn hand_out(&mut self, answer: &Answer<'a>, key: &'a Key, taken: &Taken) {
        let place = (answer.group, key, taken.offset);
        let record = self.records.entry(place).or_default();
        let (group, key, offset) = (answer.group.to_owned(), key.clone(), taken.offset);
        let before = record.hand_outs.iter();
        let before = before.filter(|before| before.answered < answer.asked.at);
        for first in before.clone() {
            let has_left = self.sessions.get(&first.process) != Some(&first.session);
            let is_over = answer.answered.at_ms + ROUNDING_MS >= first.until_ms;
            if first.is_settled || has_left || is_over || first.session == answer.session {
                continue;
            }
            let anomaly = Anomaly::TwoHolders {
                group: group.clone(),
                key: key.clone(),
                offset,
                processes: [first.process, answer.process],
            };
            let since = answer.answered.at;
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
        if record.done.is_some_and(|done| done < answer.asked.at) {
            self.found.push(Anomaly::HandedOutAgain {
                group,
                key,
                offset,
                process: answer.process,
            });
        }
        record.hand_outs.push(HandOut {
            process: answer.process,
            session: answer.session,
            deliveries: taken.deliveries,
            answered: answer.answered.at,
            until_ms: answer.asked.at_ms + answer.lock_ms,
            is_settled: false,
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
    use super::super::queue_story::Story;
    use super::*;

    fn names(story: &Story) -> Vec<String> {
        let found = hand_outs(&story.history);
        found.iter().map(Anomaly::name).collect()
    }

    #[test]
    fn a_record_is_with_one_member_until_its_lock_ends() {
        for (second_ms, expected) in [(4_000, &["two-holders"][..]), (5_200, &[])] {
            let mut story = Story::default();
            story.take(1, 100, 150, &[(7, 1)]);
            story.take(2, second_ms, second_ms + 50, &[(7, 2)]);
            // The first member's session survived.
            story.take(1, 6_000, 6_010, &[]);
            assert_eq!(names(&story), expected, "at {second_ms}");
        }
    }

    #[test]
    fn a_record_may_come_again_when_its_member_has_let_it_go() {
        let both = |between: &dyn Fn(&mut Story), after: &dyn Fn(&mut Story)| {
            let mut story = Story::default();
            story.take(1, 100, 150, &[(7, 1)]);
            between(&mut story);
            story.take(2, 1_000, 1_050, &[(7, 2)]);
            after(&mut story);
            names(&story)
        };
        let lives = |story: &mut Story| story.take(1, 2_000, 2_010, &[]);
        let nothing = |_: &mut Story| {};
        assert_eq!(both(&nothing, &lives), ["two-holders"]);
        // It is unknown whether the broker still saw the connection.
        assert_eq!(both(&nothing, &nothing), Vec::<String>::new());
        // The record was released at an unknown time.
        let gives_back =
            |story: &mut Story| story.settle(1, Kind::Info, 7, Settled::Release, 500, 600);
        assert_eq!(both(&gives_back, &lives), Vec::<String>::new());
        let begins_anew = |story: &mut Story| {
            story.reconnect(1);
            story.take(1, 500, 510, &[]);
        };
        assert_eq!(both(&begins_anew, &lives), Vec::<String>::new());
    }

    #[test]
    fn a_renewed_lock_lasts_longer() {
        for (kind, expected) in [(Kind::Ok, &["two-holders"][..]), (Kind::Fail, &[])] {
            let mut story = Story::default();
            story.take(1, 100, 150, &[(7, 1)]);
            story.settle(1, kind, 7, Settled::Renew, 4_000, 4_010);
            story.take(2, 6_000, 6_050, &[(7, 2)]);
            story.take(1, 7_000, 7_010, &[]);
            assert_eq!(names(&story), expected, "{kind:?}");
        }
    }

    #[test]
    fn what_a_member_was_told_is_done_with_never_comes_again() {
        for (what, kind, expected) in [
            (Settled::Accept, Kind::Ok, &["handed-out-again"][..]),
            (Settled::Reject, Kind::Ok, &["handed-out-again"]),
            (Settled::Accept, Kind::Info, &[]),
            (Settled::Accept, Kind::Fail, &[]),
            (Settled::Release, Kind::Ok, &[]),
        ] {
            let mut story = Story::default();
            story.take(1, 100, 150, &[(7, 1)]);
            story.settle(1, kind, 7, what, 200, 250);
            story.take(2, 300, 350, &[(7, 2)]);
            assert_eq!(names(&story), expected, "{what:?} {kind:?}");
        }
    }

    #[test]
    fn a_record_may_come_while_it_is_being_done_with() {
        let mut story = Story::default();
        story.take(1, 100, 150, &[(7, 1)]);
        // The second member fetched before the acknowledgement was confirmed, and got a late
        // response.
        story.ask(2, 200);
        story.settle(1, Kind::Ok, 7, Settled::Accept, 210, 250);
        story.answer(2, 300, &[(7, 2)]);
        assert_eq!(names(&story), Vec::<String>::new());
    }

    #[test]
    fn a_closed_session_takes_back_one_delivery_at_most() {
        for (second, expected) in [(2, &[][..]), (1, &["deliveries-went-back"])] {
            let mut story = Story::default();
            story.take(1, 100, 150, &[(7, 2)]);
            story.close(1);
            story.take(2, 300, 350, &[(7, second)]);
            assert_eq!(names(&story), expected, "{second}");
        }
    }

    #[test]
    fn deliveries_are_counted_up() {
        for (second, expected) in [(3, &[][..]), (2, &["deliveries-went-back"])] {
            let mut story = Story::default();
            story.take(1, 100, 150, &[(7, 2)]);
            story.settle(1, Kind::Ok, 7, Settled::Release, 200, 250);
            story.take(2, 300, 350, &[(7, second)]);
            assert_eq!(names(&story), expected, "{second}");
        }
    }
}
