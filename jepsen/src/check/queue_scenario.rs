//! Builds share group histories for the checkers' tests.

use std::collections::{BTreeMap, HashMap};

use crate::history::{AckType, AcquiredRecord, DeadLetter, History, Key, Kind, Op, ProcessId};

pub(super) const KEY: &str = "queue-0";
pub(super) const LOCK_MS: u64 = 5_000;
/// The delivery count limit.
const LIMIT: i64 = 5;

/// Each member has one session. The record at offset `n` has the value `100 + n`.
#[derive(Default)]
pub(super) struct Scenario {
    pub history: History,
    sessions: HashMap<ProcessId, u64>,
    last_session: u64,
}

impl Scenario {
    fn session(&mut self, process: ProcessId) -> u64 {
        let last = &mut self.last_session;
        *self.sessions.entry(process).or_insert_with(|| {
            *last += 1;
            *last
        })
    }

    /// Makes the member's next request use a new session.
    pub fn reconnect(&mut self, process: ProcessId) {
        self.sessions.remove(&process);
    }

    pub fn close(&mut self, process: ProcessId) {
        let session = self.session(process);
        let op = Op::CloseSession { session };
        self.history.push(process, Kind::Info, op);
        self.reconnect(process);
    }

    pub fn sent(&mut self, offset: i64) {
        self.history.send_ok(0, KEY, 100 + offset as u64, offset);
    }

    fn push_fetch(&mut self, process: ProcessId, kind: Kind, at_ms: u64, records: &[(i64, i64)]) {
        let records = records.iter().map(|(offset, deliveries)| AcquiredRecord {
            offset: *offset,
            value: 100 + *offset as u64,
            deliveries: *deliveries,
        });
        let op = Op::Take {
            group: "g".to_owned(),
            session: self.session(process),
            at_ms,
            lock_ms: LOCK_MS,
            records: by_key(records.collect()),
        };
        self.history.push(process, kind, op);
    }

    pub fn fetch_request(&mut self, process: ProcessId, at_ms: u64) {
        self.push_fetch(process, Kind::Invoke, at_ms, &[]);
    }

    /// A fetch response with these offsets and delivery counts.
    pub fn fetch_response(&mut self, process: ProcessId, at_ms: u64, records: &[(i64, i64)]) {
        self.push_fetch(process, Kind::Ok, at_ms, records);
    }

    pub fn fetch(&mut self, process: ProcessId, from_ms: u64, to_ms: u64, records: &[(i64, i64)]) {
        self.fetch_request(process, from_ms);
        self.fetch_response(process, to_ms, records);
    }

    pub fn acknowledge(
        &mut self,
        process: ProcessId,
        kind: Kind,
        offset: i64,
        ack_type: AckType,
        from_ms: u64,
        to_ms: u64,
    ) {
        for (kind, at_ms) in [(Kind::Invoke, from_ms), (kind, to_ms)] {
            let op = Op::Settle {
                group: "g".to_owned(),
                session: self.session(process),
                at_ms,
                lock_ms: LOCK_MS,
                records: by_key(vec![(offset, ack_type)]),
            };
            self.history.push(process, kind, op);
        }
    }

    /// Ends the history with a drained queue and dead letters with these offsets and delivery
    /// counts.
    pub fn end(&mut self, dead_letters: &[(i64, i64)]) {
        let (group, key) = ("g".to_owned(), KEY.to_owned());
        self.history.push(1, Kind::Ok, Op::Drained { group, key });
        let dead_letters = dead_letters.iter().map(|(offset, deliveries)| DeadLetter {
            key: KEY.to_owned(),
            offset: *offset,
            deliveries: Some(*deliveries),
        });
        let op = Op::Buried {
            group: "g".to_owned(),
            limit: LIMIT,
            letters: dead_letters.collect(),
        };
        self.history.push(9, Kind::Ok, op);
    }
}

fn by_key<T>(records: Vec<T>) -> BTreeMap<Key, Vec<T>> {
    BTreeMap::from([(KEY.to_owned(), records)])
}
