//! Errors, their kinds and their codes.

use std::fmt::Display;
use std::sync::Arc;

use tidelog_client::*;

use super::any;

fn errors(error: Error) {
    fn is_an_error<T: std::error::Error + Clone + Send + Sync>(_: &T) {}
    is_an_error(&error);
    let _: (Option<ErrorCode>, bool) = (error.code(), error.is_transient());
    match error {
        Error::NoBroker {
            addresses, last, ..
        } => {
            let _: [String; 2] = [addresses, last];
        }
        Error::Connection {
            address, reason, ..
        }
        | Error::Authentication {
            address, reason, ..
        }
        | Error::Malformed { address, reason } => {
            let _: (Arc<str>, String) = (address, reason);
        }
        Error::Unsupported { address, api } => {
            let _: (Arc<str>, i16) = (address, api);
        }
        Error::Broker {
            what,
            code,
            message,
        } => {
            let _: (String, ErrorCode, Option<String>) = (what, code, message);
        }
        Error::UnknownTopic { topic } => {
            let _: String = topic;
        }
        Error::UnknownPartition {
            topic,
            partition,
            count,
        } => {
            let _: (String, i32, usize) = (topic, partition, count);
        }
        Error::NoLeader { topic, partition } => {
            let _: (String, i32) = (topic, partition);
        }
        Error::Timeout {
            what,
            waited_ms,
            last,
        } => {
            let _: (String, u64, String) = (what, waited_ms, last);
        }
        Error::Uncertain {
            topic,
            partition,
            reason,
        } => {
            let _: (String, i32, String) = (topic, partition, reason);
        }
        Error::RecordTooLarge {
            bytes,
            limit,
            setting,
        } => {
            let _: (usize, usize, &'static str) = (bytes, limit, setting);
        }
        Error::DamagedBatch {
            topic,
            partition,
            offset,
            reason,
        } => {
            let _: (String, i32, i64, String) = (topic, partition, offset, reason);
        }
        Error::Config { setting, reason } => {
            let _: (&'static str, String) = (setting, reason);
        }
        Error::Closed => {}
        Error::Fenced { what, code } => {
            let _: (String, ErrorCode) = (what, code);
        }
        Error::TransactionFailed { reason } | Error::TransactionUncertain { reason } => {
            let _: String = reason;
        }
        Error::Rebalanced { group, code } => {
            let _: (String, ErrorCode) = (group, code);
        }
        _ => {}
    }
}

fn record_errors(error: Error) {
    let _: Option<RecordLimit> = error.record_limit();
    let _: bool = error.blames_record();
    let value: RecordLimit = any();
    let _: String = value.topic;
    let _: &'static str = value.setting;
    let _: usize = value.bytes;
    if let Error::LockLost {
        topic,
        partition,
        offset,
        reason,
        ..
    } = error
    {
        let _: (String, i32, i64, String) = (topic, partition, offset, reason);
    }
}

fn position_errors(error: Error) {
    match error {
        Error::Truncated {
            topic,
            partition,
            position,
            divergent_offset,
            ..
        } => {
            let _: (String, i32, i64, i64) = (topic, partition, position, divergent_offset);
        }
        Error::TopicRecreated {
            topic, partition, ..
        } => {
            let _: (String, i32) = (topic, partition);
        }
        _ => {}
    }
}

fn kinds(error: Error, of_registry: schemas::Error) {
    let _: Option<ErrorKind> = error.kind();
    let _: Option<ErrorKind> = of_registry.kind();
    let _: ErrorKind = ErrorKind::NoToken;
    let _: ErrorKind = ErrorKind::TlsRequired;
    let _: ErrorKind = ErrorKind::TlsNotOffered;
    let _: ErrorKind = ErrorKind::OtherProtocol;
    let _: ErrorKind = ErrorKind::SaslRequired;
    let _: ErrorKind = ErrorKind::Refused;
    let _: ErrorKind = ErrorKind::Disconnected;
    let _: ErrorKind = ErrorKind::NoResponse;
    let _: ErrorKind = ErrorKind::ClientCertificateRequired;
    let _: ErrorKind = ErrorKind::HandshakeRejected;
    let _: ErrorKind = ErrorKind::UnknownIssuer;
    let _: ErrorKind = ErrorKind::WrongHostName;
    let _: ErrorKind = ErrorKind::CertificateExpired;
    let _: ErrorKind = ErrorKind::InvalidCertificate;
    let _: ErrorKind = ErrorKind::ClientRejectedByProvider;
    let _: ErrorKind = ErrorKind::TokenRejected;
    let _: ErrorKind = ErrorKind::UnsupportedMechanism;
    let _: ErrorKind = ErrorKind::CredentialsRejected;
}

/// The numbers are Kafka's; the names are ours.
fn error_codes(code: ErrorCode) {
    let _: (i16, bool, bool) = (code.0, code.is_retriable(), code.is_unknown_topic());
    let _: &dyn Display = &code;
    let _ = [
        ErrorCode::OFFSET_OUT_OF_RANGE,
        ErrorCode::CORRUPT_MESSAGE,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::LEADER_NOT_AVAILABLE,
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::REQUEST_TIMED_OUT,
        ErrorCode::REPLICA_NOT_AVAILABLE,
        ErrorCode::NETWORK_EXCEPTION,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_COORDINATOR,
        ErrorCode::NOT_ENOUGH_REPLICAS,
        ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode::ILLEGAL_GENERATION,
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        ErrorCode::UNKNOWN_MEMBER_ID,
        ErrorCode::REBALANCE_IN_PROGRESS,
        ErrorCode::NOT_CONTROLLER,
        ErrorCode::UNSUPPORTED_VERSION,
        ErrorCode::TOPIC_ALREADY_EXISTS,
        ErrorCode::INVALID_REPLICA_ASSIGNMENT,
        ErrorCode::INVALID_REQUEST,
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode::DUPLICATE_SEQUENCE_NUMBER,
        ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::INVALID_TXN_STATE,
        ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        ErrorCode::CONCURRENT_TRANSACTIONS,
        ErrorCode::KAFKA_STORAGE_ERROR,
        ErrorCode::SASL_AUTHENTICATION_FAILED,
        ErrorCode::UNKNOWN_PRODUCER_ID,
        ErrorCode::NON_EMPTY_GROUP,
        ErrorCode::GROUP_ID_NOT_FOUND,
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode::INVALID_FETCH_SESSION_EPOCH,
        ErrorCode::LISTENER_NOT_FOUND,
        ErrorCode::FENCED_LEADER_EPOCH,
        ErrorCode::UNKNOWN_LEADER_EPOCH,
        ErrorCode::OFFSET_NOT_AVAILABLE,
        ErrorCode::MEMBER_ID_REQUIRED,
        ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
        ErrorCode::FENCED_INSTANCE_ID,
        ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
        ErrorCode::ELECTION_NOT_NEEDED,
        ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
        ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
        ErrorCode::UNSTABLE_OFFSET_COMMIT,
        ErrorCode::THROTTLING_QUOTA_EXCEEDED,
        ErrorCode::PRODUCER_FENCED,
        ErrorCode::UNKNOWN_TOPIC_ID,
        ErrorCode::BROKER_ID_NOT_REGISTERED,
        ErrorCode::INCONSISTENT_TOPIC_ID,
        ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
        ErrorCode::FENCED_MEMBER_EPOCH,
        ErrorCode::UNRELEASED_INSTANCE_ID,
        ErrorCode::UNSUPPORTED_ASSIGNOR,
        ErrorCode::STALE_MEMBER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE,
    ];
}
