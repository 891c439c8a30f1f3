//! Values during evaluation, and the conversions between them.
//!
//! The headers of Kafka producers are strings, so a string converts to the number or the Boolean
//! that it spells wherever one is expected.

use super::expression::{Comparison, Operator};
use crate::Value;
use std::cmp::Ordering;

/// The length of the longest string that can be a number. The limit makes a conversion take
/// constant time.
const NUMBER_BYTES_MAX: usize = 64;

#[derive(Debug, Clone, Copy)]
pub enum Operand<'a> {
    Null,
    Bool(bool),
    Number(Number),
    Text(&'a [u8]),
    /// A string that stands for no number and no Boolean.
    TypedText(&'a [u8]),
    /// A list or a table, which no operator accepts.
    Nested,
}

#[derive(Debug, Clone, Copy)]
pub enum Number {
    /// An integer, which is wide enough for both `i64` and `u64`.
    Integer(i128),
    Float(f64),
}

impl<'a> Operand<'a> {
    pub fn of(value: &'a Value) -> Operand<'a> {
        let float = |value| Operand::Number(Number::Float(value));
        match *value {
            Value::Null => Operand::Null,
            Value::Bool(value) => Operand::Bool(value),
            Value::I8(value) => Operand::integer(value),
            Value::U8(value) => Operand::integer(value),
            Value::I16(value) => Operand::integer(value),
            Value::U16(value) => Operand::integer(value),
            Value::I32(value) => Operand::integer(value),
            Value::U32(value) => Operand::integer(value),
            Value::I64(value) | Value::Timestamp(value) => Operand::integer(value),
            Value::U64(value) => Operand::integer(value),
            Value::F32(value) => float(value.into()),
            Value::F64(value) => float(value),
            Value::Decimal { scale, unscaled } => {
                float(f64::from(unscaled) / 10f64.powi(scale.into()))
            }
            Value::Text(ref bytes) | Value::Binary(ref bytes) => Operand::Text(bytes),
            Value::List(_) | Value::Table(_) => Operand::Nested,
        }
    }

    pub fn integer(value: impl Into<i128>) -> Operand<'a> {
        Operand::Number(Number::Integer(value.into()))
    }

    pub fn truth(self) -> Option<bool> {
        match self {
            Operand::Bool(value) => Some(value),
            Operand::Text(text) if text.eq_ignore_ascii_case(b"true") => Some(true),
            Operand::Text(text) if text.eq_ignore_ascii_case(b"false") => Some(false),
            _ => None,
        }
    }

    fn number(self) -> Option<Number> {
        match self {
            Operand::Number(number) => Some(number),
            Operand::Text(text) => Number::parse(text),
            _ => None,
        }
    }

    /// Compares two operands, and returns `None` if the result is unknown. As in JMS, every
    /// comparison of unlike types is false, even `<>`.
    pub fn compare(self, comparison: Comparison, other: Operand<'_>) -> Option<bool> {
        let ordering = match (self, other) {
            (Operand::Null, _) | (_, Operand::Null) => return None,
            (
                Operand::Text(a) | Operand::TypedText(a),
                Operand::Text(b) | Operand::TypedText(b),
            ) => Some(a.cmp(b)),
            (Operand::Bool(_), _) | (_, Operand::Bool(_)) => {
                self.truth().zip(other.truth()).map(|(a, b)| a.cmp(&b))
            }
            _ => (self.number().zip(other.number())).and_then(|(a, b)| a.ordering(b)),
        };
        Some(ordering.is_some_and(|ordering| match comparison {
            Comparison::Equal => ordering.is_eq(),
            Comparison::NotEqual => ordering.is_ne(),
            Comparison::Less => ordering.is_lt(),
            Comparison::LessOrEqual => ordering.is_le(),
            Comparison::Greater => ordering.is_gt(),
            Comparison::GreaterOrEqual => ordering.is_ge(),
        }))
    }

    pub fn calculate(self, operator: Operator, other: Operand<'_>) -> Operand<'a> {
        let numbers = self.number().zip(other.number());
        let result = numbers.and_then(|(a, b)| a.calculate(operator, b));
        result.map_or(Operand::Null, Operand::Number)
    }
}

impl Number {
    fn parse(text: &[u8]) -> Option<Number> {
        if text.len() > NUMBER_BYTES_MAX {
            return None;
        }
        let text = str::from_utf8(text).ok()?;
        if let Ok(integer) = text.parse() {
            return Some(Number::Integer(integer));
        }
        // Rust also parses the words "inf" and "NaN", which must not count as numbers.
        let float: f64 = text.parse().ok()?;
        float.is_finite().then_some(Number::Float(float))
    }

    fn float(self) -> f64 {
        match self {
            Number::Integer(value) => value as f64,
            Number::Float(value) => value,
        }
    }

    fn ordering(self, other: Number) -> Option<Ordering> {
        match (self, other) {
            (Number::Integer(a), Number::Integer(b)) => Some(a.cmp(&b)),
            _ => self.float().partial_cmp(&other.float()),
        }
    }

    fn calculate(self, operator: Operator, other: Number) -> Option<Number> {
        if let (Number::Integer(a), Number::Integer(b)) = (self, other) {
            let result = match operator {
                Operator::Add => a.checked_add(b),
                Operator::Subtract => a.checked_sub(b),
                Operator::Multiply => a.checked_mul(b),
                Operator::Divide => a.checked_div(b),
                Operator::Remainder => a.checked_rem(b),
            };
            return result.map(Number::Integer);
        }
        let (a, b) = (self.float(), other.float());
        Some(Number::Float(match operator {
            Operator::Add => a + b,
            Operator::Subtract => a - b,
            Operator::Multiply => a * b,
            Operator::Divide => a / b,
            Operator::Remainder => a % b,
        }))
    }
}
