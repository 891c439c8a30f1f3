//! The keyed store: small, replicated state of adapters, such as sessions and retained messages.
//!
//! An *entry* is a sorted map of fields. Either one owner at a time writes it, or it is a *view*,
//! which any broker derives from the records of a topic. Each change is atomic, and resolves after
//! its commit. The adapter authorizes its clients.

use crate::Result;
use crate::catalog::ConnectionId;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::ops::Range;
use tidelog_budget::Charge;
use tokio::sync::mpsc;

/// The table of MQTT sessions, by client id.
pub const MQTT_SESSIONS: &str = "mqtt-sessions";
/// The table of the views with MQTT's retained messages, by topic.
pub const MQTT_RETAINED: &str = "mqtt-retained";

/// The value of a view's field: a copy of one record. This is a stored format.
#[derive(prost::Message)]
pub struct ViewRecord {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(int64, tag = "2")]
    pub offset: i64,
    #[prost(int64, tag = "3")]
    pub timestamp_ms: i64,
    /// The encoded fields of the record. A tombstone has only the key, and is therefore not a
    /// retained message.
    #[prost(bytes = "bytes", tag = "4")]
    pub fields: Bytes,
    /// The record's rank in MQTT's layout, or 0 if the cluster has no recorded layout.
    #[prost(uint64, tag = "5")]
    pub rank: u64,
}

impl ViewRecord {
    pub fn precedence(&self) -> Precedence {
        Precedence {
            rank: self.rank,
            time_ms: self.timestamp_ms,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct EntryKey<'a> {
    /// The name of the table, which has no slash.
    pub table: &'static str,
    pub name: &'a str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldChange {
    pub name: String,
    /// The new value. `None` removes the field.
    pub value: Option<Bytes>,
    /// The time at which the store removes the field, in milliseconds since the Unix epoch.
    pub expires_ms: Option<i64>,
    /// The longest time that a leader waits for `expires_ms`, which a fast clock may have set.
    pub ttl_ms: Option<i64>,
    /// The value that a field without `expires_ms` gets after `ttl_ms`. It keeps its precedence.
    pub tombstone: Option<Vec<u8>>,
    /// The precedence of a view's field. A field stored before `metadata.version` 8 has none.
    pub precedence: Option<Precedence>,
}

/// Orders the values that different partitions give to a field, since a view follows each partition
/// on its own. A change has no effect if the field has a greater precedence from another partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Precedence {
    pub rank: u64,
    pub time_ms: i64,
}

/// The name and the fields that an entry had.
pub type DeletedEntry = (String, Vec<(String, Bytes)>);

#[derive(Debug, Clone, Copy)]
pub struct Claim<'a> {
    pub owner: ConnectionId,
    /// The owner that the claim may fence.
    pub replaces: Option<ConnectionId>,
    /// The user who claims the entry. An entry belongs to the user who created it. `None` claims
    /// the entry of any user, and creates none.
    pub user: Option<&'a str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Claimed {
    Granted(Vec<(String, Bytes)>),
    HeldBy(ConnectionId),
    /// The claim was refused: see [`Claim::user`].
    Refused,
    /// The entry does not exist, and the user's other entries take all that the user may store.
    Full,
}

/// The ownership of an entry after a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnershipChange {
    Keep,
    /// The entry has no owner, and is due at this time, in milliseconds since the Unix epoch.
    ReleaseUntil(i64),
    Delete,
}

#[derive(Debug, Clone)]
pub struct OwnedWrite {
    pub owner: ConnectionId,
    /// A number that increases with each write of the owner, from 1, so that a late repetition has
    /// no effect.
    pub sequence: u64,
    pub changes: Vec<FieldChange>,
    pub ownership: OwnershipChange,
}

/// The effect of a partition's records on a view. It applies if the view ends within `offsets`.
#[derive(Debug, Clone)]
pub struct ViewUpdate {
    pub partition: u32,
    pub offsets: Range<i64>,
    pub changes: Vec<FieldChange>,
}

impl ViewUpdate {
    /// Stands for the records of another topic. Such an update applies wherever the view ends, and
    /// only the precedences of its changes can keep it out.
    pub const OTHER_TOPIC: u32 = u32::MAX;
}

#[derive(Debug, Clone, Default)]
pub struct ViewPage {
    /// The offset at which the view ends in each partition. The default is 0.
    pub ends: BTreeMap<u32, i64>,
    /// The approximate memory of the whole view.
    pub bytes: u64,
    pub fields: Vec<(String, Bytes)>,
    pub has_more: bool,
}

pub trait KeyedStore: Send + Sync + 'static {
    /// Creates an owner for work that has no client.
    /// [`Connections::call`](crate::Connections::call) treats it as a connection that has ended.
    fn new_owner(&self) -> BoxFuture<'_, Result<ConnectionId>>;

    /// Claims an entry for a new owner. An existing entry stays due, or soon becomes due, until the
    /// new owner writes to it.
    fn claim_entry<'a>(
        &'a self,
        key: EntryKey<'a>,
        claim: Claim<'a>,
    ) -> BoxFuture<'a, Result<Claimed>>;

    /// Writes to an entry as its owner. Returns `false` if the writer is no longer the owner.
    fn write_entry<'a>(
        &'a self,
        key: EntryKey<'a>,
        write: OwnedWrite,
    ) -> BoxFuture<'a, Result<bool>>;

    /// Returns whether the user of an entry may store no more. Writes are accepted regardless,
    /// because an owner must be able to save its progress.
    fn is_full<'a>(&'a self, key: EntryKey<'a>) -> BoxFuture<'a, Result<bool>>;

    /// Returns a channel with the names of the entries that this broker coordinates, and that are
    /// due or whose owner's broker session seems to have ended. A name repeats every few seconds
    /// for as long as that holds. Every broker must listen, with one receiver for each table.
    fn due_entries(&self, table: &'static str) -> mpsc::Receiver<String>;

    /// Returns a channel with the entries that this broker has deleted without their owners: for an
    /// administrator, or because their user was removed. Each table has one receiver, whose backlog
    /// is bounded by the size of the store.
    fn deleted_entries(&self, table: &'static str) -> mpsc::UnboundedReceiver<DeletedEntry>;

    /// Applies an update to a view, and returns a page without fields. A view of another topic is
    /// emptied first.
    fn update_view<'a>(
        &'a self,
        key: EntryKey<'a>,
        topic_id: [u8; 16],
        update: ViewUpdate,
    ) -> BoxFuture<'a, Result<ViewPage>>;

    /// Reads the first fields of a view from the first of `names` on, and before the second.
    /// The store may
    /// omit the names that `filter` does not [cover](covers_levels), so the caller must check the rest.
    /// A page that others follow is never empty. The call waits until the empty `charge` covers the page.
    fn read_view<'a>(
        &'a self,
        key: EntryKey<'a>,
        topic_id: [u8; 16],
        names: (String, Option<String>),
        filter: Option<String>,
        charge: Charge,
    ) -> BoxFuture<'a, Result<(ViewPage, Charge)>>;
}

/// Returns whether an MQTT topic filter matches every name that `inner` matches. `inner` is a name or a
/// filter. The rule that a leading wildcard does not match names that begin with `$` is not applied.
pub fn covers_levels(filter: &str, inner: &str) -> bool {
    let is_separator = |byte: &u8| *byte == b'/';
    let mut rest = inner.as_bytes().split(is_separator);
    for level in filter.as_bytes().split(is_separator) {
        match (level, rest.next()) {
            (b"#", _) => return true,
            (b"+", Some(other)) if other != b"#" => {}
            (level, Some(other)) if level == other => {}
            _ => return false,
        }
    }
    rest.next().is_none()
}
