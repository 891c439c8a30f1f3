//! Converts a message to Protobuf's JSON form, with the field names of the `.proto` file.
//!
//! Fields without presence are shown with their default, maps are sorted, and unknown fields are
//! skipped. An `Any` of an unknown type shows its bytes as `value`.

use super::binary::{Raw, Reader, WireType, unzigzag};
use super::layout::{Failure, Field, Form, Layout, Layouts, Shape, deeper, is_null_value};
use crate::error::CodecError;
use crate::limits::JSON_BYTES_MAX;
use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde::Serialize;
use std::collections::{BTreeMap, HashMap};

/// The index of a field in its layout, and one of its values.
type Entry<'a> = (usize, Raw<'a>);
type Written = Result<(), Failure>;

struct Decoder<'a> {
    layouts: &'a Layouts,
    has_unknown_fields: bool,
    /// Whether a missing `required` field is an error. A tool that shows records accepts it.
    demands_required: bool,
    out: Vec<u8>,
}

/// Decodes `body` as the first candidate that knows all its fields, or else as the first.
pub fn decode(
    layouts: &Layouts,
    candidates: &[MessageDescriptor],
    body: &[u8],
) -> Result<String, CodecError> {
    let mut first = None;
    for message in candidates {
        let mut decoder = Decoder {
            layouts,
            has_unknown_fields: false,
            demands_required: false,
            out: Vec::new(),
        };
        let result = (decoder.message(layouts.of(message), &[body], 0))
            .and_then(|()| check_size(decoder.out.len()))
            .map(|()| String::from_utf8(decoder.out).expect("JSON is UTF-8"))
            .map_err(|failure| failure.in_record(message));
        if result.is_ok() && !decoder.has_unknown_fields {
            return result;
        }
        first.get_or_insert(result);
    }
    first.expect("the indexes have a candidate")
}

/// Checks that `body` is a complete `message`. It may have unknown fields.
pub fn check(
    layouts: &Layouts,
    message: &MessageDescriptor,
    body: &[u8],
) -> Result<(), CodecError> {
    let mut decoder = Decoder {
        layouts,
        has_unknown_fields: false,
        demands_required: true,
        out: Vec::new(),
    };
    let decoded = decoder.message(layouts.of(message), &[body], 0);
    decoded.map_err(|failure| failure.in_record(message))
}

fn check_size(bytes: usize) -> Written {
    if bytes > JSON_BYTES_MAX {
        return Err(
            format!("the record exceeds the limit of {JSON_BYTES_MAX} bytes as JSON").into(),
        );
    }
    Ok(())
}

/// The values of one field, in the order of the record.
fn values_of<'e, 'a>(entries: &'e [Entry<'a>], index: usize) -> &'e [Entry<'a>] {
    let entries = &entries[entries.partition_point(|entry| entry.0 < index)..];
    &entries[..entries.partition_point(|entry| entry.0 == index)]
}

fn last<'a>(values: &[Entry<'a>]) -> Raw<'a> {
    values.last().map_or(Raw::Absent, |entry| entry.1)
}

fn bytes_of(raw: Raw<'_>) -> &[u8] {
    match raw {
        Raw::Bytes(bytes) | Raw::Group(bytes) => bytes,
        _ => &[],
    }
}

fn text_of(raw: Raw<'_>) -> Result<&str, Failure> {
    std::str::from_utf8(bytes_of(raw)).map_err(|_| "the string is not valid UTF-8".into())
}

fn bits_of(raw: Raw<'_>) -> u64 {
    match raw {
        Raw::Varint(bits) | Raw::Fixed64(bits) => bits,
        Raw::Fixed32(bits) => bits.into(),
        _ => 0,
    }
}

fn integer_of(kind: &Kind, raw: Raw<'_>) -> i128 {
    let bits = bits_of(raw);
    match kind {
        Kind::Int32 | Kind::Sfixed32 => (bits as i32).into(),
        Kind::Uint32 => (bits as u32).into(),
        Kind::Int64 | Kind::Sfixed64 => (bits as i64).into(),
        Kind::Sint32 => unzigzag((bits as u32).into()).into(),
        Kind::Sint64 => unzigzag(bits).into(),
        Kind::Bool => (bits != 0).into(),
        _ => bits.into(),
    }
}

impl Decoder<'_> {
    fn put(&mut self, value: impl Serialize) -> Written {
        serde_json::to_writer(&mut self.out, &value).map_err(|error| error.to_string())?;
        check_size(self.out.len())
    }

    /// Separates a member or an element from the one before it, if there is one.
    fn comma(&mut self) -> Written {
        if !matches!(self.out.last(), Some(b'{' | b'[')) {
            self.out.push(b',');
        }
        check_size(self.out.len())
    }

    fn key(&mut self, name: &str) -> Written {
        self.comma()?;
        self.put(name)?;
        self.out.push(b':');
        Ok(())
    }

    /// The values of a message, sorted by field. A message that occurs several times has several
    /// `parts`, which are merged.
    fn entries<'a>(
        &mut self,
        layout: &Layout,
        parts: &[&'a [u8]],
    ) -> Result<Vec<Entry<'a>>, Failure> {
        let mut entries: Vec<Entry> = layout.implicit.iter().map(|&i| (i, Raw::Absent)).collect();
        // For each oneof: the field that was set last, and the entry since which it is set.
        let mut oneofs = HashMap::new();
        for part in parts {
            let mut reader = Reader(part);
            while let Some((number, wire_type)) = reader.tag()? {
                let raw = reader.value(number, wire_type);
                let Ok(index) = layout.fields.binary_search_by_key(&number, |f| f.number) else {
                    raw.map_err(|reason| format!("{reason}, in the unknown field {number}"))?;
                    self.has_unknown_fields = true;
                    continue;
                };
                let field = &layout.fields[index];
                let fail = |reason: &str| Failure::from(reason).in_field(&field.name);
                let is_packed = field.shape == Shape::List
                    && wire_type == WireType::LengthDelimited
                    && field.wire_type != WireType::StartGroup;
                if wire_type != field.wire_type && !is_packed {
                    return Err(fail("the wire type does not match the field's type"));
                }
                if let Some(oneof) = field.oneof
                    && oneofs.get(&oneof).is_none_or(|(set, _)| *set != index)
                {
                    oneofs.insert(oneof, (index, entries.len()));
                }
                entries.push((index, raw.map_err(fail)?));
                // An element needs at least two bytes of JSON.
                check_size(2 * entries.len())?;
            }
        }
        if !oneofs.is_empty() {
            let mut positions = 0..;
            entries.retain(|(index, _)| {
                let since = layout.fields[*index].oneof.map(|oneof| oneofs[&oneof].1);
                positions.next() >= since
            });
        }
        entries.sort_by_key(|entry| entry.0);
        let is_missing = |index: &&usize| values_of(&entries, **index).is_empty();
        if self.demands_required
            && let Some(&index) = layout.required.iter().find(is_missing)
        {
            let name = &layout.fields[index].name;
            return Err(Failure::from("the required field is missing").in_field(name));
        }
        Ok(entries)
    }

    fn message(&mut self, layout: &Layout, parts: &[&[u8]], depth: usize) -> Written {
        let entries = self.entries(layout, parts)?;
        match layout.form {
            Form::Object => {
                self.out.push(b'{');
                self.members(layout, &entries, deeper(depth)?)?;
                self.out.push(b'}');
                Ok(())
            }
            Form::Unwrapped => self.field(&layout.fields[0], values_of(&entries, 0), depth),
            Form::Value => match entries.first() {
                Some((index, _)) => self.field(&layout.fields[*index], &entries, depth),
                None => self.put(()),
            },
            Form::Text => self.text(layout, parts),
            Form::Any => self.any(&entries, deeper(depth)?),
        }
    }

    fn text(&mut self, layout: &Layout, parts: &[&[u8]]) -> Written {
        let message = DynamicMessage::decode(layout.descriptor.clone(), &parts.concat()[..]);
        self.put(message.map_err(|error| error.to_string())?)
    }

    fn members(&mut self, layout: &Layout, entries: &[Entry<'_>], depth: usize) -> Written {
        for values in entries.chunk_by(|a, b| a.0 == b.0) {
            let field = &layout.fields[values[0].0];
            self.key(&field.name)?;
            (self.field(field, values, depth)).map_err(|failure| failure.in_field(&field.name))?;
        }
        Ok(())
    }

    fn any(&mut self, entries: &[Entry<'_>], depth: usize) -> Written {
        let url = text_of(last(values_of(entries, 0)))?;
        let value = bytes_of(last(values_of(entries, 1)));
        self.out.push(b'{');
        if !url.is_empty() || !value.is_empty() {
            self.key("@type")?;
            self.put(url)?;
            match self.layouts.by_url(url) {
                Some(layout) if layout.form == Form::Object => {
                    let entries = self.entries(layout, &[value])?;
                    self.members(layout, &entries, depth)?;
                }
                Some(layout) => {
                    self.key("value")?;
                    self.message(layout, &[value], depth)?;
                }
                None => {
                    self.key("value")?;
                    self.scalar(&Kind::Bytes, Raw::Bytes(value))?;
                }
            }
        }
        self.out.push(b'}');
        Ok(())
    }

    fn field(&mut self, field: &Field, values: &[Entry<'_>], depth: usize) -> Written {
        match (field.shape, &field.kind) {
            (Shape::Map, Kind::Message(entry)) => {
                self.map(self.layouts.of(entry), values, deeper(depth)?)
            }
            (Shape::List, _) => self.list(field, values, deeper(depth)?),
            (_, Kind::Message(message)) => {
                let parts: Vec<&[u8]> = values.iter().map(|entry| bytes_of(entry.1)).collect();
                self.message(self.layouts.of(message), &parts, depth)
            }
            (_, kind) => self.scalar(kind, last(values)),
        }
    }

    fn list(&mut self, field: &Field, values: &[Entry<'_>], depth: usize) -> Written {
        self.out.push(b'[');
        let values = values.iter().filter(|v| !matches!(v.1, Raw::Absent));
        for (position, &(_, raw)) in values.enumerate() {
            match (raw, &field.kind) {
                (_, Kind::Message(message)) => {
                    self.comma()?;
                    (self.message(self.layouts.of(message), &[bytes_of(raw)], depth))
                        .map_err(|failure| failure.in_element(position))?;
                }
                (Raw::Bytes(packed), kind) if field.wire_type != WireType::LengthDelimited => {
                    let mut reader = Reader(packed);
                    while !reader.0.is_empty() {
                        self.comma()?;
                        self.scalar(kind, reader.value(field.number, field.wire_type)?)?;
                    }
                }
                (_, kind) => {
                    self.comma()?;
                    self.scalar(kind, raw)?;
                }
            }
        }
        self.out.push(b']');
        Ok(())
    }

    fn map(&mut self, layout: &Layout, values: &[Entry<'_>], depth: usize) -> Written {
        let kind = &layout.fields[0].kind;
        // Of several entries with one key, the last counts.
        let mut sorted = BTreeMap::new();
        for &(_, raw) in values.iter().filter(|v| !matches!(v.1, Raw::Absent)) {
            let key = last(values_of(&self.entries(layout, &[bytes_of(raw)])?, 0));
            sorted.insert((integer_of(kind, key), text_of(key)?), bytes_of(raw));
        }
        self.out.push(b'{');
        for ((number, text), entry) in sorted {
            let key = match kind {
                Kind::String => text.to_owned(),
                Kind::Bool => (number != 0).to_string(),
                _ => number.to_string(),
            };
            self.key(&key)?;
            let entries = self.entries(layout, &[entry])?;
            (self.field(&layout.fields[1], values_of(&entries, 1), depth))
                .map_err(|failure| failure.in_element(&key))?;
        }
        self.out.push(b'}');
        Ok(())
    }

    fn scalar(&mut self, kind: &Kind, raw: Raw<'_>) -> Written {
        let bits = bits_of(raw);
        check_size(bytes_of(raw).len())?;
        match kind {
            Kind::String => self.put(text_of(raw)?),
            Kind::Bytes => self.put(BASE64_STANDARD.encode(bytes_of(raw))),
            Kind::Bool => self.put(bits != 0),
            Kind::Float => self.float(f32::from_bits(bits as u32)),
            Kind::Double => self.float(f64::from_bits(bits)),
            Kind::Enum(_) if is_null_value(kind) => self.put(()),
            Kind::Enum(enumeration) => match (raw, enumeration.get_value(bits as i32)) {
                (Raw::Absent, _) => self.put(enumeration.default_value().name()),
                (_, Some(value)) => self.put(value.name()),
                (_, None) => self.put(bits as i32),
            },
            // As strings, because many JSON parsers keep only 53 bits of a number.
            Kind::Int64 | Kind::Uint64 | Kind::Sint64 | Kind::Fixed64 | Kind::Sfixed64 => {
                self.put(integer_of(kind, raw).to_string())
            }
            _ => self.put(integer_of(kind, raw)),
        }
    }

    fn float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Written {
        match number.into() {
            f64::INFINITY => self.put("Infinity"),
            f64::NEG_INFINITY => self.put("-Infinity"),
            other if other.is_nan() => self.put("NaN"),
            _ => self.put(number),
        }
    }
}
