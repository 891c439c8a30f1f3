//! Why a schema or a record is rejected.

use std::fmt;

/// Why a schema cannot be parsed or compared.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The text is not a valid schema. The message says where and why.
    #[error("{0}")]
    Invalid(String),
    /// The schema exceeds one of the [limits](crate::limits), which the message names.
    #[error("{0}")]
    TooLarge(String),
}

/// Why a record cannot be converted from or to JSON. The message names the field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CodecError(pub String);

/// A reason why one schema cannot read the records of another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// A stable name for the rule, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub kind: &'static str,
    /// The field, such as `Order.lines.price`.
    pub path: String,
    /// The reason, in terms of "the reader" and "the writer".
    pub reason: String,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} ({})", self.path, self.reason, self.kind)
    }
}
