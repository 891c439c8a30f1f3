//! The limits that only Protobuf has. Most of them bound a linear search in `prost-reflect`.

use crate::error::SchemaError;

/// The nesting of message declarations, as in `protoc`, and of an option's value.
pub const NESTING_MAX: usize = 31;
/// The length of a full name or an import path.
pub const NAME_BYTES_MAX: usize = 512;
/// The messages, fields, enum values and so on of a schema with its dependencies.
pub const DEFINITIONS_MAX: usize = 100_000;
/// The extensions of a schema with its dependencies.
pub const EXTENSIONS_MAX: usize = 2_000;
/// The enum fields with a `default` in a schema with its dependencies.
pub const ENUM_DEFAULTS_MAX: usize = 2_000;
/// The imports of a schema with its dependencies. A public import counts wherever it is visible.
pub const IMPORTS_MAX: usize = 50_000;
/// The fields of one `oneof`.
pub const ONEOF_FIELDS_MAX: usize = 1_000;
/// The reserved and extension ranges of one message or enum.
pub const RANGES_MAX: usize = 1_000;

pub fn at_most(what: &str, actual: usize, limit: usize) -> Result<(), SchemaError> {
    if actual <= limit {
        return Ok(());
    }
    Err(SchemaError::TooLarge(format!(
        "the schema exceeds the limit of {limit} {what}"
    )))
}
