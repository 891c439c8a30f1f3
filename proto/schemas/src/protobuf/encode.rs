//! Converts Protobuf's JSON form to a message. Fields may have either of their names.

use super::binary::{WireType, put_bytes, zigzag};
use super::layout::{Failure, Field, Form, Layout, Layouts, Shape, deeper, is_null_value};
use super::source::BASE64;
use crate::error::CodecError;
use crate::json::{Json, Object};
use base64::Engine;
use prost::Message;
use prost::encoding::{encode_key, encode_varint};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde::de::value::{self, StrDeserializer};
use std::collections::{BTreeMap, HashMap};
use std::str::FromStr;

type Written = Result<(), Failure>;

struct Encoder<'a> {
    layouts: &'a Layouts,
    out: &'a mut Vec<u8>,
}

pub fn encode(
    layouts: &Layouts,
    message: &MessageDescriptor,
    json: &str,
    out: &mut Vec<u8>,
) -> Result<(), CodecError> {
    let json = Json::parse_record(json)?;
    let result = Encoder { layouts, out }.message(layouts.of(message), &json, 0);
    result.map_err(|failure| failure.in_record(message))
}

fn expected(what: &str, json: &Json) -> Failure {
    format!("expected {what}, found {}", json.describe()).into()
}

fn object_of(json: &Json) -> Result<&Object, Failure> {
    json.as_object().ok_or_else(|| expected("an object", json))
}

impl Encoder<'_> {
    /// Writes what `write` produces as a field with a length.
    fn delimited(
        &mut self,
        number: u32,
        write: impl FnOnce(&mut Encoder<'_>) -> Written,
    ) -> Written {
        let (layouts, mut contents) = (self.layouts, Vec::new());
        write(&mut Encoder {
            layouts,
            out: &mut contents,
        })?;
        encode_key(number, WireType::LengthDelimited, self.out);
        put_bytes(&contents, self.out);
        Ok(())
    }

    fn message(&mut self, layout: &Layout, json: &Json, depth: usize) -> Written {
        match layout.form {
            Form::Object => self.members(layout, &mut object_of(json)?.iter(), deeper(depth)?),
            Form::Unwrapped => self.field(&layout.fields[0], json, depth),
            Form::Value => {
                // The fields of `Value`, in the order of their numbers.
                let index = match json {
                    Json::Null => 0,
                    Json::Number(_) => 1,
                    Json::String(_) => 2,
                    Json::Bool(_) => 3,
                    Json::Object(_) => 4,
                    Json::Array(_) => 5,
                };
                self.field(&layout.fields[index], json, depth)
            }
            Form::Text => self.text(layout, json),
            Form::Any => self.any(layout, object_of(json)?, deeper(depth)?),
        }
    }

    fn text(&mut self, layout: &Layout, json: &Json) -> Written {
        let text = json.as_str().ok_or_else(|| expected("a string", json))?;
        let text = StrDeserializer::<value::Error>::new(text);
        let message = DynamicMessage::deserialize(layout.descriptor.clone(), text);
        let message = message.map_err(|error| format!("{}: {error}", json.describe()))?;
        self.out.extend(message.encode_to_vec());
        Ok(())
    }

    fn members(
        &mut self,
        layout: &Layout,
        members: &mut dyn Iterator<Item = (&str, &Json)>,
        depth: usize,
    ) -> Written {
        for (index, json) in select(layout, members)? {
            let field = &layout.fields[index];
            (self.field(field, json, depth)).map_err(|failure| failure.in_field(&field.name))?;
        }
        Ok(())
    }

    fn any(&mut self, layout: &Layout, object: &Object, depth: usize) -> Written {
        if object.is_empty() {
            return Ok(());
        }
        let url = object.get("@type").ok_or("an Any needs \"@type\"")?;
        self.field(&layout.fields[0], url, depth)?;
        let value = object.get("value").filter(|_| object.len() == 2);
        match (url.as_str().and_then(|url| self.layouts.by_url(url)), value) {
            (Some(inner), _) if inner.form == Form::Object => {
                let mut members = object.iter().filter(|(name, _)| *name != "@type");
                self.delimited(2, |this| this.members(inner, &mut members, depth))
            }
            (Some(inner), Some(value)) => {
                self.delimited(2, |this| this.message(inner, value, depth))
            }
            (Some(_), None) => Err("an Any of this type has only \"@type\" and \"value\"".into()),
            (None, Some(value)) => self.field(&layout.fields[1], value, depth),
            (None, None) => Err(format!(
                "the schema does not know the type {}: import it, or give its bytes as \"value\"",
                url.describe()
            )
            .into()),
        }
    }

    fn field(&mut self, field: &Field, json: &Json, depth: usize) -> Written {
        match (field.shape, &field.kind) {
            (Shape::Map, Kind::Message(entry)) => {
                self.map(field.number, self.layouts.of(entry), json, deeper(depth)?)
            }
            (Shape::List, _) => self.list(field, json, deeper(depth)?),
            _ => {
                let start = self.out.len();
                self.element(field, json, depth)?;
                // The encoding of every default value has only zeros.
                let value = &self.out[start + prost::encoding::key_len(field.number)..];
                if !field.has_presence && value.iter().all(|byte| *byte == 0) {
                    self.out.truncate(start);
                }
                Ok(())
            }
        }
    }

    fn list(&mut self, field: &Field, json: &Json, depth: usize) -> Written {
        let elements = json.as_array().ok_or_else(|| expected("an array", json))?;
        let mut elements = elements.iter().enumerate().peekable();
        if field.is_packed && elements.peek().is_some() {
            return self.delimited(field.number, |this| {
                elements.try_for_each(|(position, json)| {
                    scalar(&field.kind, json, this.out).map_err(|f| f.in_element(position))
                })
            });
        }
        for (position, json) in elements {
            (self.element(field, json, depth)).map_err(|failure| failure.in_element(position))?;
        }
        Ok(())
    }

    fn map(&mut self, number: u32, entry: &Layout, json: &Json, depth: usize) -> Written {
        for (name, value) in object_of(json)?.iter() {
            let key = match (&entry.fields[0].kind, name.parse()) {
                (Kind::Bool, Ok(key)) => Json::Bool(key),
                _ => Json::String(name.into()),
            };
            let written = self.delimited(number, |this| {
                this.element(&entry.fields[0], &key, depth)?;
                this.element(&entry.fields[1], value, depth)
            });
            written.map_err(|failure| failure.in_element(name))?;
        }
        Ok(())
    }

    /// Writes one value with its tag.
    fn element(&mut self, field: &Field, json: &Json, depth: usize) -> Written {
        let Kind::Message(message) = &field.kind else {
            encode_key(field.number, field.wire_type, self.out);
            return scalar(&field.kind, json, self.out);
        };
        let layout = self.layouts.of(message);
        if field.wire_type != WireType::StartGroup {
            return self.delimited(field.number, |this| this.message(layout, json, depth));
        }
        encode_key(field.number, WireType::StartGroup, self.out);
        self.message(layout, json, depth)?;
        encode_key(field.number, WireType::EndGroup, self.out);
        Ok(())
    }
}

/// The value of each field that an object sets, by index.
fn select<'a>(
    layout: &Layout,
    members: &mut dyn Iterator<Item = (&str, &'a Json)>,
) -> Result<BTreeMap<usize, &'a Json>, Failure> {
    let mut values = BTreeMap::new();
    let mut oneofs = HashMap::new();
    for (name, json) in members {
        let fail = |reason: String| Err(Failure::from(reason).in_field(name));
        let Some(&index) = layout.names.get(name) else {
            return fail(format!(
                "{} has no such field",
                layout.descriptor.full_name()
            ));
        };
        let field = &layout.fields[index];
        let is_value = |m: &MessageDescriptor| m.full_name() == "google.protobuf.Value";
        let holds_null = field.shape == Shape::Single
            && (is_null_value(&field.kind) || field.kind.as_message().is_some_and(is_value));
        if matches!(json, Json::Null) && !holds_null {
            continue;
        }
        if values.insert(index, json).is_some() {
            return fail("the field is set under both its names".to_owned());
        }
        if let Some(other) = field
            .oneof
            .and_then(|oneof| oneofs.insert(oneof, &field.name))
        {
            return fail(format!("{other} is set too, and belongs to the same oneof"));
        }
    }
    if let Some(&missing) = layout
        .required
        .iter()
        .find(|index| !values.contains_key(index))
    {
        let name = &layout.fields[missing].name;
        return Err(Failure::from("the required field is missing").in_field(name));
    }
    Ok(values)
}

/// Writes a value that is not a message, without a tag.
fn scalar(kind: &Kind, json: &Json, out: &mut Vec<u8>) -> Written {
    let written = write_scalar(kind, json, out);
    written.ok_or_else(|| match kind {
        Kind::Bytes => expected("bytes in Base64", json),
        _ => expected(&format!("a value of type {kind:?}"), json),
    })
}

fn write_scalar(kind: &Kind, json: &Json, out: &mut Vec<u8>) -> Option<()> {
    match kind {
        Kind::String => put_bytes(json.as_str()?.as_bytes(), out),
        Kind::Bytes => {
            let text = json.as_str()?.replace('-', "+").replace('_', "/");
            put_bytes(&BASE64.decode(text).ok()?, out);
        }
        Kind::Bool => out.push(json.as_bool()?.into()),
        Kind::Int32 => encode_varint(integer::<i32>(json)? as u64, out),
        Kind::Int64 => encode_varint(integer::<i64>(json)? as u64, out),
        Kind::Uint32 => encode_varint(integer::<u32>(json)?.into(), out),
        Kind::Uint64 => encode_varint(integer(json)?, out),
        Kind::Sint32 => encode_varint(zigzag(integer::<i32>(json)?.into()), out),
        Kind::Sint64 => encode_varint(zigzag(integer(json)?), out),
        Kind::Fixed32 => out.extend(integer::<u32>(json)?.to_le_bytes()),
        Kind::Fixed64 => out.extend(integer::<u64>(json)?.to_le_bytes()),
        Kind::Sfixed32 => out.extend(integer::<i32>(json)?.to_le_bytes()),
        Kind::Sfixed64 => out.extend(integer::<i64>(json)?.to_le_bytes()),
        Kind::Float => out.extend(float::<f32>(json)?.to_le_bytes()),
        Kind::Double => out.extend(float::<f64>(json)?.to_le_bytes()),
        Kind::Enum(_) if matches!(json, Json::Null) && is_null_value(kind) => out.push(0),
        Kind::Enum(enumeration) => {
            let named = json
                .as_str()
                .and_then(|name| enumeration.get_value_by_name(name));
            let number = named
                .map(|value| value.number())
                .or_else(|| integer(json))?;
            encode_varint(number as u64, out);
        }
        Kind::Message(_) => return None,
    }
    Some(())
}

/// A number may be in a string.
fn digits(json: &Json) -> Option<&str> {
    match json {
        Json::Number(text) | Json::String(text) => Some(text),
        _ => None,
    }
}

fn integer<T: TryFrom<i128>>(json: &Json) -> Option<T> {
    let text = digits(json)?;
    // Such as 1.0 or 1e3. A larger number might have been rounded.
    let is_exact = |number: &f64| number.fract() == 0.0 && number.abs() < 2_f64.powi(53);
    let from_float = || text.parse().ok().filter(is_exact).map(|n| n as i128);
    T::try_from(text.parse().ok().or_else(from_float)?).ok()
}

fn float<T: FromStr + Into<f64> + Copy>(json: &Json) -> Option<T> {
    let text = digits(json)?;
    let is_named = matches!(text, "Infinity" | "-Infinity" | "NaN");
    let number: T = text.parse().ok()?;
    (is_named || number.into().is_finite()).then_some(number)
}
