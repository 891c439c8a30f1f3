//! Tells a change that was refused from one that may have happened.

use tidelog_client::{Error, ErrorCode};

const UNKNOWN_SERVER_ERROR: ErrorCode = ErrorCode(-1);

/// Whether the one change that has failed with this error may have taken effect, or still may.
#[must_use]
pub fn is_unknown(error: &Error) -> bool {
    match error {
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
