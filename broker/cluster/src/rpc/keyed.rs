//! RPCs to a shard of the keyed store. [`tidelog_messaging::KeyedStore`] explains the fields.

use bytes::Bytes;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, prost::Message)]
pub struct KeyedRequest {
    /// The entry's key, in the form `TABLE/NAME`.
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(oneof = "KeyedCall", tags = "2, 3, 4, 5, 6, 7, 8")]
    pub call: Option<KeyedCall>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum KeyedCall {
    #[prost(message, tag = "2")]
    Claim(ClaimCall),
    #[prost(message, tag = "3")]
    Write(WriteCall),
    #[prost(message, tag = "4")]
    Update(UpdateCall),
    #[prost(message, tag = "5")]
    Read(ReadCall),
    /// Imports records into a standby.
    #[prost(message, tag = "6")]
    Import(ImportCall),
    /// A broker that does not know this call sends no reply.
    #[prost(message, tag = "7")]
    List(ListCall),
    /// Never sent to another broker.
    #[prost(message, tag = "8")]
    Erase(EraseCall),
}

/// Handles one page of a view's fields for an erasure. The reply has the name of the next one.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EraseCall {
    /// The id of the order.
    #[prost(fixed64, tag = "1")]
    pub order: u64,
    #[prost(string, tag = "2")]
    pub from: String,
    /// Writes the fields again, instead of only removing the erased ones.
    #[prost(bool, tag = "3")]
    pub rewrites: bool,
}

/// Lists one page of a shard's entries: those of the table of the request's key, from that key on.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListCall {
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// Restricts the list to the entries of this user.
    #[prost(string, optional, tag = "2")]
    pub user: Option<String>,
    /// The field whose value is returned.
    #[prost(string, tag = "3")]
    pub field: String,
    /// The prefix of the fields that are counted.
    #[prost(string, tag = "4")]
    pub counted: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ListedEntry {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub user: String,
    #[prost(message, optional, tag = "3")]
    pub owner: Option<Owner>,
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
    #[prost(uint32, tag = "5")]
    pub count: u32,
    #[prost(uint64, tag = "6")]
    pub bytes: u64,
}

/// Writes the records of a standby's source. All belong to the shard of the request's key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ImportCall {
    #[prost(message, repeated, tag = "1")]
    pub records: Vec<tidelog_proto_link::KeyedRecord>,
}

/// The connection that owns an entry. This is also a stored format.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Owner {
    #[prost(uint64, tag = "1")]
    pub broker_session: u64,
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Field {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
    #[prost(int64, optional, tag = "3")]
    pub expires_ms: Option<i64>,
    #[prost(message, optional, tag = "4")]
    pub origin: Option<Origin>,
    #[prost(int64, optional, tag = "5")]
    pub ttl_ms: Option<i64>,
    /// See [`tidelog_messaging::FieldChange::tombstone`].
    #[prost(bytes = "vec", optional, tag = "6")]
    pub tombstone: Option<Vec<u8>>,
}

/// The partition that a view's field is from, and its [`tidelog_messaging::Precedence`]. This is
/// also a stored format.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Origin {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub rank: u64,
    #[prost(int64, tag = "3")]
    pub time_ms: i64,
}

impl Origin {
    /// Returns whether a field of this origin keeps its value despite a change from the origin
    /// `other`.
    pub fn outranks(self, other: Origin) -> bool {
        self.partition != other.partition && (self.rank, self.time_ms) > (other.rank, other.time_ms)
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ClaimCall {
    #[prost(message, required, tag = "1")]
    pub owner: Owner,
    #[prost(message, optional, tag = "2")]
    pub replaces: Option<Owner>,
    #[prost(string, optional, tag = "3")]
    pub user: Option<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct WriteCall {
    #[prost(message, required, tag = "1")]
    pub owner: Owner,
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    #[prost(message, repeated, tag = "3")]
    pub changes: Vec<Field>,
    #[prost(int64, optional, tag = "4")]
    pub release_until_ms: Option<i64>,
    #[prost(bool, tag = "5")]
    pub deletes: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct UpdateCall {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    #[prost(int64, tag = "3")]
    pub from: i64,
    #[prost(int64, tag = "4")]
    pub until: i64,
    #[prost(message, repeated, tag = "5")]
    pub changes: Vec<Field>,
}

impl UpdateCall {
    pub fn is_of_other_topic(&self) -> bool {
        self.partition == tidelog_messaging::ViewUpdate::OTHER_TOPIC
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadCall {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(string, tag = "2")]
    pub from: String,
    #[prost(string, optional, tag = "3")]
    pub until: Option<String>,
    /// A broker that does not know this field returns all names.
    #[prost(string, optional, tag = "4")]
    pub filter: Option<String>,
    /// Fields that take more than this together are withheld.
    #[prost(uint64, optional, tag = "5")]
    pub bytes_max: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct KeyedReply {
    /// Whether a claim, a write or an import was accepted, or whether an erasure has found the view.
    #[prost(bool, tag = "1")]
    pub is_accepted: bool,
    #[prost(message, optional, tag = "2")]
    pub holder: Option<Owner>,
    #[prost(message, repeated, tag = "3")]
    pub fields: Vec<Field>,
    #[prost(bool, tag = "4")]
    pub has_more: bool,
    #[prost(btree_map = "uint32, int64", tag = "5")]
    pub ends: BTreeMap<u32, i64>,
    #[prost(uint64, tag = "6")]
    pub bytes: u64,
    /// Whether the user has reached `mqtt.session.max.bytes.per.user`. It is set for a claim or a
    /// read.
    #[prost(bool, tag = "7")]
    pub is_full: bool,
    /// The reason why the shard serves no client, because another cluster does.
    #[prost(string, optional, tag = "8")]
    pub passive_reason: Option<String>,
    #[prost(message, repeated, tag = "9")]
    pub entries: Vec<ListedEntry>,
    /// The name of the first entry of a list's next page.
    #[prost(string, optional, tag = "10")]
    pub next: Option<String>,
    /// The size of the fields of a read, if they are withheld.
    #[prost(uint64, tag = "11")]
    pub withheld_bytes: u64,
    /// The number of fields that an erasure has removed.
    #[prost(uint64, tag = "12")]
    pub erased: u64,
}

impl KeyedReply {
    /// The memory that the fields take.
    pub fn field_bytes(&self) -> usize {
        let value_bytes = |field: &Field| field.value.as_ref().map_or(0, Bytes::len);
        let bytes = |field: &Field| size_of::<Field>() + field.name.len() + value_bytes(field);
        self.fields.iter().map(bytes).sum()
    }
}
