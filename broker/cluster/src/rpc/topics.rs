//! The calls of adapters to the leader of a plain topic's partition. Each gets a
//! [`QueueReply`](super::QueueReply). [`tidelog_messaging::Topics`] explains the fields.

use bytes::Bytes;

#[derive(Clone, PartialEq, prost::Message)]
pub struct TopicRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    #[prost(oneof = "TopicCall", tags = "3, 4, 5, 6, 7, 8, 9, 10")]
    pub call: Option<TopicCall>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum TopicCall {
    #[prost(bytes = "bytes", tag = "3")]
    Append(Bytes),
    /// Appends the records that the log does not have yet. The reply's `offsets` has one offset
    /// that is above all the records. If `offsets` is empty, the search is unfinished: the caller
    /// repeats it from `next_offset`, without the records at the indexes `refused`.
    #[prost(message, tag = "4")]
    AppendOnce(AppendOnce),
    /// Returns the partition's offsets. The reply is the range from the first element of `offsets`
    /// to `next_offset`. An optional second element is the high watermark.
    #[prost(message, tag = "5")]
    Offsets(()),
    /// Scans a range of offsets. The reply has the examined range, as for `Offsets`.
    #[prost(message, tag = "6")]
    Scan(Scan),
    /// Finds entries by their ids. The reply's `offsets` has the offset of the first record at or
    /// after each id.
    #[prost(message, tag = "7")]
    Locate(tidelog_messaging::EntryIds),
    /// Trims a stream. The reply's `next_offset` is the number of removed entries. Its `offsets` has
    /// that number too if it is known to cover all attempts of the call.
    #[prost(message, tag = "8")]
    Trim(tidelog_messaging::Trim),
    /// Deletes single entries. The reply is like that for `Trim`.
    #[prost(message, tag = "9")]
    Delete(DeleteEntries),
    /// Counts deleted entries. The reply's `next_offset` is the number of deleted entries from this
    /// offset on, and its `offsets` has the offset and the timestamp of the last deleted one.
    #[prost(int64, tag = "10")]
    CountDeleted(i64),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendOnce {
    #[prost(string, tag = "1")]
    pub writer: String,
    #[prost(int64, tag = "2")]
    pub since: i64,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub records: Vec<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteEntries {
    #[prost(message, repeated, tag = "1")]
    pub ids: Vec<tidelog_messaging::EntryId>,
    /// The same for all attempts.
    #[prost(fixed64, optional, tag = "2")]
    pub call_id: Option<u64>,
}

/// A scan of a range of offsets. An empty condition selects every record.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Scan {
    #[prost(int64, tag = "1")]
    pub from: i64,
    #[prost(int64, tag = "2")]
    pub until: i64,
    #[prost(string, repeated, tag = "3")]
    pub key_paths: Vec<String>,
    #[prost(bytes = "bytes", tag = "4")]
    pub containing: Bytes,
    /// Like [`StreamRead::bytes_max`](super::StreamRead::bytes_max).
    #[prost(uint64, optional, tag = "5")]
    pub bytes_max: Option<u64>,
}
