//! Bindings that match the application's properties.

use crate::{Table, Value};

const MODE: &str = "x-match";

/// The arguments of a binding to a headers exchange.
#[derive(Debug, PartialEq)]
pub struct HeaderPattern {
    needs_all: bool,
    /// The properties that a message must have. Null matches any value of a property that is
    /// present.
    conditions: Table,
}

/// Sorts properties for [`HeaderPattern::matches`]. Of those with the same name, the first counts.
pub fn sorted(properties: &Table) -> Vec<&(String, Value)> {
    let mut sorted: Vec<_> = properties.iter().collect();
    sorted.sort_by(|a, b| a.0.cmp(&b.0));
    sorted.dedup_by(|later, earlier| later.0 == earlier.0);
    sorted
}

impl HeaderPattern {
    /// Reads the arguments of a binding. Arguments that begin with `x-` are conditions only in the
    /// modes that end in `-with-x`.
    pub fn new(arguments: &Table) -> Result<HeaderPattern, String> {
        let mode = arguments.iter().find(|(name, _)| name == MODE);
        let (needs_all, with_x) = match mode.map_or(Some("all"), |(_, mode)| mode.as_str()) {
            Some("all") => (true, false),
            Some("any") => (false, false),
            Some("all-with-x") => (true, true),
            Some("any-with-x") => (false, true),
            _ => return Err(format!("{MODE} must be all, any, all-with-x or any-with-x")),
        };
        let is_condition = |name: &str| name != MODE && (with_x || !name.starts_with("x-"));
        let conditions = arguments.iter().filter(|(name, _)| is_condition(name));
        Ok(HeaderPattern {
            needs_all,
            conditions: conditions.cloned().collect(),
        })
    }

    pub fn matches(&self, sorted: &[&(String, Value)]) -> bool {
        let holds = |(name, expected): &(String, Value)| {
            let found = sorted.binary_search_by(|(other, _)| other.cmp(name));
            found.is_ok_and(|at| *expected == Value::Null || is_same(expected, &sorted[at].1))
        };
        match self.needs_all {
            true => self.conditions.iter().all(holds),
            false => self.conditions.iter().any(holds),
        }
    }
}

/// Compares two values without regard to the width of a number, or to the difference between
/// strings and byte arrays, because clients choose those freely.
fn is_same(a: &Value, b: &Value) -> bool {
    let float = |value: &Value| match *value {
        Value::F32(value) => Some(f64::from(value)),
        Value::F64(value) => Some(value),
        _ => value.as_integer().map(|value| value as f64),
    };
    match (a, b) {
        (Value::Text(a) | Value::Binary(a), Value::Text(b) | Value::Binary(b)) => a == b,
        _ => match (a.as_integer(), b.as_integer()) {
            (Some(a), Some(b)) => a == b,
            _ => a == b || float(a).is_some_and(|a| Some(a) == float(b)),
        },
    }
}
