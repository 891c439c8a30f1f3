//! Translates declarations of queues and exchanges to the catalog's entries and back, and decides
//! whether a redeclaration is equivalent.
//!
//! An entry's attributes keep the flag `durable` and the arguments as the client sent them.

mod exchange;
mod queue;
mod stream;
#[cfg(test)]
mod tests;

pub use exchange::ExchangeDeclaration;
pub use queue::{DEFAULT_QUEUE_TYPE, QueueDeclaration, QueueType, generated_name, queue_settings};
pub use stream::{STREAM_OFFSET, stream_filter, stream_start};

use crate::error::{Exception, precondition};
use tidelog_messaging::catalog::AMQP_ARGUMENTS as ARGUMENTS;
use tidelog_messaging::{Table, Value};

const DURABLE: &str = "amqp.durable";

/// Returns the first value that the table has for `name`.
pub fn find<'a>(table: &'a Table, name: &str) -> Option<&'a Value> {
    let entry = table.iter().find(|(key, _)| key == name);
    entry.map(|(_, value)| value)
}

fn attributes(durable: bool, arguments: &Table) -> Table {
    vec![
        (DURABLE.to_owned(), Value::Bool(durable)),
        (ARGUMENTS.to_owned(), Value::Table(arguments.clone())),
    ]
}

/// Returns the flag `durable` and the arguments of an entry, if it was declared through one of
/// these adapters.
fn declared(attributes: &Table) -> Option<(bool, &Table)> {
    match (find(attributes, DURABLE)?, find(attributes, ARGUMENTS)?) {
        (Value::Bool(durable), Value::Table(arguments)) => Some((*durable, arguments)),
        _ => None,
    }
}

/// A reader of typed arguments. A void value counts as absent.
#[derive(Clone, Copy)]
pub struct Arguments<'a> {
    pub table: &'a Table,
    /// The name of the queue, exchange or policy that the arguments belong to, which error texts
    /// show.
    pub resource: &'a str,
}

impl<'a> Arguments<'a> {
    pub fn get(self, name: &str) -> Option<&'a Value> {
        find(self.table, name).filter(|value| **value != Value::Null)
    }

    pub fn invalid(self, name: &str, reason: &str) -> Exception {
        precondition(format!(
            "invalid arg '{name}' for {}: {reason}",
            self.resource
        ))
    }

    fn typed<T>(
        self,
        name: &str,
        expected: impl FnOnce() -> String,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Exception> {
        let invalid = || self.invalid(name, &format!("expected {}", expected()));
        let value = self.get(name).map(|value| read(value).ok_or_else(invalid));
        value.transpose()
    }

    pub fn integer<T: TryFrom<i64>>(
        self,
        name: &str,
        (min, max): (i64, i64),
    ) -> Result<Option<T>, Exception> {
        let read = |value: &Value| {
            let integer = value.as_integer().filter(|n| (min..=max).contains(n));
            T::try_from(integer?).ok()
        };
        self.typed(name, || format!("an integer from {min} to {max}"), read)
    }

    fn text(self, name: &str) -> Result<Option<&'a str>, Exception> {
        let read = |value: &'a Value| value.as_str().filter(|text| text.len() <= 255);
        self.typed(name, || "a string of at most 255 bytes".to_owned(), read)
    }

    fn flag(self, name: &str) -> Result<bool, Exception> {
        let read = |value: &Value| match value {
            Value::Bool(flag) => Some(*flag),
            _ => None,
        };
        let flag = self.typed(name, || "a boolean".to_owned(), read)?;
        Ok(flag.unwrap_or(false))
    }

    fn word<T: Copy>(self, name: &str, words: &[(&str, T)]) -> Result<Option<T>, Exception> {
        let expected = || {
            let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            format!("one of {}", words.join(", "))
        };
        self.typed(name, expected, |value| {
            let found = words.iter().find(|(word, _)| value.as_str() == Some(word));
            found.map(|(_, meaning)| *meaning)
        })
    }

    /// Fails if one of the arguments `names` differs from that in `current`.
    fn check_same(self, current: &Table, names: &[&str]) -> Result<(), Exception> {
        let current = Arguments {
            table: current,
            ..self
        };
        names.iter().try_for_each(|name| {
            let (received, current) = (shown(self.get(name)), shown(current.get(name)));
            check_same(self.resource, name, received, current)
        })
    }
}

/// Formats a value for an error text. Integers of all widths look the same.
fn shown(value: Option<&Value>) -> String {
    let Some(value) = value else {
        return "none".to_owned();
    };
    match (value, value.as_integer(), value.as_str()) {
        (_, Some(integer), _) => format!("'{integer}'"),
        (_, _, Some(text)) => format!("'{text}'"),
        (Value::Bool(flag), ..) => format!("'{flag}'"),
        (other, ..) => format!("{other:?}"),
    }
}

fn check_same(
    resource: &str,
    name: &str,
    received: String,
    current: String,
) -> Result<(), Exception> {
    if received == current {
        return Ok(());
    }
    Err(precondition(format!(
        "inequivalent arg '{name}' for {resource}: received {received} but current is {current}"
    )))
}

fn check_property<T: std::fmt::Display>(
    resource: &str,
    name: &str,
    received: T,
    current: T,
) -> Result<(), Exception> {
    check_same(
        resource,
        name,
        format!("'{received}'"),
        format!("'{current}'"),
    )
}
