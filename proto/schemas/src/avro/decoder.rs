//! Converts Avro's binary encoding to JSON.

use super::types::{Kind, Primitive, Record, Type, TypeId, Types};
use super::union::Union;
use crate::json::{Mismatch, write_string};
use crate::limits::{DEPTH_MAX, JSON_BYTES_MAX};
use std::fmt::{Debug, Write};

pub fn decode(types: &Types, root: TypeId, body: &[u8]) -> Result<String, Mismatch> {
    let mut decoder = Decoder {
        types,
        input: Input(body),
        out: String::new(),
        depth: 0,
    };
    decoder.value(root)?;
    match decoder.input.0.len() {
        0 => Ok(decoder.out),
        rest => Err(Mismatch::new(format!(
            "the record has {rest} more bytes than the schema describes"
        ))),
    }
}

/// The bytes that remain.
#[derive(Clone, Copy)]
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], Mismatch> {
        let remaining = self.0.len();
        self.0.split_off(..length).ok_or_else(|| {
            Mismatch::new(format!(
                "the record ends too early: the value needs {length} bytes, and {remaining} remain"
            ))
        })
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Mismatch> {
        Ok(self.take(N)?.try_into().expect("the length is N"))
    }

    /// A variable-length integer in zigzag encoding.
    fn long(&mut self) -> Result<i64, Mismatch> {
        let mut zigzag = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            if shift == 63 && byte > 1 {
                break;
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        Err(Mismatch::new("the integer has more than 64 bits"))
    }

    fn bytes(&mut self) -> Result<&'a [u8], Mismatch> {
        let length = self.long()?;
        let invalid = |_| Mismatch::new(format!("the length {length} is invalid"));
        self.take(usize::try_from(length).map_err(invalid)?)
    }

    fn string(&mut self) -> Result<&'a str, Mismatch> {
        str::from_utf8(self.bytes()?).map_err(|_| Mismatch::new("the string is not UTF-8"))
    }

    /// A position among the `count` branches or symbols.
    fn position(&mut self, count: usize, what: &str) -> Result<usize, Mismatch> {
        let index = self.long()?;
        let position = usize::try_from(index).ok().filter(|&index| index < count);
        position.ok_or_else(|| {
            Mismatch::new(format!(
                "the index {index} names none of the {count} {what}"
            ))
        })
    }

    /// The number of items in the next block of an array or a map.
    fn block(&mut self) -> Result<u64, Mismatch> {
        let count = self.long()?;
        if count < 0 {
            // The block's size follows, for readers that skip it.
            let mut ahead = *self;
            ahead.bytes()?;
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }
}

struct Decoder<'a> {
    types: &'a Types,
    input: Input<'a>,
    /// Every value adds to the JSON, so its limit also bounds values that take no bytes.
    out: String,
    depth: usize,
}

impl Decoder<'_> {
    fn value(&mut self, id: TypeId) -> Result<(), Mismatch> {
        let current = &self.types[id];
        match &current.kind {
            Kind::Primitive(primitive) => self.primitive(*primitive, current)?,
            Kind::Record(record) => self.record(record)?,
            Kind::Enum(enumeration) => {
                let position = self.input.position(enumeration.symbols.len(), "symbols")?;
                write_string(&enumeration.symbols[position], &mut self.out);
            }
            Kind::Fixed(size) => {
                let bytes = self.input.take(*size)?;
                self.bytes(bytes, current)?;
            }
            Kind::Array(items) => _ = self.blocks(*items, false)?,
            Kind::Map(values) => _ = self.blocks(*values, true)?,
            Kind::Union(union) => self.union(union)?,
            Kind::Undefined => unreachable!("the parser rejects undefined types"),
        }
        self.check_room(0)
    }

    fn primitive(&mut self, primitive: Primitive, of: &Type) -> Result<(), Mismatch> {
        match primitive {
            Primitive::Null => self.out.push_str("null"),
            Primitive::Boolean => match self.input.array()? {
                [0] => self.out.push_str("false"),
                [1] => self.out.push_str("true"),
                [byte] => return Err(Mismatch::new(format!("the byte {byte} is not a boolean"))),
            },
            Primitive::Int | Primitive::Long => {
                let value = self.input.long()?;
                if primitive == Primitive::Int && i32::try_from(value).is_err() {
                    return Err(Mismatch::new(format!("{value} is too large for an int")));
                }
                self.number(value);
            }
            Primitive::Float => {
                let value = f32::from_le_bytes(self.input.array()?);
                self.floating(value.into(), value);
            }
            Primitive::Double => {
                let value = f64::from_le_bytes(self.input.array()?);
                self.floating(value, value);
            }
            Primitive::Bytes => {
                let bytes = self.input.bytes()?;
                self.bytes(bytes, of)?;
            }
            Primitive::String => {
                let text = self.input.string()?;
                self.string(text)?;
            }
        }
        Ok(())
    }

    fn number(&mut self, value: impl Debug) {
        write!(self.out, "{value:?}").expect("writing to a string succeeds");
    }

    /// `shown` is the value in its own precision, which needs fewer digits.
    fn floating(&mut self, value: f64, shown: impl Debug) {
        match value {
            f64::INFINITY => self.out.push_str("\"Infinity\""),
            f64::NEG_INFINITY => self.out.push_str("\"-Infinity\""),
            _ if value.is_nan() => self.out.push_str("\"NaN\""),
            _ => self.number(shown),
        }
    }

    fn string(&mut self, text: &str) -> Result<(), Mismatch> {
        self.check_room(text.len() as u64)?;
        write_string(text, &mut self.out);
        Ok(())
    }

    /// Writes a decimal as a number, and other bytes as the characters U+0000 to U+00FF.
    fn bytes(&mut self, bytes: &[u8], of: &Type) -> Result<(), Mismatch> {
        self.check_room(bytes.len() as u64)?;
        if let Some(number) = of.decimal.and_then(|decimal| decimal.number(bytes)) {
            self.out.push_str(&number);
            return Ok(());
        }
        let text: String = bytes.iter().copied().map(char::from).collect();
        self.string(&text)
    }

    fn record(&mut self, record: &Record) -> Result<(), Mismatch> {
        self.open('{')?;
        for (index, field) in record.fields.iter().enumerate() {
            self.out.push_str(if index == 0 { "" } else { "," });
            self.member(&field.name, field.type_id)?;
        }
        self.close('}');
        Ok(())
    }

    fn member(&mut self, key: &str, id: TypeId) -> Result<(), Mismatch> {
        self.string(key)?;
        self.out.push(':');
        self.value(id).map_err(|mismatch| mismatch.in_field(key))
    }

    /// Returns the number of items.
    fn blocks(&mut self, id: TypeId, is_map: bool) -> Result<usize, Mismatch> {
        self.open(if is_map { '{' } else { '[' })?;
        let mut index = 0;
        while let count @ 1.. = self.input.block()? {
            // An item and its comma take at least two characters.
            self.check_room(count.saturating_mul(2)).map_err(|_| {
                Mismatch::limit(format!(
                    "{count} items exceed the limit of {JSON_BYTES_MAX} bytes of JSON"
                ))
            })?;
            for _ in 0..count {
                self.out.push_str(if index == 0 { "" } else { "," });
                if is_map {
                    let key = self.input.string()?;
                    self.member(key, id)?;
                } else {
                    self.value(id).map_err(|mismatch| mismatch.in_item(index))?;
                }
                index += 1;
            }
        }
        self.close(if is_map { '}' } else { ']' });
        Ok(index)
    }

    fn union(&mut self, union: &Union) -> Result<(), Mismatch> {
        let position = self.input.position(union.branches.len(), "branches")?;
        let id = union.branches[position];
        let branch = &self.types[id];
        let is_ambiguous = union.candidates.is_ambiguous(position);
        // If the look ahead fails, decoding the value fails too, with a better path.
        if !is_ambiguous && !self.misleads(union, branch).unwrap_or(false) {
            return self.value(id);
        }
        let start = self.out.len();
        self.open('{')?;
        write_string(branch.full_name(), &mut self.out);
        self.out.push(':');
        let wrapper = start..self.out.len();
        let is_needed = match branch.kind {
            // A map with several entries is not mistaken for a wrapper after all.
            Kind::Map(values) if !is_ambiguous => self.blocks(values, true)? == 1,
            _ => self.value(id).map(|()| true)?,
        };
        self.close('}');
        if !is_needed {
            self.out.pop();
            self.out.drain(wrapper);
        }
        Ok(())
    }

    /// Whether the next value, written plainly, could pass for one of another branch or a wrapper.
    fn misleads(&self, union: &Union, branch: &Type) -> Result<bool, Mismatch> {
        let mut ahead = self.input;
        let is_branch = |key: &str| union.positions.contains_key(key);
        Ok(match &branch.kind {
            Kind::Record(record) => matches!(&record.fields[..], [only] if is_branch(&only.name)),
            Kind::Map(_) => ahead.block()? > 0 && is_branch(ahead.string()?),
            Kind::Primitive(Primitive::Float) if union.candidates.is_nan_ambiguous() => {
                !f32::from_le_bytes(ahead.array()?).is_finite()
            }
            Kind::Primitive(Primitive::Double) if union.candidates.is_nan_ambiguous() => {
                !f64::from_le_bytes(ahead.array()?).is_finite()
            }
            _ => false,
        })
    }

    fn open(&mut self, bracket: char) -> Result<(), Mismatch> {
        if self.depth == DEPTH_MAX {
            return Err(too_deep());
        }
        self.depth += 1;
        self.out.push(bracket);
        Ok(())
    }

    fn close(&mut self, bracket: char) {
        self.depth -= 1;
        self.out.push(bracket);
    }

    fn check_room(&self, bytes: u64) -> Result<(), Mismatch> {
        if bytes.saturating_add(self.out.len() as u64) <= JSON_BYTES_MAX as u64 {
            return Ok(());
        }
        Err(Mismatch::limit(format!(
            "the record exceeds the limit of {JSON_BYTES_MAX} bytes of JSON"
        )))
    }
}

pub fn too_deep() -> Mismatch {
    Mismatch::limit(format!(
        "the record exceeds the limit of {DEPTH_MAX} levels of nesting"
    ))
}
