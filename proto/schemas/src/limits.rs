//! The limits on schemas and records. Input beyond them is an error.

/// The size of one schema's text.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The number of schemas that one schema references, directly or indirectly.
pub const DEPENDENCIES_MAX: usize = 1_000;
/// The size of a schema together with all its dependencies.
pub const TOTAL_BYTES_MAX: usize = 8 << 20;
/// The nesting of a schema's text, and of a record.
pub const DEPTH_MAX: usize = 100;
/// The size of a record's JSON form.
pub const JSON_BYTES_MAX: usize = 16 << 20;
/// The comparisons of one compatibility check.
pub const COMPARISONS_MAX: usize = 2_000_000;
/// The reasons that one compatibility check reports. It stops after this many.
pub const INCOMPATIBILITIES_MAX: usize = 100;
