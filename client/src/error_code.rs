//! The error codes of the Kafka protocol, and the table of retriable ones.

use kafka_protocol::error::ResponseError;
use std::fmt;

/// An error code of the Kafka protocol, as a broker sent it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ErrorCode(pub i16);

macro_rules! codes {
    ($($name:ident = $code:literal $doc:literal,)*) => {
        impl ErrorCode {
            $(#[doc = $doc] pub const $name: ErrorCode = ErrorCode($code);)*
        }
    };
}

codes! {
    OFFSET_OUT_OF_RANGE = 1 "The offset is before the log start offset or past the log end.",
    CORRUPT_MESSAGE = 2 "A batch arrived with a wrong checksum.",
    UNKNOWN_TOPIC_OR_PARTITION = 3 "The broker does not know the topic or partition, possibly only not yet.",
    LEADER_NOT_AVAILABLE = 5 "A leader is being elected.",
    NOT_LEADER_OR_FOLLOWER = 6 "Another broker leads the partition.",
    REQUEST_TIMED_OUT = 7 "The broker did not complete the request in time.",
    REPLICA_NOT_AVAILABLE = 9 "The replica is currently unavailable.",
    MESSAGE_TOO_LARGE = 10 "A batch exceeds the topic's `max.message.bytes`.",
    NETWORK_EXCEPTION = 13 "A connection between brokers was lost.",
    COORDINATOR_LOAD_IN_PROGRESS = 14 "The coordinator is still loading its state.",
    COORDINATOR_NOT_AVAILABLE = 15 "No coordinator is currently available.",
    NOT_COORDINATOR = 16 "Another broker is the coordinator.",
    RECORD_LIST_TOO_LARGE = 18 "A batch exceeds the topic's `segment.bytes`.",
    NOT_ENOUGH_REPLICAS = 19 "Too few replicas are in sync; nothing was written.",
    NOT_ENOUGH_REPLICAS_AFTER_APPEND = 20 "Too few replicas are in sync; only the leader has written the batch.",
    ILLEGAL_GENERATION = 22 "The group has rebalanced without this member.",
    INCONSISTENT_GROUP_PROTOCOL = 23 "The members of the group have no assignor in common.",
    UNKNOWN_MEMBER_ID = 25 "The member is not, or is no longer, in the group.",
    REBALANCE_IN_PROGRESS = 27 "The group is rebalancing; the member must rejoin.",
    TOPIC_AUTHORIZATION_FAILED = 29 "The client is not authorized for the operation on the topic.",
    GROUP_AUTHORIZATION_FAILED = 30 "The client is not authorized for the operation on the group.",
    CLUSTER_AUTHORIZATION_FAILED = 31 "The client is not authorized for the operation on the cluster.",
    INVALID_TIMESTAMP = 32 "A record's timestamp is outside the range that the topic accepts.",
    UNSUPPORTED_SASL_MECHANISM = 33 "The broker does not support the SASL mechanism.",
    ILLEGAL_SASL_STATE = 34 "The request is not valid in the current SASL state.",
    INVALID_CONFIG = 40 "A config is unknown or its value is invalid.",
    NOT_CONTROLLER = 41 "Another broker is the controller.",
    UNSUPPORTED_VERSION = 35 "The broker does not support this version of the API.",
    TOPIC_ALREADY_EXISTS = 36 "The topic already exists.",
    INVALID_REPLICA_ASSIGNMENT = 39 "The replica list is empty, has duplicates, or names an unknown broker.",
    INVALID_REQUEST = 42 "The request is inconsistent with itself or with the cluster's state; see the message.",
    POLICY_VIOLATION = 44 "The topic's or cluster's configuration does not allow the operation.",
    OUT_OF_ORDER_SEQUENCE_NUMBER = 45 "A batch before this one is missing.",
    DUPLICATE_SEQUENCE_NUMBER = 46 "The batch is a duplicate, but too old for the broker to report its offset.",
    INVALID_PRODUCER_EPOCH = 47 "The producer was fenced by a newer producer with the same ID.",
    INVALID_TXN_STATE = 48 "The operation is not valid in the transaction's current state.",
    INVALID_PRODUCER_ID_MAPPING = 49 "The producer ID does not belong to the transactional ID.",
    CONCURRENT_TRANSACTIONS = 51 "The previous transaction is still completing.",
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53 "The client is not authorized to use the transactional ID.",
    SECURITY_DISABLED = 54 "Authorization is disabled on the cluster.",
    OPERATION_NOT_ATTEMPTED = 55 "Nothing was done, because another part of the request failed.",
    KAFKA_STORAGE_ERROR = 56 "The broker's disk is full or has failed, or its remote storage cannot be read.",
    SASL_AUTHENTICATION_FAILED = 58 "The credentials are invalid.",
    UNKNOWN_PRODUCER_ID = 59 "The broker has no state for this producer.",
    DELEGATION_TOKEN_AUTH_DISABLED = 61 "Delegation tokens are disabled on the cluster.",
    DELEGATION_TOKEN_NOT_FOUND = 62 "The delegation token does not exist.",
    DELEGATION_TOKEN_OWNER_MISMATCH = 63 "Only its owner and renewers may change the token.",
    DELEGATION_TOKEN_REQUEST_NOT_ALLOWED = 64 "Token requests require a client that authenticated without a delegation token.",
    DELEGATION_TOKEN_AUTHORIZATION_FAILED = 65 "The client is not authorized for the operation on the delegation token.",
    DELEGATION_TOKEN_EXPIRED = 66 "The delegation token has expired.",
    INVALID_PRINCIPAL_TYPE = 67 "Only users can renew a delegation token.",
    NON_EMPTY_GROUP = 68 "The group has members.",
    GROUP_ID_NOT_FOUND = 69 "The group does not exist.",
    FETCH_SESSION_ID_NOT_FOUND = 70 "The fetch session was evicted.",
    INVALID_FETCH_SESSION_EPOCH = 71 "The request's fetch session epoch is out of sequence.",
    LISTENER_NOT_FOUND = 72 "The leader has no matching listener, possibly only not yet.",
    FENCED_LEADER_EPOCH = 74 "The request's leader epoch is older than the broker's.",
    UNKNOWN_LEADER_EPOCH = 75 "The request's leader epoch is newer than the broker's.",
    OFFSET_NOT_AVAILABLE = 78 "The new leader does not know the end of its log yet.",
    MEMBER_ID_REQUIRED = 79 "The member must rejoin with the member ID in the response.",
    PREFERRED_LEADER_NOT_AVAILABLE = 80 "The preferred leader is unavailable.",
    FENCED_INSTANCE_ID = 82 "The member was fenced by another member with the same instance ID.",
    ELIGIBLE_LEADERS_NOT_AVAILABLE = 83 "No replica is currently eligible to lead.",
    ELECTION_NOT_NEEDED = 84 "The replica to be elected is already the leader.",
    NO_REASSIGNMENT_IN_PROGRESS = 85 "The partition is not being reassigned.",
    GROUP_SUBSCRIBED_TO_TOPIC = 86 "Members of the group are subscribed to the topic.",
    INVALID_RECORD = 87 "A record failed the topic's validation, for example because it has no key.",
    UNSTABLE_OFFSET_COMMIT = 88 "A transaction that commits offsets is still open.",
    THROTTLING_QUOTA_EXCEEDED = 89 "A quota was exceeded; retry later.",
    PRODUCER_FENCED = 90 "The producer was fenced by a newer producer with the same transactional ID.",
    RESOURCE_NOT_FOUND = 91 "The user or its credential does not exist.",
    DUPLICATE_RESOURCE = 92 "The request names a user twice.",
    UNACCEPTABLE_CREDENTIAL = 93 "The user name is empty, or the iteration count is out of range.",
    UNKNOWN_TOPIC_ID = 100 "The broker does not know the topic ID, possibly only not yet.",
    BROKER_ID_NOT_REGISTERED = 102 "No broker with this ID is registered.",
    INCONSISTENT_TOPIC_ID = 103 "The topic was recreated with another ID.",
    TRANSACTIONAL_ID_NOT_FOUND = 105 "No coordinator knows the transactional ID.",
    FETCH_SESSION_TOPIC_ID_ERROR = 106 "The fetch session mixes topic names and IDs.",
    FENCED_MEMBER_EPOCH = 110 "The member's epoch was fenced; the member must rejoin.",
    UNRELEASED_INSTANCE_ID = 111 "The instance ID is still in use by another member.",
    UNSUPPORTED_ASSIGNOR = 112 "The broker has no such assignor.",
    STALE_MEMBER_EPOCH = 113 "The member has a newer epoch than the request.",
    TRANSACTION_ABORTABLE = 120 "The transaction has failed and must be aborted.",
    INVALID_RECORD_STATE = 121 "The record is not, or is no longer, acquired by this member.",
    SHARE_SESSION_NOT_FOUND = 122 "The share session was evicted.",
    INVALID_SHARE_SESSION_EPOCH = 123 "The request's share session epoch is out of sequence.",
    SHARE_SESSION_LIMIT_REACHED = 133 "The broker has reached its limit of share sessions.",
}

/// The retriable codes. These are Kafka's, minus `ELECTION_NOT_NEEDED`, plus
/// `CONCURRENT_TRANSACTIONS`.
const TRANSIENT: [ErrorCode; 31] = [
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
    ErrorCode::NOT_CONTROLLER,
    ErrorCode::CONCURRENT_TRANSACTIONS,
    ErrorCode::KAFKA_STORAGE_ERROR,
    ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
    ErrorCode::INVALID_FETCH_SESSION_EPOCH,
    ErrorCode::LISTENER_NOT_FOUND,
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::UNKNOWN_LEADER_EPOCH,
    ErrorCode::OFFSET_NOT_AVAILABLE,
    ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
    ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
    ErrorCode::UNSTABLE_OFFSET_COMMIT,
    ErrorCode::THROTTLING_QUOTA_EXCEEDED,
    ErrorCode::UNKNOWN_TOPIC_ID,
    ErrorCode::INCONSISTENT_TOPIC_ID,
    ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
    ErrorCode::SHARE_SESSION_NOT_FOUND,
    ErrorCode::INVALID_SHARE_SESSION_EPOCH,
    ErrorCode::SHARE_SESSION_LIMIT_REACHED,
];

impl ErrorCode {
    /// Returns `None` for code 0, which means success.
    pub(crate) fn of(code: i16) -> Option<ErrorCode> {
        (code != 0).then_some(ErrorCode(code))
    }

    /// Whether the same request may succeed later without intervention.
    pub fn is_retriable(self) -> bool {
        TRANSIENT.contains(&self)
    }

    /// Whether the responding broker does not know the topic, possibly because its metadata lags.
    pub fn is_unknown_topic(self) -> bool {
        self == Self::UNKNOWN_TOPIC_OR_PARTITION || self == Self::UNKNOWN_TOPIC_ID
    }

    /// Returns the topic config that the batch exceeded, if any. Smaller batches may be accepted.
    pub(crate) fn size_limit(self) -> Option<&'static str> {
        match self {
            Self::MESSAGE_TOO_LARGE => Some("max.message.bytes"),
            Self::RECORD_LIST_TOO_LARGE => Some("segment.bytes"),
            _ => None,
        }
    }

    /// Whether fewer replicas are in sync than `min.insync.replicas`.
    pub(crate) fn is_not_enough_replicas(self) -> bool {
        self == Self::NOT_ENOUGH_REPLICAS || self == Self::NOT_ENOUGH_REPLICAS_AFTER_APPEND
    }

    /// Whether the broker is not the coordinator, so that the coordinator must be looked up again.
    pub(crate) fn is_wrong_coordinator(self) -> bool {
        self == Self::NOT_COORDINATOR || self == Self::COORDINATOR_NOT_AVAILABLE
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match ResponseError::try_from_code(self.0) {
            Some(ResponseError::Unknown(code)) => write!(f, "error code {code}"),
            Some(error) => write!(f, "{error}"),
            None => f.write_str("None"),
        }
    }
}

impl fmt::Debug for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} ({})", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retriable_codes_match_kafka_with_two_exceptions() {
        for code in (1..=133).filter(|code| ![51, 84].contains(code)) {
            let kafka = ResponseError::try_from_code(code).is_some_and(|e| e.is_retriable());
            assert_eq!(ErrorCode(code).is_retriable(), kafka, "{code}");
        }
        assert!(ErrorCode::CONCURRENT_TRANSACTIONS.is_retriable());
    }
}
