//! RPC messages about the connections of protocol adapters.

use bytes::Bytes;

/// A request to the broker that holds the connections. The sender has authorized the request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConnectionsRequest {
    /// Restricts the request to the connections of this user.
    #[prost(string, optional, tag = "1")]
    pub user: Option<String>,
    /// The broker session of the connection to close or call. With the next field, it forms the
    /// connection's id.
    #[prost(uint64, tag = "2")]
    pub broker_session: u64,
    #[prost(uint64, tag = "3")]
    pub number: u64,
    #[prost(oneof = "ConnectionsOperation", tags = "4, 5, 6, 7")]
    pub operation: Option<ConnectionsOperation>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ConnectionsOperation {
    #[prost(message, tag = "4")]
    List(()),
    /// Closes the connection with this reason.
    #[prost(string, tag = "5")]
    Close(String),
    #[prost(bytes = "bytes", tag = "6")]
    Call(Bytes),
    /// Gets a response if a connection has claimed this name.
    #[prost(string, tag = "7")]
    FindClaim(String),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ConnectionsReply {
    #[prost(message, repeated, tag = "1")]
    pub connections: Vec<ConnectionRecord>,
    /// The response, which is set if the connection that was closed or called exists.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub response: Option<Bytes>,
}

/// The wire form of [`tidelog_messaging::ConnectionInfo`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConnectionRecord {
    #[prost(uint64, tag = "1")]
    pub broker_session: u64,
    #[prost(uint64, tag = "2")]
    pub number: u64,
    #[prost(string, tag = "3")]
    pub protocol: String,
    #[prost(string, tag = "4")]
    pub user: String,
    #[prost(string, tag = "5")]
    pub address: String,
    #[prost(string, tag = "6")]
    pub namespace: String,
    #[prost(string, tag = "7")]
    pub listener: String,
    #[prost(bool, tag = "8")]
    pub is_encrypted: bool,
    #[prost(string, tag = "9")]
    pub mechanism: String,
    #[prost(int64, tag = "10")]
    pub connected_ms: i64,
    #[prost(bytes = "bytes", tag = "11")]
    pub client_properties: Bytes,
    #[prost(uint32, tag = "12")]
    pub heartbeat_seconds: u32,
    #[prost(uint32, tag = "13")]
    pub frame_bytes_max: u32,
    #[prost(uint32, tag = "14")]
    pub channels_max: u32,
    #[prost(bool, tag = "15")]
    pub is_blocked: bool,
    #[prost(uint64, tag = "16")]
    pub received_bytes: u64,
    #[prost(uint64, tag = "17")]
    pub sent_bytes: u64,
    #[prost(message, repeated, tag = "18")]
    pub channels: Vec<ChannelRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ChannelRecord {
    #[prost(uint32, tag = "1")]
    pub number: u32,
    #[prost(bool, tag = "2")]
    pub has_confirms: bool,
    #[prost(bool, tag = "3")]
    pub is_transactional: bool,
    #[prost(uint32, tag = "4")]
    pub prefetch: u32,
    #[prost(uint32, tag = "5")]
    pub global_prefetch: u32,
    #[prost(uint64, tag = "6")]
    pub unacknowledged: u64,
    #[prost(uint64, tag = "7")]
    pub unconfirmed: u64,
    #[prost(message, repeated, tag = "8")]
    pub consumers: Vec<ChannelConsumerRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ChannelConsumerRecord {
    #[prost(string, tag = "1")]
    pub tag: String,
    #[prost(string, tag = "2")]
    pub queue: String,
    #[prost(bool, tag = "3")]
    pub needs_acknowledgements: bool,
    #[prost(bool, tag = "4")]
    pub is_exclusive: bool,
    #[prost(uint32, tag = "5")]
    pub prefetch: u32,
    #[prost(bytes = "bytes", tag = "6")]
    pub arguments: Bytes,
}
