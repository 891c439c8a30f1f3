//! Reads Protobuf's JSON form, in which 64-bit integers are strings, into Rust's integers.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Value};

/// Deserializes like its [`Value`], but parses a string where the Rust type expects an integer.
pub(super) struct QuotedNumbers(pub Value);

impl IntoDeserializer<'_, Error> for QuotedNumbers {
    type Deserializer = QuotedNumbers;

    fn into_deserializer(self) -> QuotedNumbers {
        self
    }
}

macro_rules! integers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let number = self.0.as_str().and_then(|text| text.parse().ok());
            number.map_or(self.0, Value::Number).$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for QuotedNumbers {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(items) => {
                SeqDeserializer::new(items.into_iter().map(QuotedNumbers)).deserialize_any(visitor)
            }
            Value::Object(fields) => {
                let wrap = |(key, value)| (QuotedNumbers(Value::String(key)), QuotedNumbers(value));
                MapDeserializer::new(fields.into_iter().map(wrap)).deserialize_any(visitor)
            }
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    integers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    forward_to_deserialize_any! {
        bool f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map
        struct identifier ignored_any
    }
}
