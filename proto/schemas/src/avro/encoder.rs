//! Converts JSON to Avro's binary encoding.

use super::decoder::too_deep;
use super::types::{Kind, Primitive, Record, Type, TypeId, Types, list};
use super::union::Union;
use crate::json::{Budget, Json, Mismatch, Object};
use crate::limits::{DEPTH_MAX, JSON_BYTES_MAX};
use std::collections::HashMap;

/// The size of an encoded record. A double takes eight bytes, and at least four in decoded JSON.
const BODY_BYTES_MAX: usize = 2 * JSON_BYTES_MAX;

/// Where a value comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The user's record.
    Record,
    /// A record in Avro's own JSON encoding: it has every field, and a wrapper around each value of a
    /// union except null.
    Standard,
    /// A default. It has no wrappers, takes the first branch that fits, and may have unknown fields.
    Default,
    /// A default that is only checked. As in Avro-Java, any string passes for an enum or for bytes.
    Check,
}

/// What a string means where a record has a decimal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotedDecimal {
    /// The number that it spells, as people and most exports write an amount.
    Number,
    /// The bytes of the unscaled value, as in Avro's own JSON encoding.
    Bytes,
}

/// A branch of a union, and the part of the value that belongs to it.
type Choice<'a> = (usize, &'a Json);

pub struct Encoder<'a> {
    types: &'a Types,
    source: Source,
    pub quoted_decimal: QuotedDecimal,
    out: Vec<u8>,
    depth: usize,
    pub budget: Budget,
    /// The results for the pairs of a union and an object that had several candidates. Without them,
    /// trying the branches of nested unions would take exponential time.
    choices: HashMap<(TypeId, usize), Result<Choice<'a>, Mismatch>>,
}

/// The finite number in a string. Avro-Java allows one as the default of a float or a double.
pub fn quoted_number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

impl<'a> Encoder<'a> {
    /// `bytes` is the size of the JSON text.
    pub fn new(types: &'a Types, bytes: usize) -> Encoder<'a> {
        Encoder {
            types,
            source: Source::Record,
            quoted_decimal: QuotedDecimal::Bytes,
            out: Vec::new(),
            depth: 0,
            budget: Budget::new(bytes),
            choices: HashMap::new(),
        }
    }

    pub fn encode(&mut self, id: TypeId, value: &'a Json) -> Result<Vec<u8>, Mismatch> {
        self.value(id, value)?;
        Ok(std::mem::take(&mut self.out))
    }

    pub fn check_standard(&mut self, id: TypeId, value: &'a Json) -> Result<(), Mismatch> {
        self.source = Source::Standard;
        self.value(id, value)
    }

    pub fn check_default(&mut self, id: TypeId, value: &'a Json) -> Result<(), Mismatch> {
        self.source = Source::Check;
        self.out.clear();
        self.value(id, value)
    }

    fn value(&mut self, id: TypeId, value: &'a Json) -> Result<(), Mismatch> {
        self.budget.spend(1)?;
        if self.out.len() > BODY_BYTES_MAX {
            let reason = format!("the record exceeds the limit of {BODY_BYTES_MAX} bytes");
            return Err(Mismatch::limit(reason));
        }
        let current = &self.types[id];
        match (&current.kind, value) {
            (Kind::Union(union), _) => self.union(id, union, value),
            (Kind::Record(record), Json::Object(object)) => {
                self.nested(|encoder| encoder.record(record, object))
            }
            (Kind::Map(values), Json::Object(object)) => {
                self.nested(|encoder| encoder.map(*values, object))
            }
            (Kind::Array(item), Json::Array(items)) => {
                self.nested(|encoder| encoder.array(*item, items))
            }
            (_, Json::Number(text)) => self.number(current, text, value),
            (_, Json::String(text))
                if self.quoted_decimal == QuotedDecimal::Number && current.is_decimal() =>
            {
                self.decimal_in_quotes(current, text, value)
            }
            (_, Json::String(text)) => self.string(current, text, value),
            (Kind::Primitive(Primitive::Null), Json::Null) => Ok(()),
            (Kind::Primitive(Primitive::Boolean), Json::Bool(flag)) => {
                self.out.push(u8::from(*flag));
                Ok(())
            }
            _ => Err(Mismatch::expected(&current.describe(), value)),
        }
    }

    fn nested(
        &mut self,
        encode: impl FnOnce(&mut Self) -> Result<(), Mismatch>,
    ) -> Result<(), Mismatch> {
        if self.depth == DEPTH_MAX {
            return Err(too_deep());
        }
        self.depth += 1;
        let result = encode(self);
        self.depth -= 1;
        result
    }

    fn number(&mut self, of: &Type, text: &str, value: &Json) -> Result<(), Mismatch> {
        self.budget.spend_on(text)?;
        let wrong = || Mismatch::expected(&of.describe(), value);
        let is_default = matches!(self.source, Source::Default | Source::Check);
        match (&of.kind, of.decimal) {
            (Kind::Primitive(Primitive::Int), _) => {
                self.long(value.as_integer::<i32>().ok_or_else(wrong)?.into());
            }
            (Kind::Primitive(Primitive::Long), _) => {
                self.long(value.as_integer().ok_or_else(wrong)?);
            }
            (Kind::Primitive(Primitive::Float), _) => {
                let number = text.parse::<f32>().ok();
                let number = number.filter(|number| number.is_finite() || is_default);
                self.out.extend(number.ok_or_else(wrong)?.to_le_bytes());
            }
            (Kind::Primitive(Primitive::Double), _) => {
                let number = text.parse::<f64>().ok();
                let number = number.filter(|number| number.is_finite() || is_default);
                self.out.extend(number.ok_or_else(wrong)?.to_le_bytes());
            }
            (kind, Some(decimal)) if self.source == Source::Record => {
                let bytes = value.as_decimal().and_then(|number| decimal.bytes(&number));
                self.bytes(kind, &bytes.ok_or_else(wrong)?);
            }
            _ => return Err(wrong()),
        }
        Ok(())
    }

    /// Never takes text for the bytes of a decimal, which would silently store another amount.
    fn decimal_in_quotes(&mut self, of: &Type, text: &str, value: &Json) -> Result<(), Mismatch> {
        self.budget.spend_on(text)?;
        match (self.source, Json::parse_record(text), of.decimal) {
            (Source::Default, Ok(Json::Number(_)), _) => Err(Mismatch::new(format!(
                "the field is missing, and Avro reads its default {text:?} as the bytes of another \
                 decimal; give the field a value"
            ))),
            (Source::Default, ..) => self.string(of, text, value),
            (_, _, None) => Err(Mismatch::new(
                "only a decimal with a valid precision and a scale of at most 38 can be written",
            )),
            (_, Ok(number @ Json::Number(_)), Some(decimal)) => {
                let bytes = number
                    .as_decimal()
                    .and_then(|number| decimal.bytes(&number));
                let wrong = || Mismatch::expected(&of.describe(), value);
                self.bytes(&of.kind, &bytes.ok_or_else(wrong)?);
                Ok(())
            }
            (.., Some(decimal)) if decimal.is_padded(text) => self.string(of, text, value),
            _ => Err(Mismatch::expected(&of.describe(), value)),
        }
    }

    fn string(&mut self, of: &Type, text: &str, value: &Json) -> Result<(), Mismatch> {
        self.budget.spend_on(text)?;
        let special = || match text {
            "NaN" => Ok((f32::NAN, f64::NAN)),
            "Infinity" => Ok((f32::INFINITY, f64::INFINITY)),
            "-Infinity" => Ok((f32::NEG_INFINITY, f64::NEG_INFINITY)),
            _ => Err(Mismatch::expected(&of.describe(), value)),
        };
        match &of.kind {
            Kind::Enum(_) | Kind::Fixed(_) | Kind::Primitive(Primitive::Bytes)
                if self.source == Source::Check => {}
            Kind::Primitive(Primitive::String) => self.bytes(&of.kind, text.as_bytes()),
            Kind::Primitive(Primitive::Float) => self.out.extend(special()?.0.to_le_bytes()),
            Kind::Primitive(Primitive::Double) => self.out.extend(special()?.1.to_le_bytes()),
            Kind::Enum(enumeration) => {
                let Some(&position) = enumeration.positions.get(text) else {
                    let symbols = list(enumeration.symbols.iter().map(String::as_str));
                    return Err(Mismatch::expected(&format!("one of {symbols}"), value));
                };
                self.long(position as i64);
            }
            Kind::Fixed(_) | Kind::Primitive(Primitive::Bytes) => {
                let bytes: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
                let expected = "bytes as the characters U+0000 to U+00FF";
                let bytes = bytes.map_err(|_| Mismatch::expected(expected, value))?;
                if let Kind::Fixed(size) = of.kind
                    && size != bytes.len()
                {
                    return Err(Mismatch::expected(&format!("{size} bytes"), value));
                }
                self.bytes(&of.kind, &bytes);
            }
            _ => return Err(Mismatch::expected(&of.describe(), value)),
        }
        Ok(())
    }

    fn record(&mut self, record: &'a Record, object: &'a Object) -> Result<(), Mismatch> {
        if matches!(self.source, Source::Record | Source::Standard) {
            for (key, _) in object.iter() {
                self.budget.spend_on(key)?;
                if !record.positions.contains_key(key) {
                    return Err(Mismatch::new("the schema has no such field").in_field(key));
                }
            }
        }
        for field in &record.fields {
            self.budget.spend_on(&field.name)?;
            let result = match (object.get(&field.name), &field.default) {
                (Some(value), _) => self.value(field.type_id, value),
                (None, _) if self.source == Source::Standard => {
                    Err(Mismatch::new("the field is missing"))
                }
                (None, Some(_)) if self.source == Source::Check => Ok(()),
                (None, Some(default)) => {
                    let source = std::mem::replace(&mut self.source, Source::Default);
                    let result = self.value(field.type_id, default);
                    self.source = source;
                    result
                }
                (None, None) => Err(Mismatch::new("the field is missing and has no default")),
            };
            result.map_err(|mismatch| mismatch.in_field(&field.name))?;
        }
        Ok(())
    }

    fn array(&mut self, id: TypeId, items: &'a [Json]) -> Result<(), Mismatch> {
        if !items.is_empty() {
            self.long(items.len() as i64);
        }
        for (index, item) in items.iter().enumerate() {
            self.value(id, item).map_err(|e| e.in_item(index))?;
        }
        self.long(0);
        Ok(())
    }

    fn map(&mut self, id: TypeId, object: &'a Object) -> Result<(), Mismatch> {
        if !object.is_empty() {
            self.long(object.len() as i64);
        }
        for (key, value) in object.iter() {
            self.budget.spend_on(key)?;
            self.long(key.len() as i64);
            self.out.extend(key.as_bytes());
            self.value(id, value).map_err(|e| e.in_field(key))?;
        }
        self.long(0);
        Ok(())
    }

    fn union(&mut self, id: TypeId, union: &Union, value: &'a Json) -> Result<(), Mismatch> {
        if self.source == Source::Standard {
            return self.standard_union(union, value);
        }
        let key = (id, value.address());
        if let Some(known) = self.choices.get(&key) {
            return self.branch(union, known.clone()?);
        }
        let wrapped = self.unwrap(union, value);
        let plain = union.candidates.of(value);
        let mut plain = std::borrow::Cow::Borrowed(plain);
        if self.source != Source::Record {
            self.budget.spend(plain.len() / 8)?;
            plain.to_mut().sort_unstable();
        }
        let has_several = plain.len() + usize::from(wrapped.is_some()) > 1;
        let plain = plain.iter().map(|&position| (position, value));
        let result = self.first_branch(union, wrapped.into_iter().chain(plain));
        let result = result.map_err(|deepest| match deepest {
            Some(mismatch) if !has_several || mismatch.depth() > 0 => mismatch,
            Some(mismatch) if mismatch.exceeds_limit() => mismatch,
            _ => {
                let names = union.branches.iter().map(|&id| match &self.types[id] {
                    branch if branch.is_decimal() && branch.named.is_none() => "decimal",
                    branch => branch.full_name(),
                });
                Mismatch::expected(&format!("one of {}", list(names)), value)
            }
        });
        if has_several && value.as_object().is_some() {
            self.choices.insert(key, result.clone());
        }
        result.map(drop)
    }

    fn standard_union(&mut self, union: &Union, value: &'a Json) -> Result<(), Mismatch> {
        let choice = match value {
            Json::Null => union
                .candidates
                .of(value)
                .first()
                .map(|&null| (null, value)),
            _ => self.unwrap(union, value),
        };
        let Some(choice) = choice else {
            let names = list(union.branches.iter().map(|&id| self.types[id].full_name()));
            let expected = format!("an object whose only key names one of the types {names}");
            return Err(Mismatch::expected(&expected, value));
        };
        self.branch(union, choice)
    }

    /// The branch and the value that a wrapper such as `{"string":"x"}` holds.
    fn unwrap(&self, union: &Union, value: &'a Json) -> Option<Choice<'a>> {
        let object = value.as_object().filter(|object| object.len() == 1)?;
        let (name, inner) = object.iter().next()?;
        let position = *union.positions.get(name)?;
        matches!(self.source, Source::Record | Source::Standard).then_some((position, inner))
    }

    /// Encodes the first candidate that fits, or returns the deepest mismatch.
    fn first_branch(
        &mut self,
        union: &Union,
        candidates: impl Iterator<Item = Choice<'a>>,
    ) -> Result<Choice<'a>, Option<Mismatch>> {
        let start = self.out.len();
        let mut deepest: Option<Mismatch> = None;
        for choice in candidates {
            let mismatch = match self.branch(union, choice) {
                Ok(()) => return Ok(choice),
                Err(mismatch) if mismatch.exceeds_limit() => return Err(Some(mismatch)),
                Err(mismatch) => mismatch,
            };
            self.budget.spend(Budget::FAILURE)?;
            self.out.truncate(start);
            if deepest
                .as_ref()
                .is_none_or(|d| d.depth() < mismatch.depth())
            {
                deepest = Some(mismatch);
            }
        }
        Err(deepest)
    }

    fn branch(&mut self, union: &Union, (position, value): Choice<'a>) -> Result<(), Mismatch> {
        self.long(position as i64);
        self.value(union.branches[position], value)
    }

    fn bytes(&mut self, kind: &Kind, bytes: &[u8]) {
        if !matches!(kind, Kind::Fixed(_)) {
            self.long(bytes.len() as i64);
        }
        self.out.extend(bytes);
    }

    fn long(&mut self, value: i64) {
        let mut zigzag = ((value << 1) ^ (value >> 63)).cast_unsigned();
        while zigzag >= 0x80 {
            self.out.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        self.out.push(zigzag as u8);
    }
}
