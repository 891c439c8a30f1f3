//! Reads and changes the rules of a subscription, and translates them to XML and back.

use super::Call;
use super::atom::{self, Entry, Page};
use super::entities::Stored;
use super::error::{ApiError, Result};
use super::xml::{Element, escape, leaf};
use crate::azure::rules::{named, of_subscription};
use tidelog_amqp_base::service_bus::{
    CORRELATION_FIELDS, CREATED_AT, Rule, RuleFilter, Sql, duration,
};
use tidelog_messaging::catalog::Binding;
use tidelog_messaging::{Table, Value};
use tidelog_values::date_time::{parse_ms, rfc3339};

pub const ELEMENT: &str = "RuleDescription";
const PAIR: &str = "KeyValueOfstringanyType";
/// The version of the SQL syntax, which is the only one that Service Bus has.
const COMPATIBILITY_LEVEL: u8 = 20;

pub fn check_name(name: &str) -> Result<()> {
    match name.is_empty() || name.contains(|c: char| c.is_control() || "/@?#*\\".contains(c)) {
        true => Err(ApiError::invalid(
            "The name of a rule must not be empty, or contain control characters or any of / @ ? # * \\.",
        )),
        false => Ok(()),
    }
}

pub fn read(description: &Element) -> Result<Rule> {
    let unknown = |element: &Element| {
        ApiError::invalid(format!(
            "The {} has the unknown type '{:.100}'.",
            element.name, element.type_name
        ))
    };
    let filter = match description
        .child("Filter")
        .map(|filter| (filter, &*filter.type_name))
    {
        None | Some((_, "TrueFilter")) => RuleFilter::default(),
        Some((_, "FalseFilter")) => RuleFilter::Sql(Sql::new("1=0")),
        Some((filter, "SqlFilter")) => RuleFilter::Sql(read_sql(filter)?),
        Some((filter, "CorrelationFilter")) => RuleFilter::Correlation {
            fields: CORRELATION_FIELDS
                .map(|(_, name)| filter.text_of(name).map_or(Value::Null, Value::text))
                .into(),
            properties: read_pairs(filter, "Properties")?,
        },
        Some((other, _)) => return Err(unknown(other)),
    };
    let action = match description
        .child("Action")
        .map(|action| (action, &*action.type_name))
    {
        None | Some((_, "EmptyRuleAction")) => None,
        Some((action, "SqlRuleAction" | "")) => {
            Some(read_sql(action)?).filter(|sql| !sql.text.is_empty())
        }
        Some((other, _)) => return Err(unknown(other)),
    };
    Ok(Rule { filter, action })
}

fn read_sql(element: &Element) -> Result<Sql> {
    Ok(Sql {
        text: element
            .text_of("SqlExpression")
            .unwrap_or_default()
            .to_owned(),
        parameters: read_pairs(element, "Parameters")?,
    })
}

fn read_pairs(parent: &Element, name: &str) -> Result<Table> {
    let read = |pair: &Element| {
        let key = pair.text_of("Key").unwrap_or_default();
        let invalid = || {
            ApiError::invalid(format!(
                "The value of '{key:.100}' in {name} does not match its type, or that type is not supported."
            ))
        };
        let value = pair.child("Value").map_or(Some(Value::Null), read_value);
        Ok((key.to_owned(), value.ok_or_else(invalid)?))
    };
    parent
        .child(name)
        .iter()
        .flat_map(|pairs| &pairs.children)
        .map(read)
        .collect()
}

fn read_value(element: &Element) -> Option<Value> {
    let text = element.text.trim();
    Some(match &*element.type_name {
        "string" | "guid" | "" => Value::text(&element.text),
        "int" | "long" | "short" | "byte" => Value::I64(text.parse().ok()?),
        "double" | "float" | "decimal" => Value::F64(text.parse().ok()?),
        "boolean" => Value::Bool(text.parse().ok()?),
        "dateTime" => Value::Timestamp(parse_ms(text)?),
        // A duration becomes milliseconds, because only `sys.TimeToLive` is a duration, and SQL has
        // it in that unit.
        "duration" => Value::I64(duration::parse_ms(text)?.try_into().ok()?),
        _ => return None,
    })
}

fn write(rule: &Rule) -> String {
    let (filter_type, filter) = match &rule.filter {
        RuleFilter::Sql(sql) if sql.text == "1=1" => ("TrueFilter", write_sql(sql)),
        RuleFilter::Sql(sql) if sql.text == "1=0" => ("FalseFilter", write_sql(sql)),
        RuleFilter::Sql(sql) => ("SqlFilter", write_sql(sql)),
        RuleFilter::Correlation { fields, properties } => {
            let named = CORRELATION_FIELDS.iter().zip(fields);
            let fields: String = named
                .filter_map(|((_, name), value)| Some(leaf(name, write_value(value)?.1)))
                .collect();
            (
                "CorrelationFilter",
                fields + &write_pairs("Properties", properties),
            )
        }
    };
    let (action_type, action) = match &rule.action {
        Some(sql) => ("SqlRuleAction", write_sql(sql)),
        None => ("EmptyRuleAction", String::new()),
    };
    format!(
        r#"<Filter i:type="{filter_type}">{filter}</Filter><Action i:type="{action_type}">{action}</Action>"#
    )
}

fn write_sql(sql: &Sql) -> String {
    leaf("SqlExpression", &sql.text)
        + &leaf("CompatibilityLevel", COMPATIBILITY_LEVEL)
        + &write_pairs("Parameters", &sql.parameters)
}

fn write_pairs(name: &str, pairs: &Table) -> String {
    let write = |(key, value): &(String, Value)| {
        let ((type_name, text), key) = (write_value(value)?, leaf("Key", key));
        // The SDK for JavaScript relies on the length of the prefix `d6p1`.
        let attributes =
            format!(r#"i:type="d6p1:{type_name}" xmlns:d6p1="http://www.w3.org/2001/XMLSchema""#);
        Some(format!(
            "<{PAIR}>{key}<Value {attributes}>{}</Value></{PAIR}>",
            escape(&text)
        ))
    };
    match String::from_iter(pairs.iter().filter_map(write)) {
        all if all.is_empty() => all,
        all => format!("<{name}>{all}</{name}>"),
    }
}

/// Returns the XML Schema type and the text of a value, or `None` for null, which matches any
/// value.
fn write_value(value: &Value) -> Option<(&'static str, String)> {
    Some(match (value, value.as_integer()) {
        (_, Some(number)) if i32::try_from(number).is_ok() => ("int", number.to_string()),
        (_, Some(number)) => ("long", number.to_string()),
        (Value::F64(number), _) => ("double", number.to_string()),
        (Value::Bool(flag), _) => ("boolean", flag.to_string()),
        (Value::Timestamp(ms), _) => ("dateTime", rfc3339(*ms)?),
        _ => ("string", value.as_str()?.to_owned()),
    })
}

/// Describes a rule. It has the creation time of its subscription, because a binding does not
/// record when it was created.
fn describe(subscription: &Stored, binding: &Binding) -> Entry {
    let (name, created_ms) = (&binding.key, subscription.time_ms(CREATED_AT));
    Entry {
        path: format!("{}/Rules/{name}", subscription.path()),
        title: name.clone(),
        updated_ms: created_ms,
        element: ELEMENT,
        content: write(&Rule::of(binding))
            + &atom::time("CreatedAt", created_ms)
            + &leaf("Name", name),
    }
}

impl Call {
    fn rules(&self, subscription: &Stored) -> Vec<Binding> {
        of_subscription(&self.caller, &subscription.topic, subscription.queue_name())
    }

    /// Returns the bindings of a rule, of which there is at least one. Fails if the rule does not
    /// exist.
    fn find_rule(&self, subscription: &Stored, name: &str) -> Result<Vec<Binding>> {
        let found = Some(named(self.rules(subscription), name)).filter(|found| !found.is_empty());
        found.ok_or_else(|| ApiError::not_found(&format!("{}/Rules/{name}", subscription.path())))
    }

    pub(super) fn list_rules(
        &self,
        subscription: &Stored,
        page: Page,
    ) -> (Vec<Entry>, Option<Page>) {
        let (rules, next) = page.of(self.rules(subscription));
        (
            rules
                .iter()
                .map(|rule| describe(subscription, rule))
                .collect(),
            next,
        )
    }

    pub(super) fn get_rule(&self, subscription: &Stored, name: &str) -> Result<Entry> {
        Ok(describe(
            subscription,
            &self.find_rule(subscription, name)?[0],
        ))
    }

    pub(super) async fn create_rule(
        &self,
        subscription: &Stored,
        name: &str,
        description: &Element,
    ) -> Result<Entry> {
        check_name(name)?;
        if self.find_rule(subscription, name).is_ok() {
            return Err(ApiError::exists(&format!(
                "{}/Rules/{name}",
                subscription.path()
            )));
        }
        self.replace_rule(subscription, (name, description), Vec::new())
            .await
    }

    pub(super) async fn update_rule(
        &self,
        subscription: &Stored,
        name: &str,
        description: &Element,
    ) -> Result<Entry> {
        let earlier = self.find_rule(subscription, name)?;
        let name = earlier[0].key.clone();
        self.replace_rule(subscription, (&name, description), earlier)
            .await
    }

    /// Replaces a rule. It adds the new binding before it removes the earlier ones, so that no
    /// message is missed in between.
    async fn replace_rule(
        &self,
        subscription: &Stored,
        (name, description): (&str, &Element),
        earlier: Vec<Binding>,
    ) -> Result<Entry> {
        let rule = read(description)?;
        let binding = rule
            .clone()
            .binding((&subscription.topic, subscription.queue_name()), name)?;
        let entry = describe(subscription, &binding);
        let (same, others): (Vec<_>, _) = earlier
            .into_iter()
            .partition(|other| Rule::of(other) == rule);
        if same.is_empty() {
            self.core().bind(self.client(), binding).await?;
        }
        for binding in others {
            self.core().unbind(self.client(), binding).await?;
        }
        Ok(entry)
    }

    pub(super) async fn delete_rule(&self, subscription: &Stored, name: &str) -> Result<()> {
        for binding in self.find_rule(subscription, name)? {
            self.core().unbind(self.client(), binding).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const TEXT: &str = "[a<>&\"' é]{1,6}";

    fn pairs() -> impl Strategy<Value = Table> {
        let value = prop_oneof![
            TEXT.prop_map(Value::text),
            any::<i64>().prop_map(|number| Value::I64(number >> (number & 63))),
            (-1e30..1e30).prop_map(Value::F64),
            any::<bool>().prop_map(Value::Bool),
            (0..4_000_000_000_000_i64).prop_map(Value::Timestamp),
        ];
        vec((TEXT, value), 0..3)
    }

    fn sql() -> impl Strategy<Value = Sql> {
        (TEXT, pairs()).prop_map(|(text, parameters)| Sql { text, parameters })
    }

    fn filter() -> impl Strategy<Value = RuleFilter> {
        let field = prop_oneof![Just(Value::Null), TEXT.prop_map(Value::text)];
        prop_oneof![
            Just(RuleFilter::default()),
            sql().prop_map(RuleFilter::Sql),
            (vec(field, CORRELATION_FIELDS.len()), pairs())
                .prop_map(|(fields, properties)| RuleFilter::Correlation { fields, properties }),
        ]
    }

    proptest! {
        #[test]
        fn a_rule_survives_its_description(filter in filter(), action in prop::option::of(sql())) {
            let rule = Rule { filter, action };
            let element = Element::parse(format!("<R>{}</R>", write(&rule)).as_bytes()).expect("XML");
            prop_assert_eq!(read(&element).expect("a rule"), rule);
        }
    }
}
