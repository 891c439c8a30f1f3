//! String conversions for messages.

use kafka_protocol::protocol::StrBytes;

/// Converts a string for a response.
pub fn text(s: impl Into<String>) -> StrBytes {
    StrBytes::from_string(s.into())
}

/// Copies a request's string so that it can outlive the request.
pub fn owned(s: Option<&StrBytes>) -> Option<String> {
    s.map(ToString::to_string)
}
