//! The error that a client receives for a request or for one of its elements.

use kafka_protocol::error::ResponseError;

/// An error for a client: a Kafka error code and a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    pub error: ResponseError,
    pub message: String,
}

impl Refused {
    pub fn new(error: ResponseError, message: impl Into<String>) -> Refused {
        Refused {
            error,
            message: message.into(),
        }
    }
}
