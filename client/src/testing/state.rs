//! The data that the brokers share, and how a request waits for a change of it.

use super::faults::Faults;
use super::groups::Group;
use super::log::Log;
use super::shares::ShareSessions;
use super::transactions::Transaction;
use crate::ErrorCode;
use kafka_protocol::protocol::StrBytes;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

/// How often a waiting request looks for expired sessions and locks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) type Outcome<T = ()> = Result<T, ErrorCode>;

#[derive(Default)]
pub(super) struct Shared {
    state: Mutex<State>,
    changed: Notify,
    /// How often each broker has been stopped.
    pub stopped: watch::Sender<BTreeMap<i32, u64>>,
}

#[derive(Default)]
pub(super) struct State {
    pub brokers: BTreeMap<i32, Broker>,
    pub topics: BTreeMap<String, Topic>,
    pub groups: BTreeMap<String, Group>,
    pub transactions: BTreeMap<String, Transaction>,
    pub share_sessions: ShareSessions,
    pub producer_ids: i64,
    pub faults: Faults,
}

pub(super) struct Broker {
    pub port: u16,
    pub is_running: bool,
}

pub(super) struct Topic {
    pub id: Uuid,
    pub logs: Vec<Log>,
}

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Changes the state, and wakes the waiting requests.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.notify_waiters();
        result
    }

    /// Calls `check` after each change until it has a result. Its second argument says whether `wait_ms`
    /// has passed.
    pub(super) async fn until<T>(
        &self,
        wait_ms: i32,
        mut check: impl FnMut(&mut State, bool) -> Option<T>,
    ) -> T {
        let deadline = Instant::now() + millis(wait_ms);
        loop {
            let (changed, now) = (self.changed.notified(), Instant::now());
            if let Some(result) = check(&mut self.lock(), now >= deadline) {
                return result;
            }
            let next = now + CHECK_INTERVAL;
            let _ = timeout_at(
                if now < deadline {
                    next.min(deadline)
                } else {
                    next
                },
                changed,
            )
            .await;
        }
    }
}

impl State {
    /// The running broker that serves the partition with this index.
    pub(super) fn leader(&self, index: i32) -> i32 {
        let ids = self
            .brokers
            .iter()
            .cycle()
            .skip(index as usize % self.brokers.len());
        let running = ids
            .take(self.brokers.len())
            .find(|(_, broker)| broker.is_running);
        running.map_or(-1, |(id, _)| *id)
    }

    pub(super) fn name_of(&self, id: Uuid) -> Outcome<String> {
        let found = self.topics.iter().find(|(_, topic)| topic.id == id);
        found
            .map(|(name, _)| name.clone())
            .ok_or(ErrorCode::UNKNOWN_TOPIC_ID)
    }

    /// The name of a topic that a request identifies either by name or by ID.
    pub(super) fn resolve(&self, name: &str, id: Uuid) -> Outcome<String> {
        if id.is_nil() {
            Ok(name.to_owned())
        } else {
            self.name_of(id)
        }
    }

    pub(super) fn log(&mut self, topic: &str, index: i32) -> Outcome<&mut Log> {
        let log = self
            .topics
            .get_mut(topic)
            .and_then(|topic| topic.logs.get_mut(index as usize));
        log.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }
}

/// The protocol's code of an outcome.
pub(super) fn code<T>(outcome: &Outcome<T>) -> i16 {
    outcome.as_ref().err().map_or(0, |code| code.0)
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(super) fn millis(ms: i32) -> Duration {
    Duration::from_millis(ms.try_into().unwrap_or(0))
}
