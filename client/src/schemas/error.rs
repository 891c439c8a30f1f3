//! Why a call to a registry fails.

use crate::error_kind::ErrorKind;
use tidelog_schemas::{CodecError, SchemaError};

/// The result of a call to a registry.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The values of `error_code` that callers commonly act on.
pub mod codes {
    /// The subject does not exist.
    pub const SUBJECT_NOT_FOUND: u32 = 40401;
    /// The subject has no such version.
    pub const VERSION_NOT_FOUND: u32 = 40402;
    /// No schema has this id, or the subject does not have this schema.
    pub const SCHEMA_NOT_FOUND: u32 = 40403;
    /// The subject is already soft-deleted.
    pub const SUBJECT_SOFT_DELETED: u32 = 40404;
    /// The version is already soft-deleted.
    pub const VERSION_SOFT_DELETED: u32 = 40406;
    /// The subject has no configuration of its own.
    pub const CONFIG_NOT_FOUND: u32 = 40408;
    /// The subject has no mode of its own.
    pub const MODE_NOT_FOUND: u32 = 40409;
    /// The schema is invalid.
    pub const INVALID_SCHEMA: u32 = 42201;
    /// The mode does not permit the operation.
    pub const NOT_PERMITTED: u32 = 42205;
    /// Another schema references the version.
    pub const REFERENCED: u32 = 42206;
}

/// Why a call to a registry fails. No message contains a password or a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A URL, a CA file, the credentials or an argument cannot be used.
    #[error("{0}")]
    Config(String),
    /// No registry responded.
    #[error("cannot reach the schema registry: {reason}")]
    #[non_exhaustive]
    Unreachable {
        /// Each address and its failure.
        reason: String,
        /// The cause, if it is a known one. Of several causes, this is the most informative.
        kind: Option<ErrorKind>,
    },
    /// The registry responded with an error.
    #[error("{message} (error {code})")]
    Rejected {
        /// The HTTP status, such as 409 for an incompatible schema.
        status: u16,
        /// The registry's `error_code`; see [`codes`].
        code: u32,
        /// The registry's explanation.
        message: String,
    },
    /// The response is not one of a schema registry.
    #[error("unexpected response from the schema registry: {0}")]
    InvalidResponse(String),
    /// A schema cannot be parsed, lacks a referenced schema, or exceeds a limit.
    #[error(transparent)]
    Schema(#[from] SchemaError),
    /// A value does not match its schema.
    #[error(transparent)]
    Codec(#[from] CodecError),
}

impl Error {
    /// Creates an [`Error::Unreachable`], as a [`Transport`](super::Transport) returns it.
    pub fn unreachable(reason: impl Into<String>, kind: impl Into<Option<ErrorKind>>) -> Error {
        Error::Unreachable {
            reason: reason.into(),
            kind: kind.into(),
        }
    }

    /// Why no registry has responded, if that is the error and its cause is a known one.
    pub fn kind(&self) -> Option<ErrorKind> {
        match self {
            Error::Unreachable { kind, .. } => *kind,
            _ => None,
        }
    }

    /// The registry's `error_code`, if it rejected the request.
    pub fn code(&self) -> Option<u32> {
        match self {
            Error::Rejected { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// The HTTP status, if the registry rejected the request.
    pub fn status(&self) -> Option<u16> {
        match self {
            Error::Rejected { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Whether the subject, version or schema does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(
            self.code(),
            Some(codes::SUBJECT_NOT_FOUND | codes::VERSION_NOT_FOUND | codes::SCHEMA_NOT_FOUND)
        )
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self, Error::Unreachable { .. }) || self.status().is_some_and(is_transient_status)
    }
}

pub(super) fn is_transient_status(status: u16) -> bool {
    matches!(status, 408 | 429 | 500 | 502..=599)
}
