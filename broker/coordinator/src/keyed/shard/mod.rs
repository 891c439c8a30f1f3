//! A shard of the keyed store, which holds the entries of one partition.

pub mod copies;
pub mod erase;
mod listing;

use super::deletions::Deletions;
use crate::{Effects, Malformed, Marker, NewRecord, Record, Shard, Timers, Token, Turn};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use tidelog_broker_cluster::rpc::keyed::{
    ClaimCall, Field, KeyedCall, KeyedReply, Origin, Owner, ReadCall, UpdateCall, WriteCall,
};
use tidelog_messaging::catalog::BrokerSessionId;
use tidelog_messaging::covers_levels;
use tidelog_storage::log::CLOCK_SKEW_MAX_MS;
use tokio::sync::mpsc;

/// The interval at which a due entry is reported.
const REPEAT_MS: i64 = 3000;
const PAGE_BYTES: usize = 128 << 10;
/// The most names that one read compares with its filter, while other requests wait.
const PAGE_NAMES: usize = 32_768;
/// The memory of a field besides its name and value.
const FIELD_OVERHEAD_BYTES: usize = 96;
/// The memory of an entry besides its key and its fields.
const ENTRY_OVERHEAD_BYTES: usize = 512;
const TIMERS_PER_TURN: usize = 256;

/// The channels that receive the names of due entries, by table.
pub type Listeners = Arc<Mutex<HashMap<&'static str, mpsc::Sender<String>>>>;
type Output = Effects<KeyedReply>;

/// The key of a record or a timer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Message)]
struct Address {
    #[prost(string, tag = "1")]
    key: String,
    /// The name of the field, or `None` for the entry's head.
    #[prost(string, optional, tag = "2")]
    field: Option<String>,
}

fn address(key: &str, field: Option<&str>) -> Address {
    Address {
        key: key.to_owned(),
        field: field.map(str::to_owned),
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Head {
    #[prost(string, tag = "1")]
    user: String,
    #[prost(message, optional, tag = "2")]
    owner: Option<Owner>,
    #[prost(uint64, tag = "3")]
    sequence: u64,
    #[prost(int64, optional, tag = "4")]
    due_ms: Option<i64>,
    /// The id of the topic that a view is derived from.
    #[prost(bytes = "vec", tag = "5")]
    topic_id: Vec<u8>,
    #[prost(btree_map = "uint32, int64", tag = "6")]
    ends: BTreeMap<u32, i64>,
    /// The topic's latest forced recovery when the ends were reached.
    #[prost(uint64, tag = "7")]
    recovery: u64,
    /// The time at which `user` created the entry, or 0 if that is unknown.
    #[prost(int64, tag = "8")]
    created_ms: i64,
}

impl Head {
    /// Returns whether the entry's user has been removed since the entry was created, so that the
    /// entry must be deleted.
    fn is_orphan(&self, turn: &Turn) -> bool {
        turn.image.access.was_removed(&self.user, self.created_ms)
    }

    /// Moves the ends of a view back over the records that a forced recovery has lost.
    fn follow_recoveries(&mut self, turn: &Turn) {
        let id = uuid::Uuid::from_slice(&self.topic_id).ok();
        let Some(topic) = id.and_then(|id| turn.image.topic_by_id(id)) else {
            return;
        };
        for (partition, end) in &mut self.ends {
            *end = turn
                .image
                .surviving_offset(topic, *partition as i32, self.recovery, *end);
        }
        self.recovery = turn.image.recovery_of(topic).max(self.recovery);
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Content {
    #[prost(bytes = "bytes", tag = "1")]
    value: Bytes,
    #[prost(int64, optional, tag = "2")]
    expires_ms: Option<i64>,
    #[prost(message, optional, tag = "3")]
    origin: Option<Origin>,
    #[prost(int64, optional, tag = "4")]
    ttl_ms: Option<i64>,
    #[prost(bytes = "vec", optional, tag = "5")]
    tombstone: Option<Vec<u8>>,
}

impl Content {
    /// An expiry that is further away than the whole time to live comes from a fast clock.
    fn removal_ms(&self, turn: &Turn) -> Option<i64> {
        let latest_ms = turn.now_ms.saturating_add(self.ttl_ms.unwrap_or(i64::MAX));
        match self.tombstone {
            Some(_) => self.ttl_ms.and(Some(latest_ms)),
            None => Some(self.expires_ms?.min(latest_ms)),
        }
    }
}

#[derive(Default)]
struct Entry {
    head: Head,
    /// When the head was written.
    written_ms: i64,
    fields: BTreeMap<String, Content>,
    bytes: usize,
}

impl Entry {
    fn set(&mut self, name: String, content: Option<Content>) {
        let fixed = name.len() + FIELD_OVERHEAD_BYTES;
        self.bytes += content.as_ref().map_or(0, |new| fixed + new.value.len());
        let old = match content {
            Some(content) => self.fields.insert(name, content),
            None => self.fields.remove(&name),
        };
        self.bytes -= old.map_or(0, |old| fixed + old.value.len());
    }

    fn memory_bytes(&self, key: &str) -> usize {
        ENTRY_OVERHEAD_BYTES + key.len() + self.bytes
    }

    /// Adds the entry's size to the bytes of its user. A view has no user.
    fn count(&self, key: &str, bytes_by_user: &mut HashMap<String, usize>) {
        if !self.head.user.is_empty() {
            *bytes_by_user.entry(self.head.user.clone()).or_default() += self.memory_bytes(key);
        }
    }

    fn summary(&self) -> KeyedReply {
        KeyedReply {
            ends: self.head.ends.clone(),
            bytes: self.bytes as u64,
            ..KeyedReply::default()
        }
    }
}

fn listed((name, content): (&String, &Content)) -> Field {
    Field {
        name: name.clone(),
        value: Some(content.value.clone()),
        ..Field::default()
    }
}

fn write(output: &mut Output, address: &Address, value: Option<Vec<u8>>) {
    output.write(NewRecord {
        key: address.encode_to_vec().into(),
        value: value.map(Bytes::from),
    });
}

fn set_timer(timers: &mut Timers<Address>, turn: &Turn, address: Address, at_ms: Option<i64>) {
    match at_ms {
        Some(at_ms) => timers.schedule(address, at_ms.saturating_sub(turn.now_ms - turn.clock_ms)),
        None => timers.cancel(&address),
    }
}

impl Head {
    fn next_report_ms(&self, turn: &Turn) -> Option<i64> {
        let has_ended = |owner: Owner| {
            !turn
                .image
                .catalog
                .is_running(BrokerSessionId(owner.broker_session))
        };
        (self.owner.is_some_and(has_ended) || self.is_orphan(turn))
            .then_some(turn.now_ms)
            .or(self.due_ms)
    }
}

pub struct KeyedShard {
    entries: BTreeMap<String, Entry>,
    timers: Timers<Address>,
    broker_sessions: BTreeSet<BrokerSessionId>,
    removed_users: Arc<BTreeMap<String, i64>>,
    listeners: Listeners,
    deletions: Deletions,
    bytes_by_user: HashMap<String, usize>,
    /// The most bytes of one user in this shard. A user with more gets no new entry here.
    user_bytes_max: usize,
    /// Whether the timers wait. They do so while another cluster has the clients, and until this
    /// one has taken over.
    is_passive: bool,
}

impl KeyedShard {
    pub fn new(listeners: Listeners, deletions: Deletions, user_bytes_max: usize) -> KeyedShard {
        KeyedShard {
            entries: BTreeMap::new(),
            timers: Timers::default(),
            broker_sessions: BTreeSet::new(),
            removed_users: Arc::default(),
            listeners,
            deletions,
            bytes_by_user: HashMap::new(),
            user_bytes_max,
            is_passive: false,
        }
    }

    fn is_full(&self, user: &str) -> bool {
        let bytes = self.bytes_by_user.get(user);
        bytes.is_some_and(|bytes| *bytes >= self.user_bytes_max)
    }

    /// Runs `change`, which may change only the entry `key`, and updates the usage of its user.
    fn counting<T>(&mut self, key: &str, change: impl FnOnce(&mut KeyedShard) -> T) -> T {
        if let Some(entry) = self.entries.get(key)
            && let Some(bytes) = self.bytes_by_user.get_mut(&entry.head.user)
        {
            *bytes -= entry.memory_bytes(key);
            if *bytes == 0 {
                self.bytes_by_user.remove(&entry.head.user);
            }
        }
        let result = change(self);
        if let Some(entry) = self.entries.get(key) {
            entry.count(key, &mut self.bytes_by_user);
        }
        result
    }

    fn head(&self, key: &str) -> Option<Head> {
        self.entries.get(key).map(|entry| entry.head.clone())
    }

    fn set_head(&mut self, turn: &Turn, key: &str, head: Head, output: &mut Output) -> &Entry {
        let address = address(key, None);
        write(output, &address, Some(head.encode_to_vec()));
        set_timer(&mut self.timers, turn, address, head.next_report_ms(turn));
        let entry = self.entries.entry(key.to_owned()).or_default();
        (entry.head, entry.written_ms) = (head, turn.now_ms);
        entry
    }

    fn set_fields(&mut self, turn: &Turn, key: &str, changes: Vec<Field>, output: &mut Output) {
        let entry = self.entries.entry(key.to_owned()).or_default();
        for Field {
            name,
            value,
            expires_ms,
            origin,
            ttl_ms,
            tombstone,
        } in changes
        {
            let stored = entry.fields.get(&name).and_then(|content| content.origin);
            if stored
                .zip(origin)
                .is_some_and(|(stored, new)| stored.outranks(new))
            {
                continue;
            }
            // The value is copied, so that it does not keep the request's buffer alive.
            let content = value.map(|value| Content {
                value: Bytes::copy_from_slice(&value),
                expires_ms,
                origin,
                ttl_ms,
                tombstone,
            });
            if entry.fields.get(&name) != content.as_ref() {
                let address = address(key, Some(&name));
                write(
                    output,
                    &address,
                    content.as_ref().map(Content::encode_to_vec),
                );
                set_timer(
                    &mut self.timers,
                    turn,
                    address,
                    content.as_ref().and_then(|it| it.removal_ms(turn)),
                );
                entry.set(name, content);
            }
        }
    }

    fn delete(&mut self, key: &str, output: &mut Output) {
        let Some(entry) = self.entries.remove(key) else {
            return;
        };
        for field in entry.fields.keys().map(|name| Some(&**name)).chain([None]) {
            let address = address(key, field);
            write(output, &address, None);
            self.timers.cancel(&address);
        }
    }

    /// Deletes the entry if it is an orphan, and returns whether it was one.
    fn delete_orphan(&mut self, turn: &Turn, key: &str, output: &mut Output) -> bool {
        let Some(entry) = self
            .entries
            .get(key)
            .filter(|entry| entry.head.is_orphan(turn))
        else {
            return false;
        };
        if let Some((table, name)) = key.split_once('/') {
            let fields = entry.fields.iter();
            let fields = fields.map(|(name, content)| (name.clone(), content.value.clone()));
            self.deletions
                .report(table, (name.to_owned(), fields.collect()));
        }
        self.delete(key, output);
        true
    }

    fn claim(
        &mut self,
        turn: &Turn,
        key: &str,
        call: ClaimCall,
        output: &mut Output,
    ) -> KeyedReply {
        let mut reply = KeyedReply::default();
        let mut head = match (self.head(key), call.user) {
            (None, None) => return reply,
            (Some(head), Some(user)) if head.user != user => return reply,
            (None, Some(user)) if self.is_full(&user) => {
                reply.is_full = true;
                return reply;
            }
            (None, Some(user)) => Head {
                // The clock of the broker that removed an earlier user of this name may have been
                // ahead.
                created_ms: (turn.image.access.removed_ms.get(&user))
                    .map_or(turn.now_ms, |removed_ms| turn.now_ms.max(removed_ms + 1)),
                user,
                ..Head::default()
            },
            (Some(head), _) if head.owner == Some(call.owner) => head,
            (Some(head), _) if head.owner.is_some() && head.owner != call.replaces => {
                reply.holder = head.owner;
                return reply;
            }
            // The entry becomes due, because the claimant may never learn of its success and would
            // leave the entry behind.
            (Some(head), _) => Head {
                sequence: 0,
                due_ms: Some(turn.now_ms + REPEAT_MS),
                ..head
            },
        };
        head.owner = Some(call.owner);
        reply.fields = self
            .set_head(turn, key, head, output)
            .fields
            .iter()
            .map(listed)
            .collect();
        reply.is_accepted = true;
        reply
    }

    fn write(&mut self, turn: &Turn, key: &str, call: WriteCall, output: &mut Output) -> bool {
        let Some(mut head) = self.head(key).filter(|head| head.owner == Some(call.owner)) else {
            return false;
        };
        if call.deletes {
            self.delete(key, output);
        } else if call.sequence > head.sequence {
            (head.sequence, head.due_ms) = (call.sequence, call.release_until_ms);
            head.owner = head.owner.filter(|_| call.release_until_ms.is_none());
            self.set_fields(turn, key, call.changes, output);
            self.set_head(turn, key, head, output);
        }
        true
    }

    fn update(
        &mut self,
        turn: &Turn,
        key: &str,
        call: UpdateCall,
        output: &mut Output,
    ) -> KeyedReply {
        let mut head = self.head(key).unwrap_or_default();
        if head.topic_id != call.topic_id {
            // A late call for a deleted topic must not clear the view of its successor.
            let current = uuid::Uuid::from_slice(&head.topic_id);
            if current.is_ok_and(|id| turn.image.topic_by_id(id).is_some()) {
                return KeyedReply::default();
            }
            // The old topic's fields are deleted in steps, so that no batch is too large.
            let names = self
                .entries
                .get(key)
                .into_iter()
                .flat_map(|entry| entry.fields.keys());
            let removal = |name: &String| Field {
                name: name.clone(),
                ..Field::default()
            };
            let removals: Vec<_> = names.take(TIMERS_PER_TURN).map(removal).collect();
            if !removals.is_empty() {
                self.set_fields(turn, key, removals, output);
                self.set_head(turn, key, Head::default(), output);
                return KeyedReply::default();
            }
            head = Head {
                topic_id: call.topic_id.clone(),
                ..Head::default()
            };
        }
        head.follow_recoveries(turn);
        if call.is_of_other_topic() {
            self.set_fields(turn, key, call.changes, output);
            return self.set_head(turn, key, head, output).summary();
        }
        let end = head.ends.entry(call.partition).or_default();
        if (call.from..call.until).contains(end) {
            *end = call.until;
            self.set_fields(turn, key, call.changes, output);
        }
        self.set_head(turn, key, head, output).summary()
    }

    fn read(&self, turn: &Turn, key: &str, call: ReadCall) -> KeyedReply {
        let Some(entry) = self
            .entries
            .get(key)
            .filter(|entry| entry.head.topic_id == call.topic_id)
        else {
            return KeyedReply::default();
        };
        let (mut reply, mut bytes) = (entry.summary(), 0);
        let mut head = entry.head.clone();
        head.follow_recoveries(turn);
        (reply.is_full, reply.ends) = (self.is_full(&head.user), head.ends);
        let filter = call.filter.as_deref();
        // Comparing the text after the last wildcard excludes most names without splitting them.
        let suffix = filter.and_then(|it| it.rsplit(['+', '#']).next());
        let matches = |name: &str| {
            suffix.is_none_or(|it| name.ends_with(it))
                && filter.is_none_or(|it| covers_levels(it, name))
        };
        for (index, (name, content)) in entry.fields.range(call.from..).enumerate() {
            if call.until.as_ref().is_some_and(|until| name >= until) {
                break;
            }
            if bytes >= PAGE_BYTES || index == PAGE_NAMES {
                reply.has_more = true;
                break;
            }
            // The last name is always returned, because the caller continues after it.
            if index + 1 < PAGE_NAMES && !matches(name) {
                continue;
            }
            bytes += name.len() + content.value.len() + FIELD_OVERHEAD_BYTES;
            reply.fields.push(listed((name, content)));
        }
        let bytes = reply.field_bytes() as u64;
        if call.bytes_max.is_some_and(|max| bytes > max) {
            (reply.fields, reply.withheld_bytes) = (Vec::new(), bytes);
        }
        reply
    }

    fn serve(
        &mut self,
        turn: &Turn,
        key: &str,
        call: KeyedCall,
        output: &mut Output,
    ) -> KeyedReply {
        self.delete_orphan(turn, key, output);
        match call {
            KeyedCall::Claim(call) => self.claim(turn, key, call, output),
            KeyedCall::Write(call) => KeyedReply {
                is_accepted: self.write(turn, key, call, output),
                ..KeyedReply::default()
            },
            KeyedCall::Update(call) => self.update(turn, key, call, output),
            KeyedCall::Read(call) => self.read(turn, key, call),
            KeyedCall::Import(_) | KeyedCall::List(_) | KeyedCall::Erase(_) => {
                KeyedReply::default()
            }
        }
    }

    fn schedule_reports(&mut self, turn: &Turn) {
        for (key, entry) in &self.entries {
            // A time from a clock that was ahead is reported at once, so that its owner can correct it.
            let is_future = entry.written_ms > turn.now_ms + CLOCK_SKEW_MAX_MS;
            let at_ms = entry.head.next_report_ms(turn);
            let at_ms = at_ms.map(|ms| if is_future { turn.now_ms } else { ms });
            set_timer(&mut self.timers, turn, address(key, None), at_ms);
        }
    }
}

impl Shard for KeyedShard {
    type Request = (String, KeyedCall);
    type Response = KeyedReply;

    fn replay(&mut self, record: &Record<'_>) -> Result<(), Malformed> {
        let malformed = |_| Malformed("invalid record of the keyed store");
        let Address { key, field } = Address::decode(record.key).map_err(malformed)?;
        match (field, record.value) {
            (None, None) => drop(self.entries.remove(&key)),
            (None, Some(value)) => {
                let head = Head::decode(value).map_err(malformed)?;
                let entry = self.entries.entry(key).or_default();
                (entry.head, entry.written_ms) = (head, record.timestamp_ms);
            }
            (Some(name), None) => drop(
                self.entries
                    .entry(key)
                    .and_modify(|entry| entry.set(name, None)),
            ),
            (Some(name), Some(value)) => {
                let content = Content::decode(value).map_err(malformed)?;
                self.entries
                    .entry(key)
                    .or_default()
                    .set(name, Some(content));
            }
        }
        Ok(())
    }

    fn replay_marker(&mut self, _: &Marker) {}

    fn loaded(&mut self, turn: &Turn, _: &mut Output) {
        self.is_passive = copies::is_passive(&turn.image);
        self.broker_sessions = turn
            .image
            .catalog
            .broker_sessions()
            .map(|(_, broker_session)| broker_session)
            .collect();
        self.schedule_reports(turn);
        for (key, entry) in &self.entries {
            entry.count(key, &mut self.bytes_by_user);
            for (name, content) in entry
                .fields
                .iter()
                .filter(|field| field.1.removal_ms(turn).is_some())
            {
                set_timer(
                    &mut self.timers,
                    turn,
                    address(key, Some(name)),
                    content.removal_ms(turn),
                );
            }
        }
    }

    fn handle(
        &mut self,
        turn: &Turn,
        token: Token,
        (key, call): Self::Request,
        output: &mut Output,
    ) {
        let reply = match (call, turn.image.passive_reason()) {
            (KeyedCall::Import(call), _) => self.import(turn, call, output),
            (KeyedCall::Erase(call), _) => self.erase(turn, &key, call, output),
            (KeyedCall::List(call), _) => self.list(turn, &key, &call),
            (call, None) => self.counting(&key, |shard| shard.serve(turn, &key, call, output)),
            (_, passive_reason) => KeyedReply {
                passive_reason,
                ..KeyedReply::default()
            },
        };
        output.respond_as_leader(token, reply);
    }

    fn tick(&mut self, turn: &Turn, output: &mut Output) {
        if self.is_passive {
            return;
        }
        for _ in 0..TIMERS_PER_TURN {
            let Some(due) = self.timers.take_due(turn.clock_ms) else {
                return;
            };
            if let Some(name) = due.field {
                let content = self
                    .entries
                    .get(&due.key)
                    .and_then(|it| it.fields.get(&name));
                let kept = content.filter(|it| it.tombstone.is_some());
                let removal = vec![Field {
                    value: kept.and_then(|it| it.tombstone.clone()).map(Bytes::from),
                    origin: kept.and_then(|it| it.origin),
                    name,
                    ..Field::default()
                }];
                self.counting(&due.key, |shard| {
                    shard.set_fields(turn, &due.key, removal, output)
                });
                continue;
            }
            if self.counting(&due.key, |shard| {
                shard.delete_orphan(turn, &due.key, output)
            }) {
                continue;
            }
            if let Some((table, name)) = due.key.split_once('/')
                && let Some(listener) = self.listeners.lock().get(table)
            {
                let _ = listener.try_send(name.to_owned());
            }
            self.timers.schedule(due, turn.clock_ms + REPEAT_MS);
        }
    }

    fn next_deadline(&self) -> Option<i64> {
        self.timers.next().filter(|_| !self.is_passive)
    }

    fn metadata_changed(&mut self, turn: &Turn, _: &mut Output) {
        if self.is_passive || turn.image.passive_reason().is_some() {
            self.is_passive = copies::is_passive(&turn.image);
        }
        let broker_sessions = turn
            .image
            .catalog
            .broker_sessions()
            .map(|(_, broker_session)| broker_session)
            .collect();
        let removed_users = &turn.image.access.removed_ms;
        if self.broker_sessions != broker_sessions || self.removed_users != *removed_users {
            (self.broker_sessions, self.removed_users) = (broker_sessions, removed_users.clone());
            self.schedule_reports(turn);
        }
    }
}
