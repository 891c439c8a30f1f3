//! Reads the entities of an emulator's `Config.json`.

use super::syntax::{Ignored, Object};
use serde_json::Value as Json;
use tidelog_amqp_base::service_bus::{
    CORRELATION_FIELDS, DEFAULT_RULE, EntityKind, Properties, Rule, RuleFilter, Sql, WITHOUT_EFFECT,
};
use tidelog_messaging::Value;

type Result<T> = std::result::Result<T, String>;

/// One entity of the file.
#[derive(Debug)]
pub struct Entry {
    pub kind: EntityKind,
    /// The name of the topic, if the entity is a subscription.
    pub topic: String,
    pub name: String,
    /// The entity's settings, or the reason for which the import skips the entity.
    pub content: Result<Content>,
}

#[derive(Debug)]
pub struct Content {
    pub properties: Properties,
    pub rules: Vec<(String, Rule)>,
}

pub fn is_config(file: &serde_json::Map<String, Json>) -> bool {
    file.keys()
        .any(|name| name.eq_ignore_ascii_case("UserConfig"))
}

/// Reads the entities of the file. Fails if the file as a whole has the wrong structure.
pub fn read(file: &serde_json::Map<String, Json>, ignored: &mut Ignored) -> Result<Vec<Entry>> {
    let mut root = Object::root(file);
    let mut config = root.object("UserConfig")?;
    let mut namespaces = config.list("Namespaces")?;
    let (Some(namespace), None) = (namespaces.next(), namespaces.next()) else {
        return Err("UserConfig must have exactly one entry in Namespaces".to_owned());
    };
    // This configures only the emulator's own log.
    config.take("Logging");
    let (mut namespace, mut all) = (namespace?, Vec::new());
    // The namespace's name is ignored, because the virtual host of the import stands for the
    // namespace.
    namespace.take("Name");
    for queue in namespace.list("Queues")? {
        all.push(entry(queue?, (EntityKind::Queue, ""), ignored));
    }
    for topic in namespace.list("Topics")? {
        let mut topic = topic?;
        let subscriptions = topic.list("Subscriptions")?;
        let topic = entry(topic, (EntityKind::Topic, ""), ignored);
        let name = format!("{:.256}", topic.name);
        all.push(topic);
        for subscription in subscriptions {
            all.push(entry(
                subscription?,
                (EntityKind::Subscription, &name),
                ignored,
            ));
        }
    }
    for object in [namespace, config, root] {
        object.finish(ignored);
    }
    Ok(all)
}

fn entry(
    mut object: Object<'_>,
    (kind, topic): (EntityKind, &str),
    ignored: &mut Ignored,
) -> Entry {
    let name = object.text("Name").ok().flatten();
    let content = match name {
        Some(_) => content(object, kind, ignored),
        None => Err(format!("{} has no name", object.path)),
    };
    Entry {
        kind,
        topic: topic.to_owned(),
        name: name.unwrap_or_default(),
        content,
    }
}

fn content(mut object: Object<'_>, kind: EntityKind, ignored: &mut Ignored) -> Result<Content> {
    let (mut given, mut properties) = (object.object("Properties")?, Properties::default());
    let mut names = kind.property_names().to_vec();
    if kind == EntityKind::Subscription {
        // Subscriptions do not have these properties in Service Bus. They are still read, because
        // an earlier import of the same file may have applied them.
        names.extend([
            "RequiresDuplicateDetection",
            "DuplicateDetectionHistoryTimeWindow",
        ]);
    }
    for name in names {
        if let Some(text) = given.text(name)? {
            properties.set(name, &text)?;
            let is_changed = properties.get(name) != Properties::default().get(name);
            if is_changed && WITHOUT_EFFECT.iter().any(|(other, _)| *other == name) {
                ignored.add(&given, name, "this property has no effect in Tidelog");
            }
        }
    }
    given.finish(ignored);
    let mut rules = Vec::new();
    if kind == EntityKind::Subscription {
        for entry in object.list("Rules")? {
            rules.push(rule(entry?, ignored)?);
        }
        if rules.is_empty() {
            rules.push((DEFAULT_RULE.to_owned(), Rule::default()));
        }
    }
    object.finish(ignored);
    Ok(Content { properties, rules })
}

fn rule(mut object: Object<'_>, ignored: &mut Ignored) -> Result<(String, Rule)> {
    let name = object.text("Name")?.ok_or("a rule has no name")?;
    let mut properties = object.object("Properties")?;
    let filter_type = properties
        .text("FilterType")?
        .map(|text| text.to_ascii_lowercase());
    let sql_filter = sql(properties.object("SqlFilter")?, ignored)?;
    let correlation = properties.object("CorrelationFilter")?;
    let unused = "the rule has a filter of the other type";
    let filter = match (filter_type.as_deref(), sql_filter) {
        (Some(other), _) if other != "sql" && other != "correlation" => {
            return Err(format!(
                "the FilterType of rule '{name:.100}' must be Sql or Correlation"
            ));
        }
        (None | Some("sql"), Some(sql)) => {
            if !correlation.is_empty() {
                ignored.add(&properties, "CorrelationFilter", unused);
            }
            RuleFilter::Sql(sql)
        }
        (_, sql) if correlation.is_present() => {
            if sql.is_some() {
                ignored.add(&properties, "SqlFilter", unused);
            }
            correlation_filter(correlation, ignored)?
        }
        _ => return Err(format!("rule '{name:.100}' has no filter")),
    };
    let action = sql(properties.object("Action")?, ignored)?;
    properties.finish(ignored);
    object.finish(ignored);
    Ok((name, Rule { filter, action }))
}

fn sql(mut object: Object<'_>, ignored: &mut Ignored) -> Result<Option<Sql>> {
    let text = object.text("SqlExpression")?;
    object.finish(ignored);
    Ok(text.as_deref().map(Sql::new))
}

fn correlation_filter(mut object: Object<'_>, ignored: &mut Ignored) -> Result<RuleFilter> {
    let fields = CORRELATION_FIELDS.map(|(_, name)| match object.take(name) {
        Json::Null if name == "Label" => scalar(object.take("Subject")),
        value => scalar(value),
    });
    // The names of application properties are the user's, and keep their case.
    let properties = match object.take("Properties") {
        Json::Object(members) => members
            .iter()
            .map(|(name, value)| (name.clone(), scalar(value)))
            .collect(),
        Json::Null => Vec::new(),
        _ => return Err(format!("{}.Properties must be an object", object.path)),
    };
    object.finish(ignored);
    Ok(RuleFilter::Correlation {
        fields: fields.into(),
        properties,
    })
}

fn scalar(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Bool(*flag),
        Json::String(text) => Value::text(text),
        other => other
            .as_i64()
            .map(Value::I64)
            .or(other.as_f64().map(Value::F64))
            .unwrap_or(Value::List(Vec::new())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read_namespace(namespace: Json) -> (Result<Vec<Entry>>, Vec<String>) {
        let (file, mut ignored) = (
            json!({"userconfig": {"NAMESPACES": [namespace]}}),
            Ignored::default(),
        );
        let entries = read(file.as_object().expect("an object"), &mut ignored);
        let names = ignored.into_list().into_iter();
        (
            entries,
            names
                .map(|(name, _)| name.replace("UserConfig.Namespaces[0].", ""))
                .collect(),
        )
    }

    #[test]
    fn names_match_in_any_case_and_all_others_are_reported() {
        let rule = json!({"name": "r", "properties": {
            "filterType": "sql", "sqlFilter": {"sqlExpression": "a > 1", "Colour": 1},
            "action": {"sqlExpression": "REMOVE a"}, "CorrelationFilter": {"To": "eu"},
        }});
        let (entries, ignored) = read_namespace(json!({
            "queues": [{"Name": "q", "name": "other", "properties": {"maxDeliveryCount": "3", "EnableExpress": true}}],
            "topics": [{"name": "t", "Properties": {"ForwardTo": "q"}, "subscriptions": [{"name": "s", "rules": [rule]}]}],
            "Relays": [],
        }));
        let entries = entries.expect("valid");
        let content = |index: usize| entries[index].content.as_ref().expect("valid");
        assert_eq!(
            content(0).properties.get("MaxDeliveryCount").as_deref(),
            Some("3")
        );
        let expected = Rule {
            filter: RuleFilter::Sql(Sql::new("a > 1")),
            action: Some(Sql::new("REMOVE a")),
        };
        assert_eq!(content(2).rules, [("r".to_owned(), expected)]);
        assert_eq!(
            ignored,
            [
                "Queues[0].Properties.EnableExpress",
                "Queues[0].name",
                "Topics[0].Properties.ForwardTo",
                "Topics[0].Subscriptions[0].Rules[0].Properties.SqlFilter.Colour",
                "Topics[0].Subscriptions[0].Rules[0].Properties.CorrelationFilter",
                "Relays",
            ]
        );
    }

    #[test]
    fn a_value_of_the_wrong_type_is_an_error() {
        let error = read_namespace(json!({"Queues": {"Name": "q"}}))
            .0
            .expect_err("no list");
        assert!(error.ends_with("Queues must be a list"), "{error}");
        let subscription = json!({"Name": "s", "Rules": {"Name": "r"}});
        let (entries, _) =
            read_namespace(json!({"Topics": [{"Name": "t", "Subscriptions": [subscription]}]}));
        let error = entries
            .expect("valid")
            .remove(1)
            .content
            .expect_err("no list");
        assert!(error.ends_with("Rules must be a list"), "{error}");
    }
}
