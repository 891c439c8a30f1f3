//! Sessions: replicated locks on the keys of an ordered queue, each with a small state.

use super::{Engine, TIMED_HOLDER_PREFIX};
use crate::source::Source;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher as _;
use tidelog_broker_cluster::rpc::{
    Disposition, QueueReply, QueueStatus, SessionAction, SessionCall,
};
use tidelog_messaging::SESSION_KEY_BYTES_MAX;
use tidelog_messaging::record::scheduling;
use tidelog_storage::log::SessionRecord;

/// The most bytes for all sessions of a partition. The size is limited because every checkpoint
/// stores them.
const PARTITION_BYTES_MAX: usize = 16 << 20;
/// The size up to which sessions may store states. The rest is left for locks, so that a client can
/// still lock a session to clear its state.
const WITH_STATES_BYTES_MAX: usize = 12 << 20;
const OVERHEAD_BYTES: usize = 32;
/// The most keys that are listed, and the most messages without a key that the search for a key to
/// lock skips.
const SEARCH_MAX: usize = 10_000;

/// Returns the prefix of the names of the holders of a session's messages.
pub fn session_holder_prefix(lock: u64) -> String {
    format!("{TIMED_HOLDER_PREFIX}session/{lock:x}/")
}

fn size(session: &SessionRecord) -> usize {
    OVERHEAD_BYTES + session.key.len() + session.state.len()
}

/// The sessions of a partition. Their keys are hashed as in the index.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    by_key: BTreeMap<u64, SessionRecord>,
    keys_by_lock: BTreeMap<u64, u64>,
    /// The deadline of each lock, with the lock's id.
    deadlines: BTreeSet<(i64, u64)>,
    bytes: usize,
}

impl Sessions {
    pub fn key_of(&self, lock: u64) -> Option<u64> {
        self.keys_by_lock.get(&lock).copied()
    }

    pub fn is_locked(&self, key: u64) -> bool {
        self.by_key
            .get(&key)
            .is_some_and(|session| session.lock != 0)
    }

    pub fn first_deadline_ms(&self) -> Option<i64> {
        self.deadlines.first().map(|(ms, _)| *ms)
    }

    fn locked(&self, lock: u64) -> Option<SessionRecord> {
        self.by_key.get(&self.key_of(lock)?).cloned()
    }

    fn put(&mut self, key: u64, session: SessionRecord) {
        if let Some(old) = self.by_key.remove(&key) {
            self.bytes -= size(&old);
            self.keys_by_lock.remove(&old.lock);
            self.deadlines.remove(&(old.deadline_ms, old.lock));
        }
        if session.lock != 0 {
            self.keys_by_lock.insert(session.lock, key);
            self.deadlines.insert((session.deadline_ms, session.lock));
        }
        if !session.is_vacant() {
            self.bytes += size(&session);
            self.by_key.insert(key, session);
        }
    }
}

fn reply_with(values: Vec<Bytes>) -> QueueReply {
    QueueReply {
        values,
        ..QueueReply::ok()
    }
}

fn too_large() -> QueueReply {
    QueueReply::of(
        QueueStatus::Invalid,
        "the sessions of the partition are at their size limit",
    )
}

impl<S: Source> Engine<S> {
    pub(super) fn restore_sessions(&mut self, all: impl Iterator<Item = SessionRecord>) {
        for session in all {
            self.sessions
                .put(self.hasher.hash_one(&session.key[..]), session);
        }
        self.lock_session_keys();
    }

    /// Marks the locked keys in a new index.
    pub(super) fn lock_session_keys(&mut self) {
        for key in self.sessions.keys_by_lock.values() {
            self.index.set_locked(*key, true);
            self.is_eager = true;
        }
    }

    pub fn has_session(&self, lock: u64) -> bool {
        self.sessions.key_of(lock).is_some()
    }

    /// Takes the locks whose sessions have received a message since the last call.
    pub fn take_woken_sessions(&mut self) -> Vec<u64> {
        if !self.sessions.keys_by_lock.is_empty() {
            self.index_ahead();
        }
        let keys = self.index.take_woken().into_iter();
        let sessions = keys.filter_map(|key| self.sessions.by_key.get(&key));
        sessions.map(|s| s.lock).filter(|lock| *lock != 0).collect()
    }

    pub fn handle_session(&mut self, call: &SessionCall) -> QueueReply {
        if !self.settings().is_ordered || self.settings().is_sequential {
            return QueueReply::of(QueueStatus::Invalid, "only an ordered queue has sessions");
        }
        self.note_use();
        self.index_ahead();
        let mut session = match (call.action(), self.sessions.locked(call.lock)) {
            (SessionAction::List, _) => return self.list_sessions(),
            (SessionAction::Lock, None) => return self.lock_session(call),
            (SessionAction::Lock, Some(session)) => return reply_with(vec![session.key]),
            (SessionAction::Unlock, None) => return QueueReply::ok(),
            (_, None) => return QueueReply::lock_lost(),
            (_, Some(session)) => session,
        };
        match call.action() {
            SessionAction::Renew => {
                session.deadline_ms = self.now_ms.saturating_add_unsigned(call.lock_ms);
                self.store_session(session.clone());
            }
            SessionAction::SetState => {
                let state = call.value.as_deref().unwrap_or_default();
                let growth = state.len().saturating_sub(session.state.len());
                if growth > 0 && self.sessions.bytes + growth > WITH_STATES_BYTES_MAX {
                    return too_large();
                }
                session.state = Bytes::copy_from_slice(state);
                self.store_session(session.clone());
            }
            SessionAction::Unlock => self.unlock(session.clone(), Disposition::Release),
            _ => {}
        }
        reply_with(vec![session.state])
    }

    fn lock_session(&mut self, call: &SessionCall) -> QueueReply {
        let named = call.value.as_deref().map(Bytes::copy_from_slice);
        let key = match named.or_else(|| self.next_session_key()) {
            Some(key) => key,
            None if self.is_behind() => return QueueReply::still_reading(),
            None => return QueueReply::ok(),
        };
        let hash = self.hasher.hash_one(&key[..]);
        if self.index.is_key_held(hash) {
            return QueueReply::ok();
        }
        let state = match self.sessions.by_key.get(&hash) {
            Some(session) => session.state.clone(),
            None if self.sessions.bytes + key.len() > PARTITION_BYTES_MAX => return too_large(),
            None => Bytes::new(),
        };
        let deadline_ms = self.now_ms.saturating_add_unsigned(call.lock_ms);
        self.store_session(SessionRecord {
            key: key.clone(),
            lock: call.lock,
            deadline_ms,
            state,
        });
        reply_with(vec![key])
    }

    fn next_session_key(&mut self) -> Option<Bytes> {
        let has_key = |offset: &i64| self.index.get(*offset).is_some_and(|e| e.key.is_some());
        let first = self.index.deliverable().take(SEARCH_MAX).find(has_key);
        let offset = first.or_else(|| self.index.first_with_key())?;
        self.key_at(offset)
    }

    fn key_at(&mut self, offset: i64) -> Option<Bytes> {
        let record = self.read_record(offset)?;
        scheduling(&record.fields).key.map(Bytes::copy_from_slice)
    }

    fn list_sessions(&mut self) -> QueueReply {
        if self.is_behind() {
            return QueueReply::still_reading();
        }
        let stored = self.sessions.by_key.values().take(SEARCH_MAX);
        let mut keys: Vec<Bytes> = stored.map(|session| session.key.clone()).collect();
        let mut offsets: Vec<i64> = self
            .index
            .first_of_keys()
            .take(SEARCH_MAX - keys.len())
            .collect();
        offsets.sort_unstable();
        keys.extend(offsets.into_iter().filter_map(|at| self.key_at(at)));
        keys.retain(|key| key.len() <= SESSION_KEY_BYTES_MAX);
        reply_with(keys)
    }

    fn store_session(&mut self, session: SessionRecord) {
        let key = self.hasher.hash_one(&session.key[..]);
        self.index.set_locked(key, session.lock != 0);
        self.index.replicate_session(session.clone());
        self.sessions.put(key, session);
    }

    fn unlock(&mut self, session: SessionRecord, disposition: Disposition) {
        for offset in self.index.held_under(&session_holder_prefix(session.lock)) {
            self.settle(offset, disposition);
        }
        self.store_session(SessionRecord {
            lock: 0,
            deadline_ms: 0,
            ..session
        });
    }

    pub(super) fn shift_locks(&mut self, by_ms: i64) {
        let locked = self.sessions.by_key.values().filter(|s| s.lock != 0);
        for mut session in Vec::from_iter(locked.cloned()) {
            session.deadline_ms = session.deadline_ms.saturating_add(by_ms);
            self.store_session(session);
        }
    }

    pub(super) fn expire_sessions(&mut self) {
        while let Some(&(deadline_ms, lock)) = self.sessions.deadlines.first()
            && deadline_ms <= self.now_ms
            && let Some(session) = self.sessions.locked(lock)
        {
            self.unlock(session, Disposition::Fail);
        }
    }
}
