//! The SQL actions of Service Bus, which change the copy of a message that a rule selects.
//!
//! An action is a list of the statements `SET name = value` and `REMOVE name`. Its names and values
//! are those of a selector. In addition, `+` joins strings, and `newid()` is a new UUID.

use super::expression::{Expression, Field, Operator};
use super::operand::{Number, Operand};
use super::parser::{ADDITIVE, Parser};
use super::{FILTER_BYTES_MAX, SyntaxError};
use crate::{Error, Message, Result, Value, extension};
use bytes::Bytes;

/// The most bytes of a value, which is the limit of Service Bus for one property. A longer value
/// counts as unknown, so that a short action cannot multiply the size of a message.
const VALUE_BYTES_MAX: usize = 32 << 10;

/// A valid SQL action.
#[derive(Debug, Clone, PartialEq)]
pub struct Action {
    statements: Vec<Statement>,
}

#[derive(Debug, Clone, PartialEq)]
enum Statement {
    SetProperty(String, Sum),
    SetField(Field, Sum),
    Remove(String),
}

#[derive(Debug, Clone, PartialEq)]
struct Sum(Term, Vec<(Operator, Term)>);

#[derive(Debug, Clone, PartialEq)]
enum Term {
    NewId,
    Product(Expression),
}

impl Action {
    /// Parses an action. Fails with [`Error::Invalid`], which names the position in characters,
    /// starting at 1.
    pub fn parse(sql: &str) -> Result<Action> {
        if sql.len() > FILTER_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "invalid action: it has {} bytes, and the limit is {FILTER_BYTES_MAX}",
                sql.len()
            )));
        }
        let statements = statements(sql).map_err(|error| error.describe("action", sql))?;
        Ok(Action { statements })
    }

    /// Executes the statements in order. An unknown value sets a property to null.
    pub fn apply(&self, message: &mut Message, new_id: fn() -> String) {
        for statement in &self.statements {
            match statement {
                Statement::SetProperty(name, sum) => {
                    let value = sum.evaluate(message, new_id);
                    set_property(message, name, value);
                }
                Statement::SetField(field, sum) => {
                    let value = sum.evaluate(message, new_id);
                    set_field(message, *field, &value);
                }
                Statement::Remove(name) => message.properties.retain(|(other, _)| other != name),
            }
        }
    }
}

fn statements(sql: &str) -> std::result::Result<Vec<Statement>, SyntaxError> {
    let (mut parser, mut all) = (Parser::new(sql)?, Vec::new());
    while all.is_empty() || !parser.is_at_end() {
        let is_set = parser.accept("SET");
        if !is_set && !parser.accept("REMOVE") {
            return Err(parser.error("expected 'SET' or 'REMOVE'"));
        }
        let offset = parser.offset();
        all.push(match (parser.name()?, is_set) {
            (Expression::Property(name), false) => Statement::Remove(name),
            (Expression::Property(name), true) => Statement::SetProperty(name, sum(&mut parser)?),
            (Expression::Field(field), true) if is_writable(field) => {
                Statement::SetField(field, sum(&mut parser)?)
            }
            (_, true) => return Err(SyntaxError::new(offset, "this field cannot be set")),
            (_, false) => return Err(SyntaxError::new(offset, "a field cannot be removed")),
        });
        parser.accept(";");
    }
    Ok(all)
}

/// Reads the rest of an assignment.
fn sum(parser: &mut Parser<'_>) -> std::result::Result<Sum, SyntaxError> {
    let term = |parser: &mut Parser<'_>| match parser.is_at_call() && parser.accept("newid") {
        true => (parser.expect("(").and_then(|()| parser.expect(")"))).map(|()| Term::NewId),
        false => parser.product().map(Term::Product),
    };
    parser.expect("=")?;
    let (first, mut rest) = (term(parser)?, Vec::new());
    while let Some(operator) = parser.accept_any(&ADDITIVE) {
        rest.push((operator, term(parser)?));
    }
    Ok(Sum(first, rest))
}

impl Sum {
    fn evaluate(&self, message: &Message, new_id: fn() -> String) -> Value {
        let value = |term: &Term| match term {
            Term::NewId => Value::text(new_id()),
            // A copy of a property keeps its type, such as a timestamp.
            Term::Product(Expression::Property(name)) => {
                let found = message.properties.iter().rfind(|(other, _)| other == name);
                match found.map(|(_, value)| (value, Operand::of(value))) {
                    None | Some((_, Operand::Nested)) => Value::Null,
                    Some((_, Operand::Text(text))) if text.len() > VALUE_BYTES_MAX => Value::Null,
                    Some((value, _)) => value.clone(),
                }
            }
            Term::Product(expression) => value_of(expression.evaluate(message)),
        };
        let combine = |left: Value, (operator, term): &(Operator, Term)| match (left, value(term)) {
            (Value::Text(left), Value::Text(permission)) if *operator == Operator::Add => {
                value_of(Operand::Text(&[left, permission].concat()))
            }
            (left, permission) => {
                value_of(Operand::of(&left).calculate(*operator, Operand::of(&permission)))
            }
        };
        self.1.iter().fold(value(&self.0), combine)
    }
}

fn value_of(operand: Operand<'_>) -> Value {
    match operand {
        Operand::Bool(flag) => Value::Bool(flag),
        Operand::Number(Number::Integer(number)) => {
            number.try_into().map_or(Value::Null, Value::I64)
        }
        Operand::Number(Number::Float(number)) => Value::F64(number),
        Operand::Text(text) | Operand::TypedText(text) if text.len() <= VALUE_BYTES_MAX => {
            Value::Text(Bytes::copy_from_slice(text))
        }
        _ => Value::Null,
    }
}

/// Sets a property of the message. An integer takes the type of the property that it replaces, if
/// it fits.
fn set_property(message: &mut Message, name: &str, value: Value) {
    let earlier = message.properties.iter().rfind(|(other, _)| other == name);
    let value = match (earlier, value) {
        (Some((_, Value::I32(_))), Value::I64(number)) => {
            number.try_into().map_or(Value::I64(number), Value::I32)
        }
        (Some((_, Value::F64(_))), Value::I64(number)) => Value::F64(number as f64),
        (_, value) => value,
    };
    message.properties.retain(|(other, _)| other != name);
    message.properties.push((name.to_owned(), value));
}

fn is_writable(field: Field) -> bool {
    matches!(
        field,
        Field::Key
            | Field::Id
            | Field::CorrelationId
            | Field::ReplyTo
            | Field::Subject
            | Field::ContentType
            | Field::TtlMs
            | Field::Extension(extension::TO | extension::REPLY_TO_KEY)
    )
}

fn set_field(message: &mut Message, field: Field, value: &Value) {
    let number = value.as_integer();
    let text = (value.as_str().map(str::to_owned)).or(number.map(|number| number.to_string()));
    match field {
        Field::Key => message.key = text.map(Bytes::from),
        Field::Id => message.id = text,
        Field::CorrelationId => message.correlation_id = text,
        Field::ReplyTo => message.reply_to = text,
        Field::Subject => message.subject = text,
        Field::ContentType => message.content_type = text,
        // A value that is no duration must not make the message expire at once, or never.
        Field::TtlMs => {
            let ms = number.and_then(|ms| ms.try_into().ok());
            let ms = ms.or(value.as_str().and_then(time_span_ms));
            message.ttl_ms = ms.filter(|ms| *ms > 0).or(message.ttl_ms);
        }
        Field::Extension(name) => {
            message.extensions.retain(|(other, _)| other != name);
            (message.extensions).extend(text.map(|text| (name.to_owned(), text.into())));
        }
        _ => {}
    }
}

/// Reads a `TimeSpan` of .NET: `[DAYS.]HOURS:MINUTES:SECONDS[.FRACTION]`.
fn time_span_ms(text: &str) -> Option<u64> {
    let (hours, rest) = text.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':')?;
    let (days, hours) = hours.split_once('.').unwrap_or(("0", hours));
    let whole = |text: &str| text.parse::<u32>().ok().map(u64::from);
    let seconds = seconds
        .parse::<f64>()
        .ok()
        .filter(|s| (0.0..60.0).contains(s));
    let minutes = (whole(days)? * 24 + whole(hours)?) * 60 + whole(minutes)?;
    Some(minutes * 60_000 + f64::round(seconds? * 1000.0) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn applied(sql: &str) -> Message {
        let mut message = Message {
            properties: vec![
                ("count".to_owned(), Value::I32(4)),
                ("city".to_owned(), Value::text("Oslo")),
                ("at".to_owned(), Value::Timestamp(9)),
            ],
            subject: Some("order".to_owned()),
            ..Message::default()
        };
        let action = Action::parse(sql).expect(sql);
        action.apply(&mut message, || "fresh".to_owned());
        message
    }

    #[test]
    fn statements_set_and_remove_properties_in_order() {
        for (sql, expected) in [
            ("SET x = count * 2 + 1", Some(Value::I64(9))),
            ("set count = count / 2; SET x = count;", Some(Value::I32(2))),
            (
                "SET x = sys.Label + '-' + city",
                Some(Value::text("order-Oslo")),
            ),
            ("SET user.x = at", Some(Value::Timestamp(9))),
            ("SET [x] = newid()", Some(Value::text("fresh"))),
            ("SET x = TRUE", Some(Value::Bool(true))),
            ("REMOVE city SET x = city", Some(Value::Null)),
            ("SET x = 1 / 0", Some(Value::Null)),
            ("SET x = 1; REMOVE x; REMOVE missing", None),
        ] {
            let found = applied(sql)
                .properties
                .into_iter()
                .find(|(name, _)| name == "x");
            assert_eq!(found.map(|(_, value)| value), expected, "{sql}");
        }
    }

    #[test]
    fn statements_set_fields() {
        let message = applied(
            "SET sys.Label = city; SET sys.To = 'eu'; SET sys.SessionId = count; \
             SET sys.TimeToLive = '1.0:2:0.5'; SET sys.TimeToLive = 'soon'",
        );
        assert_eq!(message.subject.as_deref(), Some("Oslo"));
        assert_eq!(message.extension(extension::TO), Some(&"eu".into()));
        assert_eq!(message.key, Some("4".into()));
        assert_eq!(message.ttl_ms, Some(86_520_500));
    }

    #[test]
    fn doubling_a_string_ends_at_the_limit() {
        let message = applied(&"SET city = city + city;".repeat(40));
        assert_eq!(message.properties[2], ("city".to_owned(), Value::Null));
    }

    #[test]
    fn an_invalid_action_names_the_position() {
        for (sql, expected) in [
            ("", "position 1: expected 'SET' or 'REMOVE'"),
            ("SET a 1", "position 7: expected '='"),
            ("SET a = 1 b", "position 11: expected 'SET' or 'REMOVE'"),
            ("REMOVE sys.Label", "position 8: a field cannot be removed"),
            (
                "SET sys.UserId = 'root'",
                "position 5: this field cannot be set",
            ),
            ("SET sys.Nothing = 1", "position 5: unknown field"),
        ] {
            let error = Action::parse(sql).expect_err(sql).to_string();
            assert!(error.contains(expected), "{sql}: {error}");
        }
    }

    proptest! {
        #[test]
        fn any_sequence_of_tokens_is_refused_or_applied(
            sql in "((SET|REMOVE|count|city|sys.TimeToLive|=|;|\\+|-|/|\\(|\\)|newid|'1:1:1'|0|9e99) ){0,12}",
        ) {
            match Action::parse(&sql) {
                Ok(_) => prop_assert!(applied(&sql).properties.len() <= 4),
                Err(error) => prop_assert!(error.to_string().starts_with("invalid action at")),
            }
        }
    }
}
