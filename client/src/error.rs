//! The error type and its classification into retriable and fatal errors.

pub use crate::error_code::ErrorCode;
use crate::error_kind::{ErrorKind, Failure};
use kafka_protocol::messages::ApiKey;
use std::sync::Arc;

/// The error type of this crate. Cloning is cheap, because one failed batch fails many records.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No broker responded at any bootstrap address.
    #[error("no broker responded at {addresses}: {last}")]
    #[non_exhaustive]
    NoBroker {
        /// The addresses tried, as comma-separated `host:port`.
        addresses: String,
        /// The error of the addresses, or each address with its error if they differ.
        last: String,
        /// The cause, if it is a known one. Of several causes, this is the most informative.
        kind: Option<ErrorKind>,
    },
    /// A connection was lost or refused, or the peer violated the protocol.
    #[error("connection to {address}: {reason}")]
    #[non_exhaustive]
    Connection {
        /// `host:port` of the broker.
        address: Arc<str>,
        /// The socket or protocol error.
        reason: String,
        /// The cause, if it is a known one.
        kind: Option<ErrorKind>,
    },
    /// The broker failed to authenticate the client, or vice versa.
    #[error("authentication at {address}: {reason}")]
    #[non_exhaustive]
    Authentication {
        /// `host:port` of the broker.
        address: Arc<str>,
        /// The broker's message, or the problem with its certificate or SCRAM proof.
        reason: String,
        /// The cause, if it is a known one.
        kind: Option<ErrorKind>,
    },
    /// The broker and this client have no version of an API in common.
    #[error(
        "the broker at {address} supports no version of {} that this client supports; upgrade \
         the older of the two",
        api_name(.api)
    )]
    Unsupported {
        /// `host:port` of the broker.
        address: Arc<str>,
        /// The API key, such as 0 for Produce.
        api: i16,
    },
    /// A response cannot be decoded.
    #[error("malformed response from {address}: {reason}")]
    Malformed {
        /// `host:port` of the broker.
        address: Arc<str>,
        /// The part of the response that is malformed, and why.
        reason: String,
    },
    /// A broker returned an error code.
    #[error("{what}: {}", describe(.code, .message))]
    Broker {
        /// The operation and the name of its resource.
        what: String,
        /// Kafka's error code; see [`ErrorCode::is_retriable`].
        code: ErrorCode,
        /// The broker's error message, if the API has one.
        message: Option<String>,
    },
    /// The controller does not know the topic, or no broker knew it within `unknown_topic_timeout`.
    #[error("topic {topic:?} does not exist")]
    UnknownTopic {
        /// The requested topic name.
        topic: String,
    },
    /// The partition index is out of range.
    #[error("topic {topic:?} has no partition {partition}; it has {count}, numbered from 0")]
    UnknownPartition {
        /// The topic's name.
        topic: String,
        /// The requested partition index.
        partition: i32,
        /// The partition count. Valid indexes are in `[0, count)`.
        count: usize,
    },
    /// The partition currently has no leader.
    #[error("partition {topic}-{partition} has no leader")]
    NoLeader {
        /// The topic's name.
        topic: String,
        /// The partition index.
        partition: i32,
    },
    /// The deadline passed without a usable response.
    #[error("{what}: timed out after {waited_ms} ms; last error: {last}")]
    Timeout {
        /// The operation.
        what: String,
        /// Milliseconds since the call began, including all attempts and backoff.
        waited_ms: u64,
        /// Why the last attempt failed.
        last: String,
    },
    /// The outcome of a produce request is unknown: its response was lost or had a retriable error,
    /// and the producer has stopped retrying. Sending the records again could duplicate them.
    #[error("records for {topic}-{partition} may or may not have been written: {reason}")]
    Uncertain {
        /// The topic's name.
        topic: String,
        /// The partition index.
        partition: i32,
        /// How the response was lost.
        reason: String,
    },
    /// The record exceeds a size limit of this client.
    #[error("a record of {bytes} bytes exceeds the limit of {limit}; raise {setting}")]
    RecordTooLarge {
        /// The size of the key, value, headers and framing.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
        /// The client setting that sets the limit, such as `buffer_bytes`.
        setting: &'static str,
    },
    /// A fetched record batch is corrupt.
    #[error("corrupt record batch at {topic}-{partition} offset {offset}: {reason}")]
    DamagedBatch {
        /// The topic's name.
        topic: String,
        /// The partition index.
        partition: i32,
        /// The batch's base offset, or the requested offset if that is corrupt too. Seek past it to
        /// skip the batch.
        offset: i64,
        /// What is wrong with the batch.
        reason: String,
    },
    /// The partition has lost records that this consumer, or its group, has read: its new leader has
    /// a shorter or a different log (KIP-320). Only [`OffsetReset::Fail`](crate::OffsetReset::Fail)
    /// reports this, until the consumer seeks.
    #[error(
        "{topic}-{partition} was truncated: its log diverges at offset {divergent_offset} from the \
         records that were read up to offset {position}; seek to {divergent_offset} to continue"
    )]
    Truncated {
        /// The topic's name.
        topic: String,
        /// The partition index.
        partition: i32,
        /// The offset that the consumer would have read next.
        position: i64,
        /// The first offset whose record, if there is one now, is not the one that was read.
        divergent_offset: i64,
    },
    /// The topic was deleted and created again, so the consumer's position has no meaning in it. Only
    /// [`OffsetReset::Fail`](crate::OffsetReset::Fail) reports this, until the consumer seeks.
    #[error(
        "topic {topic:?} was deleted and created again, so the position in partition {partition} \
         is invalid; seek to continue"
    )]
    TopicRecreated {
        /// The topic's name.
        topic: String,
        /// The partition index.
        partition: i32,
    },
    /// A setting is invalid, or the call conflicts with the settings.
    #[error("{setting}: {reason}")]
    Config {
        /// The name of the configuration field or method.
        setting: &'static str,
        /// The problem and its remedy.
        reason: String,
    },
    /// The producer or consumer was closed before the operation completed.
    #[error("closed")]
    Closed,
    /// This client was fenced by another producer with the same transactional ID, or another member
    /// with the same instance ID. It cannot continue.
    #[error("{what} was fenced by another instance: {code}")]
    Fenced {
        /// The transactional ID or the group membership.
        what: String,
        /// The broker's error code.
        code: ErrorCode,
    },
    /// The transaction has failed and can only be aborted. Dropping it also aborts it.
    #[error("the transaction must be aborted: {reason}")]
    TransactionFailed {
        /// The first failure in the transaction.
        reason: String,
    },
    /// The outcome of the commit is unknown. The transaction still commits or aborts atomically.
    #[error("the outcome of the transaction commit is unknown: {reason}")]
    TransactionUncertain {
        /// How the response was lost.
        reason: String,
    },
    /// The group has assigned the partition to another member. Its offset was not committed, and that
    /// member reads the records again.
    #[error("the group {group:?} has rebalanced: {code}")]
    Rebalanced {
        /// The group ID.
        group: String,
        /// The coordinator's error code.
        code: ErrorCode,
    },
    /// This member no longer holds the record's acquisition lock, because the lock expired or the
    /// partition's leader changed. The record is redelivered to the share group unless its
    /// acknowledgement had already arrived.
    #[error("the lock of {topic}-{partition} offset {offset} is lost: {reason}")]
    LockLost {
        /// The topic's name.
        topic: String,
        /// The partition index.
        partition: i32,
        /// The record's offset.
        offset: i64,
        /// How the lock was lost.
        reason: String,
    },
}

const UNREADABLE: &str =
    "the broker cannot read the records from its disk or from remote storage; see the broker's log";

fn describe(code: &ErrorCode, message: &Option<String>) -> String {
    match message.as_deref() {
        Some(message) if !message.is_empty() => format!("{message} ({code})"),
        _ => code.to_string(),
    }
}

/// The result type of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Returns Kafka's name for an API key.
pub(crate) fn api_name(api: &i16) -> String {
    match ApiKey::try_from(*api) {
        Ok(known) => format!("{known:?}"),
        Err(()) => format!("API {api}"),
    }
}

impl Error {
    /// Creates an [`Error::Connection`]. The client retries if the function of
    /// [`Sasl::oauth_bearer`](crate::Sasl::oauth_bearer) returns one.
    pub fn connection(
        address: impl Into<Arc<str>>,
        reason: impl Into<String>,
        kind: impl Into<Option<ErrorKind>>,
    ) -> Error {
        Error::Connection {
            address: address.into(),
            reason: reason.into(),
            kind: kind.into(),
        }
    }

    /// Creates an [`Error::Authentication`], which the client does not retry.
    pub fn authentication(
        address: impl Into<Arc<str>>,
        reason: impl Into<String>,
        kind: impl Into<Option<ErrorKind>>,
    ) -> Error {
        Error::Authentication {
            address: address.into(),
            reason: reason.into(),
            kind: kind.into(),
        }
    }

    /// An [`Error::NoBroker`] with one failure for each address.
    pub(crate) fn no_broker(addresses: &[String], failures: &[Failure]) -> Error {
        let last = match failures {
            [] => "no address is configured".to_owned(),
            [first, rest @ ..] if rest.iter().all(|other| other.reason == first.reason) => {
                first.reason.clone()
            }
            _ => {
                let each = addresses.iter().zip(failures);
                let each =
                    each.map(|(address, failure)| format!("at {address}, {}", failure.reason));
                Vec::from_iter(each).join("; ")
            }
        };
        Error::NoBroker {
            addresses: addresses.join(", "),
            last,
            kind: ErrorKind::most_informative(failures),
        }
    }

    /// Returns the broker's error code, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Error::Broker { code, .. }
            | Error::Fenced { code, .. }
            | Error::Rebalanced { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns the cause of an [`Error::NoBroker`], an [`Error::Connection`] or an
    /// [`Error::Authentication`], if it is a known one. Unlike the messages, the kinds are stable.
    pub fn kind(&self) -> Option<ErrorKind> {
        match self {
            Error::NoBroker { kind, .. }
            | Error::Connection { kind, .. }
            | Error::Authentication { kind, .. } => *kind,
            _ => None,
        }
    }

    /// Whether the one change that has failed with this error may have taken effect, or still may.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        const UNKNOWN_SERVER_ERROR: ErrorCode = ErrorCode(-1);
        match self {
            Error::Timeout { .. }
            | Error::Connection { .. }
            | Error::Malformed { .. }
            | Error::Uncertain { .. }
            | Error::TransactionUncertain { .. } => true,
            Error::Broker { code, .. } => [
                ErrorCode::REQUEST_TIMED_OUT,
                ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
                ErrorCode::NETWORK_EXCEPTION,
                UNKNOWN_SERVER_ERROR,
            ]
            .contains(code),
            _ => false,
        }
    }

    /// Whether the error is retriable: the same call may succeed later without intervention.
    /// [`Error::Timeout`] is not, because the call has already used up its time for retries.
    pub fn is_transient(&self) -> bool {
        match self {
            Error::NoBroker { .. } | Error::Connection { .. } | Error::NoLeader { .. } => true,
            Error::Broker { code, .. } => code.is_retriable(),
            _ => false,
        }
    }

    /// Whether the error is a plain timeout, with no further cause.
    pub(crate) fn is_plain_timeout(&self) -> bool {
        match self {
            Error::Connection { kind, .. } => *kind == Some(ErrorKind::NoResponse),
            Error::Broker { code, message, .. } => {
                *code == ErrorCode::REQUEST_TIMED_OUT && message.is_none()
            }
            _ => false,
        }
    }

    /// Whether the topic does not exist or has not reached the responding broker yet.
    pub(crate) fn is_unknown_topic(&self) -> bool {
        match self {
            Error::UnknownTopic { .. } => true,
            Error::Broker { code, .. } => code.is_unknown_topic(),
            _ => false,
        }
    }

    /// Whether a metadata refresh may help.
    pub(crate) fn needs_metadata_refresh(&self) -> bool {
        self.is_transient() || matches!(self, Error::UnknownTopic { .. })
    }

    pub(crate) fn broker(what: impl Into<String>, code: ErrorCode) -> Error {
        Error::Broker {
            what: what.into(),
            code,
            message: None,
        }
    }

    /// `Err` unless `code` is 0.
    pub(crate) fn check(
        what: impl Into<String>,
        code: i16,
        message: Option<&str>,
    ) -> Result<(), Error> {
        match ErrorCode::of(code) {
            None => Ok(()),
            Some(code) => Err(Error::Broker {
                what: what.into(),
                code,
                message: message.map(str::to_owned),
            }),
        }
    }

    /// Like [`Error::check`], for a request that reads the log and whose response has no message.
    pub(crate) fn check_read(what: impl Into<String>, code: i16) -> Result<(), Error> {
        let is_unreadable = code == ErrorCode::KAFKA_STORAGE_ERROR.0;
        Error::check(what, code, is_unreadable.then_some(UNREADABLE))
    }

    /// Whether the broker's disk or remote storage has failed.
    pub(crate) fn is_storage_error(&self) -> bool {
        self.code() == Some(ErrorCode::KAFKA_STORAGE_ERROR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsupported_api_is_reported_by_name() {
        let message = |api| {
            let address = "b:9092".into();
            Error::Unsupported { address, api }.to_string()
        };
        assert!(message(49).contains("no version of AlterClientQuotas that"));
        assert!(message(-7).contains("no version of API -7 that"));
    }
}
