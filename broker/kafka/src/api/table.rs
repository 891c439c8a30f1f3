//! The description of an API: its versions, required permissions and handler.

use super::context::RequestContext;
use crate::wire::layout::Shape;
use crate::wire::response::{Head, ResponseFuture, codec_version};
use bytes::{Buf, Bytes};
use kafka_protocol::protocol::{Decodable, Message};
use tidelog_broker_metadata::acl::Permission;

/// One API.
pub struct Api {
    /// The API key.
    pub key: i16,
    /// Kafka's name of the request type.
    pub request: &'static str,
    /// The lowest and highest supported version.
    pub versions: (i16, i16),
    /// The permissions that the handler may check, depending on the request.
    pub needs: &'static [Permission],
    pub layout: &'static Shape,
    /// Returns the request header version for an API version.
    pub header_version: fn(i16) -> i16,
    /// Decodes a request and starts its handler.
    pub start: fn(RequestContext, Head, Bytes) -> Result<ResponseFuture, String>,
    /// Only decodes a request. Returns the number of trailing bytes.
    pub skim: fn(Head, Bytes) -> Result<usize, String>,
}

impl Api {
    /// Kafka's name of the API.
    pub fn name(&self) -> &'static str {
        self.request.strip_suffix("Request").unwrap_or(self.request)
    }

    pub fn supports(&self, version: i16) -> bool {
        let (lowest, newest) = self.versions;
        (lowest..=newest).contains(&version)
    }
}

/// Declares a module's APIs, one per line: `Request, highest version, file, [permissions];`. A
/// `handle` function takes a request and returns the response. `file::start` sees requests in
/// arrival order and encodes the response itself. `file::try_handle` is like `handle`, but fails if
/// its response grows too large (see `entries`).
macro_rules! apis {
    ($($request:ident, $newest:literal, $file:ident $(:: $start:ident)?, [$($operation:ident $resource:ident),*];)*) => {
        pub const APIS: &[$crate::api::table::Api] = &[$(
            $crate::api::table::Api {
                key: <$request as kafka_protocol::protocol::Request>::KEY,
                request: stringify!($request),
                versions: (
                    <$request as kafka_protocol::protocol::Message>::VERSIONS.min,
                    $newest,
                ),
                needs: &[$(tidelog_broker_metadata::acl::Permission {
                    operation: tidelog_broker_metadata::acl::Operation::$operation,
                    resource: tidelog_broker_metadata::acl::ResourceType::$resource,
                }),*],
                layout: &<$request as $crate::wire::layout::Layout>::LAYOUT,
                header_version: <$request as kafka_protocol::protocol::HeaderVersion>::header_version,
                start: |context, head, body| {
                    let decoded = $crate::api::table::decode::<$request>(head, body);
                    let (request, left) = decoded?;
                    $crate::api::table::note_rest(stringify!($request), head, left);
                    Ok($crate::api::table::begin!(
                        $($start)? $file, context, head, request
                    ))
                },
                skim: |head, body| {
                    let decoded = $crate::api::table::decode::<$request>(head, body);
                    decoded.map(|(_, left)| left)
                },
            }
        ),*];
    };
}

/// Decodes a request, and returns it with the number of trailing bytes. The decoder allocates
/// according to the counts that it reads, so `dispatch::parse` must have checked them.
pub fn decode<M: Decodable + Message>(head: Head, mut body: Bytes) -> Result<(M, usize), String> {
    let version = codec_version::<M>(head.version);
    let request = M::decode(&mut body, version).map_err(|e| format!("malformed: {e}"))?;
    Ok((request, body.remaining()))
}

/// Logs trailing bytes. Kafka ignores them, and librdkafka leaves three after a Metadata v13
/// request for all topics.
pub fn note_rest(request: &str, head: Head, left: usize) {
    if left > 0 {
        tracing::debug!("{request} v{} has {left} trailing bytes", head.version);
    }
}

macro_rules! begin {
    (start $file:ident, $context:ident, $head:ident, $request:ident) => {
        $file::start($context, $head, $request)
    };
    (try_handle $file:ident, $context:ident, $head:ident, $request:ident) => {
        Box::pin(async move {
            let response = $file::try_handle(&$context, $request, $head.version).await?;
            $head.encode(&response).map(Some)
        })
    };
    ($file:ident, $context:ident, $head:ident, $request:ident) => {
        Box::pin(async move {
            let response = $file::handle(&$context, $request, $head.version).await;
            $head.encode(&response).map(Some)
        })
    };
}

pub(super) use {apis, begin};
