//! Limits on one request and its response, as listed in `docs/reference/limits.md`.
//!
//! A request that exceeds one closes its connection. Kafka does the same for
//! `socket.request.max.bytes`, and the protocol has no error that fits every API.

/// Array elements and unknown tagged fields in one request, at all depths together.
pub const ELEMENTS_MAX: usize = 250_000;
/// String bytes in one request. A string counts once more for each element nested in its struct,
/// because handlers and error messages repeat a topic's name for each of its partitions.
pub const TEXT_BYTES_MAX: usize = 64 << 20;
/// Size of any request but Produce. Handlers copy the contents of these requests.
pub const REQUEST_BYTES_MAX: usize = 32 << 20;
/// Size of a response, not counting fetched records.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The limit that a request or its response exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Exceeded {
    #[error("the request has more than {ELEMENTS_MAX} array elements; split it")]
    Elements,
    #[error(
        "the request has more than {TEXT_BYTES_MAX} bytes of names, counting each name once for \
         every element below it; split it"
    )]
    Text,
    #[error("the request is larger than {REQUEST_BYTES_MAX} bytes; split it")]
    Request,
    #[error("the response would be larger than {RESPONSE_BYTES_MAX} bytes; split the request")]
    Response,
    #[error(
        "the user's other requests and responses are using its whole share of client.memory.max.bytes"
    )]
    ResponseMemory,
}
