//! Predicates on messages. A [`Filter`] is an SQL selector, as in JMS and Service Bus, compiled to
//! an [`Expression`]. Other filter languages compile to the same type.
//!
//! Evaluation does not allocate, and reads the message's properties once per name in the selector.

mod action;
mod expression;
mod operand;
mod parser;
mod pattern;
#[cfg(test)]
mod tests;
mod tokens;

pub use action::Action;
pub use expression::{Comparison, Expression, Field, Operator};
pub use pattern::{Pattern, PatternPart};

use crate::{Error, Message, Result};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::sync::Arc;

/// The maximum length of a selector.
pub const FILTER_BYTES_MAX: usize = 4096;
/// The maximum nesting of parentheses, `NOT` and signs.
pub const FILTER_DEPTH_MAX: usize = 32;
/// The maximum number of times that a selector names a property or a field.
pub const FILTER_NAMES_MAX: usize = 128;

/// A valid SQL selector. It is compared and serialized as its text, and is cheap to clone.
#[derive(Clone)]
pub struct Filter {
    text: Arc<str>,
    expression: Arc<Expression>,
}

/// The reason why a selector is invalid.
struct SyntaxError {
    /// The position of the error, in bytes from the start of the selector.
    offset: usize,
    reason: String,
}

impl SyntaxError {
    fn new(offset: usize, reason: impl Into<String>) -> SyntaxError {
        let reason = reason.into();
        SyntaxError { offset, reason }
    }

    /// Converts the error into one for the client. `kind` says what the text `sql` was meant to be.
    fn describe(self, kind: &str, sql: &str) -> Error {
        let (position, reason) = (sql[..self.offset].chars().count() + 1, self.reason);
        Error::Invalid(format!("invalid {kind} at position {position}: {reason}"))
    }
}

impl Filter {
    /// Parses a selector. Fails with [`Error::Invalid`], which names the position in characters,
    /// starting at 1.
    pub fn parse(sql: &str) -> Result<Filter> {
        if sql.len() > FILTER_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "invalid filter: it has {} bytes, and the limit is {FILTER_BYTES_MAX}",
                sql.len()
            )));
        }
        let expression = parser::parse(sql).map_err(|error| error.describe("filter", sql))?;
        Ok(Filter {
            text: sql.into(),
            expression: Arc::new(expression),
        })
    }

    /// Returns the selector as it was given.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns whether the selector is true, rather than false or unknown.
    pub fn matches(&self, message: &Message) -> bool {
        self.expression.truth(message) == Some(true)
    }
}

impl PartialEq for Filter {
    fn eq(&self, other: &Filter) -> bool {
        self.text == other.text
    }
}

impl Eq for Filter {}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Filter").field(&self.text).finish()
    }
}

impl Serialize for Filter {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for Filter {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        Filter::parse(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}
