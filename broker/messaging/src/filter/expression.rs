//! The form to which every filter language compiles, and its three-valued evaluation.

use super::operand::Operand;
use super::pattern::Pattern;
use crate::{Message, Value, extension};

/// A value or a condition. A condition is true, false or unknown, and unknown is the value null.
///
/// Evaluation is recursive, so a compiler must limit the depth. Lists keep long chains flat.
#[derive(Debug, Clone, PartialEq)]
pub enum Expression {
    Literal(Value),
    /// The last application property of this name, or null.
    Property(String),
    Field(Field),
    /// Whether the message has the property, even with the value null. The result is never unknown.
    Exists(String),
    /// Whether the operand is null. The result is never unknown.
    IsNull(Box<Expression>),
    Not(Box<Expression>),
    All(Vec<Expression>),
    Any(Vec<Expression>),
    /// A comparison, which is unknown if either side is null, and false if their types cannot be
    /// compared.
    Compare(Box<Expression>, Comparison, Box<Expression>),
    /// A test for a range. Both bounds are inclusive.
    Between {
        value: Box<Expression>,
        low: Box<Expression>,
        high: Box<Expression>,
    },
    In(Box<Expression>, Vec<Value>),
    Like(Box<Expression>, Pattern),
    /// A chain of operations, which are applied from left to right. The result is null if an
    /// operand is not a number, or if an operation on integers overflows or divides by zero.
    Arithmetic(Box<Expression>, Vec<(Operator, Expression)>),
}

/// A standard property of a [`Message`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    Key,
    Id,
    CorrelationId,
    ReplyTo,
    Subject,
    ContentType,
    ContentEncoding,
    Exchange,
    RoutingKey,
    User,
    Priority,
    TtlMs,
    SentMs,
    DeliveryMode,
    Extension(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    Add,
    Subtract,
    Multiply,
    /// The quotient of two integers is rounded towards zero.
    Divide,
    Remainder,
}

impl Expression {
    /// Returns the condition's value for the message. `None` means unknown.
    pub fn truth(&self, message: &Message) -> Option<bool> {
        self.evaluate(message).truth()
    }

    pub(super) fn evaluate<'a>(&'a self, message: &'a Message) -> Operand<'a> {
        let truths = |list: &'a [Expression]| list.iter().map(|each| each.truth(message));
        let truth = match self {
            Expression::Literal(value) => return Operand::of(value),
            Expression::Property(name) => {
                return match property(message, name).map_or(Operand::Null, Operand::of) {
                    Operand::Text(text) if message.extension(extension::AMQP10).is_some() => {
                        Operand::TypedText(text)
                    }
                    other => other,
                };
            }
            Expression::Field(field) => return field.of(message).unwrap_or(Operand::Null),
            Expression::Arithmetic(first, rest) => {
                let first = first.evaluate(message);
                return rest.iter().fold(first, |left, (operator, permission)| {
                    left.calculate(*operator, permission.evaluate(message))
                });
            }
            Expression::Exists(name) => Some(property(message, name).is_some()),
            Expression::IsNull(value) => Some(matches!(value.evaluate(message), Operand::Null)),
            Expression::Not(condition) => condition.truth(message).map(|truth| !truth),
            Expression::All(conditions) => combine(truths(conditions), false),
            Expression::Any(conditions) => combine(truths(conditions), true),
            Expression::Compare(left, comparison, permission) => {
                let left = left.evaluate(message);
                left.compare(*comparison, permission.evaluate(message))
            }
            Expression::Between { value, low, high } => {
                let value = value.evaluate(message);
                let above = value.compare(Comparison::GreaterOrEqual, low.evaluate(message));
                let below = value.compare(Comparison::LessOrEqual, high.evaluate(message));
                combine([above, below], false)
            }
            Expression::In(value, list) => {
                let value = value.evaluate(message);
                let equals = |other| value.compare(Comparison::Equal, Operand::of(other));
                combine(list.iter().map(equals), true)
            }
            Expression::Like(value, pattern) => match value.evaluate(message) {
                Operand::Null => None,
                Operand::Text(text) | Operand::TypedText(text) => {
                    Some(str::from_utf8(text).is_ok_and(|text| pattern.matches(text)))
                }
                _ => Some(false),
            },
        };
        truth.map_or(Operand::Null, Operand::Bool)
    }
}

/// Returns the value of a property. The last one of its name counts, as for Kafka's `lastHeader`.
fn property<'a>(message: &'a Message, name: &str) -> Option<&'a Value> {
    let found = message.properties.iter().rfind(|(other, _)| other == name);
    found.map(|(_, value)| value)
}

/// Combines the values with `OR` if `decisive` is true, and with `AND` if it is false.
fn combine(truths: impl IntoIterator<Item = Option<bool>>, decisive: bool) -> Option<bool> {
    let mut result = Some(!decisive);
    for truth in truths {
        match truth {
            Some(truth) if truth == decisive => return Some(decisive),
            Some(_) => {}
            None => result = None,
        }
    }
    result
}

impl Field {
    fn of(self, message: &Message) -> Option<Operand<'_>> {
        let text = match self {
            Field::Key => return message.key.as_deref().map(Operand::Text),
            Field::Priority => return message.priority.map(Operand::integer),
            Field::TtlMs => return message.ttl_ms.map(Operand::integer),
            Field::SentMs => return message.sent_ms.map(Operand::integer),
            Field::Extension(name) => {
                return message.extension(name).map(|text| Operand::Text(text));
            }
            Field::DeliveryMode => {
                return Field::Extension(extension::DELIVERY_MODE)
                    .of(message)
                    .or(Some(Operand::Text(b"PERSISTENT")));
            }
            Field::Id => &message.id,
            Field::CorrelationId => &message.correlation_id,
            Field::ReplyTo => &message.reply_to,
            Field::Subject => &message.subject,
            Field::ContentType => &message.content_type,
            Field::ContentEncoding => &message.content_encoding,
            Field::Exchange => &message.exchange,
            Field::RoutingKey => &message.routing_key,
            Field::User => &message.user,
        };
        text.as_ref().map(|text| Operand::Text(text.as_bytes()))
    }
}
