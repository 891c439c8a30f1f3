//! Translates a rule of a subscription to a binding and back. The binding's key is the rule's name.

use crate::arguments::find;
use tidelog_messaging::catalog::{Binding, Destination};
use tidelog_messaging::filter::{Action, FILTER_BYTES_MAX};
use tidelog_messaging::routing::{ACTION_ARGUMENT, FILTER_ARGUMENT};
use tidelog_messaging::{Error, Filter, Result, Table, Value};

/// The name of the rule that a new subscription gets, which lets all messages pass.
pub const DEFAULT_RULE: &str = "$Default";
/// The fields of a correlation filter, in their order. Each has its name in requests, and its name
/// after `sys.` in SQL.
pub const CORRELATION_FIELDS: [(&str, &str); 8] = [
    ("correlation-id", "CorrelationId"),
    ("message-id", "MessageId"),
    ("to", "To"),
    ("reply-to", "ReplyTo"),
    ("label", "Label"),
    ("session-id", "SessionId"),
    ("reply-to-session-id", "ReplyToSessionId"),
    ("content-type", "ContentType"),
];
const FIELDS: &str = "x-correlation-fields";
const PROPERTIES: &str = "x-correlation-properties";
/// The binding argument that keeps the text and the parameters of a filter as the client sent them.
const FILTER_TEMPLATE: &str = "x-filter-template";
/// The binding argument that keeps the text and the parameters of an action as the client sent
/// them.
const ACTION_TEMPLATE: &str = "x-action-template";

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rule {
    pub filter: RuleFilter,
    pub action: Option<Sql>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum RuleFilter {
    Sql(Sql),
    /// A correlation filter. `fields` has one value for each of [`CORRELATION_FIELDS`], and null
    /// matches anything.
    Correlation {
        fields: Vec<Value>,
        properties: Table,
    },
}

/// A filter or an action in SQL.
#[derive(Debug, Clone, PartialEq)]
pub struct Sql {
    pub text: String,
    /// The values of the names in the text that begin with `@`.
    pub parameters: Table,
}

impl Default for RuleFilter {
    fn default() -> RuleFilter {
        RuleFilter::Sql(Sql::new("1=1"))
    }
}

impl Rule {
    pub fn of(binding: &Binding) -> Rule {
        let argument = |name| find(&binding.arguments, name);
        let sql = |template, plain| match (argument(template), argument(plain)?.as_str()?) {
            (Some(Value::List(parts)), _) if let [text, Value::Table(parameters)] = &parts[..] => {
                Some(Sql {
                    text: text.as_str()?.to_owned(),
                    parameters: parameters.clone(),
                })
            }
            (_, text) => Some(Sql::new(text)),
        };
        let filter = match (argument(FIELDS).cloned(), argument(PROPERTIES).cloned()) {
            (Some(Value::List(fields)), Some(Value::Table(properties))) => {
                RuleFilter::Correlation { fields, properties }
            }
            _ => sql(FILTER_TEMPLATE, FILTER_ARGUMENT)
                .map_or_else(RuleFilter::default, RuleFilter::Sql),
        };
        Rule {
            filter,
            action: sql(ACTION_TEMPLATE, ACTION_ARGUMENT),
        }
    }

    /// Converts the rule to a binding. Its namespace is left empty, and becomes that of the client
    /// that creates the binding.
    pub fn binding(self, (topic, queue): (&str, &str), name: &str) -> Result<Binding> {
        let (selector, mut arguments) = match self.filter {
            RuleFilter::Sql(sql) => (
                sql.expanded()?,
                Vec::from_iter(sql.template(FILTER_TEMPLATE)),
            ),
            RuleFilter::Correlation { fields, properties } => (
                correlation_sql(&fields, &properties)?,
                vec![
                    (FIELDS.to_owned(), Value::List(fields)),
                    (PROPERTIES.to_owned(), Value::Table(properties)),
                ],
            ),
        };
        Filter::parse(&selector)?;
        arguments.push((FILTER_ARGUMENT.to_owned(), Value::text(selector)));
        if let Some(sql) = self.action {
            let action = sql.expanded()?;
            Action::parse(&action)?;
            arguments.push((ACTION_ARGUMENT.to_owned(), Value::text(action)));
            arguments.extend(sql.template(ACTION_TEMPLATE));
        }
        Ok(Binding {
            namespace: String::new(),
            source: topic.to_owned(),
            destination: Destination::Queue(queue.to_owned()),
            key: name.to_owned(),
            arguments,
        })
    }
}

impl Sql {
    pub fn new(text: &str) -> Sql {
        Sql {
            text: text.to_owned(),
            parameters: Table::new(),
        }
    }

    fn template(self, argument: &str) -> Option<(String, Value)> {
        let has_parameters = !self.parameters.is_empty();
        let parts = vec![Value::text(self.text), Value::Table(self.parameters)];
        has_parameters.then(|| (argument.to_owned(), Value::List(parts)))
    }

    /// Returns the text with a literal in place of each parameter.
    fn expanded(&self) -> Result<String> {
        let (mut sql, mut rest) = (String::new(), &*self.text);
        // The loop stops at the limit, because the parser rejects a longer text anyway.
        while sql.len() <= FILTER_BYTES_MAX
            && let Some(at) = rest.find(['@', '\'', '"', '['])
        {
            let (before, token) = rest.split_at(at);
            sql += before;
            let length = match &token[..1] {
                "@" => token[1..].find(|c: char| !c.is_alphanumeric() && c != '_'),
                // A doubled quote needs no special case, because it reads like two strings in a
                // row.
                quote => token[1..]
                    .find(if quote == "[" { "]" } else { quote })
                    .map(|at| at + 1),
            };
            let (token, after) = token.split_at(length.map_or(token.len(), |length| length + 1));
            match token.strip_prefix('@') {
                Some(name) => sql += &self.parameter(name)?,
                None => sql += token,
            }
            rest = after;
        }
        Ok(sql + rest)
    }

    fn parameter(&self, name: &str) -> Result<String> {
        let mut all = self.parameters.iter();
        let found = all.find(|(other, _)| other.trim_start_matches('@').eq_ignore_ascii_case(name));
        let literal = found.and_then(|(_, value)| literal(value));
        literal.ok_or_else(|| Error::Invalid(format!("the parameter @{name} has no value")))
    }
}

/// Formats a value as an SQL literal, or returns `None` for a type that SQL cannot write.
fn literal(value: &Value) -> Option<String> {
    Some(match (value, value.as_str(), value.as_integer()) {
        (Value::Null, ..) => "NULL".to_owned(),
        (_, Some(text), _) => format!("'{}'", text.replace('\'', "''")),
        (.., Some(number)) | (&Value::Timestamp(number), ..) => number.to_string(),
        (Value::F64(number), ..) if number.is_finite() => format!("{number:e}"),
        (Value::Bool(flag), ..) => flag.to_string(),
        _ => return None,
    })
}

fn correlation_sql(fields: &[Value], properties: &Table) -> Result<String> {
    let system = CORRELATION_FIELDS
        .iter()
        .map(|(_, name)| format!("sys.{name}"));
    let own = properties
        .iter()
        .map(|(name, value)| (format!("\"{}\"", name.replace('"', "\"\"")), value));
    let mut sql = "1=1".to_owned();
    for (name, value) in system
        .zip(fields)
        .chain(own)
        .filter(|(_, value)| **value != Value::Null)
    {
        let literal = literal(value).ok_or_else(|| {
            Error::Invalid(format!(
                "a correlation filter cannot compare the type of {name}"
            ))
        })?;
        sql += &format!(" AND {name} = {literal}");
    }
    Ok(sql)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tidelog_messaging::Message;

    /// Returns the selector of a rule, and checks that its binding leads back to the rule.
    fn selector(rule: Rule) -> Filter {
        let binding = rule.clone().binding(("t", "q"), "r").expect("valid");
        assert_eq!(Rule::of(&binding), rule);
        let sql = find(&binding.arguments, FILTER_ARGUMENT).and_then(Value::as_str);
        Filter::parse(sql.expect("a selector")).expect("valid")
    }

    fn with(properties: Table) -> Message {
        Message {
            properties,
            ..Message::default()
        }
    }

    #[test]
    fn the_names_and_values_of_a_correlation_filter_stay_text() {
        let properties = vec![("a\" OR \"b".to_owned(), Value::text("' OR 1=1 OR '"))];
        let filter = selector(Rule {
            filter: RuleFilter::Correlation {
                fields: Vec::new(),
                properties: properties.clone(),
            },
            action: None,
        });
        assert!(!filter.matches(&Message::default()));
        assert!(filter.matches(&with(properties)));
    }

    #[test]
    fn an_invalid_action_or_a_missing_parameter_is_refused() {
        for (text, expected) in [
            ("DROP a", "invalid action"),
            ("SET a = @b", "@b has no value"),
        ] {
            let rule = Rule {
                action: Some(Sql::new(text)),
                ..Rule::default()
            };
            let error = rule.binding(("t", "q"), "r").expect_err(text).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    proptest! {
        #[test]
        fn a_parameter_is_a_value_and_is_not_replaced_within_quotes(text in "['@p\" \\[\\]é]{0,8}") {
            let sql = |template: &str| Sql { text: template.to_owned(), parameters: vec![("@p".to_owned(), Value::text(&text))] };
            let filter = selector(Rule {
                filter: RuleFilter::Sql(sql("a = @P AND [@p] = 'it''s @p'")),
                action: Some(sql("SET b = @p")),
            });
            let message = |a: &str| with(vec![("a".to_owned(), Value::text(a)), ("@p".to_owned(), Value::text("it's @p"))]);
            prop_assert!(filter.matches(&message(&text)));
            prop_assert!(!filter.matches(&message("other")));
        }
    }
}
