//! Request layouts for [`super::bounds_check`]. Each API's file declares its own, field by field in
//! Kafka's order. Tests compare it with the decoder in every version.

use Kind::Fixed;
pub use tidelog_proto_kafka::layout::{Field, Kind, Shape};

/// A request whose bytes can be validated before they are decoded.
pub trait Layout {
    const LAYOUT: Shape;
}

pub const BOOL: Field = Field::new(Fixed(1));
pub const INT8: Field = Field::new(Fixed(1));
pub const INT16: Field = Field::new(Fixed(2));
pub const INT32: Field = Field::new(Fixed(4));
pub const INT64: Field = Field::new(Fixed(8));
pub const UUID: Field = Field::new(Fixed(16));
pub const STRING: Field = Field::new(Kind::String);
pub const BYTES: Field = Field::new(Kind::Bytes);
pub const INT8S: Field = Field::new(Kind::Fixeds(1));
pub const INT32S: Field = Field::new(Kind::Fixeds(4));
pub const INT64S: Field = Field::new(Kind::Fixeds(8));
pub const STRINGS: Field = Field::new(Kind::Strings);

/// An array of structs.
pub const fn structs(fields: &'static [Field]) -> Field {
    Field::new(Kind::Structs(fields))
}

/// One struct.
pub const fn nested(fields: &'static [Field]) -> Field {
    Field::new(Kind::Struct(fields))
}

/// One struct, or null.
pub const fn optional(fields: &'static [Field]) -> Field {
    Field::new(Kind::OptionalStruct(fields))
}

/// A request with compact lengths and tagged fields from version `flexible` on.
pub const fn shape(flexible: i16, fields: &'static [Field]) -> Shape {
    Shape { flexible, fields }
}

/// The header of every request: API key, version, correlation id, client id.
pub const HEADER: Shape = shape(2, &[INT16, INT16, INT32, Field::new(Kind::ShortString)]);
