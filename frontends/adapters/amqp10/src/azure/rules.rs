//! Lists, adds and removes the rules of a subscription through its node `$management`.

use super::entity::Entity;
use crate::codec::Item;
use crate::error::{INVALID_FIELD, NOT_ALLOWED, NOT_FOUND, Result, fault};
use crate::message::{from_table, from_value, to_table, to_value};
use std::collections::BTreeSet;
use tidelog_amqp_base::destination::Caller;
use tidelog_amqp_base::service_bus::{CORRELATION_FIELDS, Rule, RuleFilter, Sql, only_match};
use tidelog_messaging::catalog::{Binding, Destination};

pub const ALREADY_EXISTS: &str = "com.microsoft:entity-already-exists";
const DESCRIPTION: u64 = 0x137_0000_0004;
const EMPTY_ACTION: u64 = 0x137_0000_0005;
const SQL_ACTION: u64 = 0x137_0000_0006;
const SQL_FILTER: u64 = 0x13_7000_0006;
const CORRELATION_FILTER: u64 = 0x13_7000_0009;

/// Returns the topic of a subscription, and the bindings of its rules.
fn bindings(entity: &Entity) -> Result<(&str, Vec<Binding>)> {
    let topic = entity
        .topic
        .as_deref()
        .filter(|_| !entity.is_dead_letter_queue);
    let topic = topic.ok_or_else(|| fault(NOT_ALLOWED, "only a subscription has rules"))?;
    Ok((topic, of_subscription(&entity.caller, topic, entity.name())))
}

/// Returns the rules of the subscription with this queue, sorted by name.
pub fn of_subscription(caller: &Caller, topic: &str, queue: &str) -> Vec<Binding> {
    let destination = Destination::Queue(queue.to_owned());
    let mut all = caller.core.bindings(&caller.client);
    all.retain(|binding| binding.source == topic && binding.destination == destination);
    all.sort_by(|a, b| a.key.cmp(&b.key));
    all
}

/// Returns the bindings of the rule with this name, ignoring case. There are two of them after an
/// update that was interrupted.
pub fn named(mut rules: Vec<Binding>, name: &str) -> Vec<Binding> {
    rules.retain(|binding| binding.key.eq_ignore_ascii_case(name));
    let spellings = BTreeSet::from_iter(rules.iter().map(|binding| &binding.key));
    if only_match(spellings).is_none() {
        rules.retain(|binding| binding.key == name);
    }
    rules
}

fn name_in(body: &Item) -> Result<&str> {
    body.get("rule-name")
        .text()
        .ok_or_else(|| fault(INVALID_FIELD, "the rule has no name"))
}

pub async fn add(entity: &Entity, body: &Item) -> Result {
    let ((topic, existing), name) = (bindings(entity)?, name_in(body)?);
    if !named(existing, name).is_empty() {
        return Err(fault(
            ALREADY_EXISTS,
            format!("The messaging entity '{name}' already exists."),
        ));
    }
    let description = body.get("rule-description");
    let expression = |part| {
        description
            .get(part)
            .get("expression")
            .text()
            .filter(|sql| !sql.is_empty())
    };
    let filter = match (
        expression("sql-filter"),
        description.find("correlation-filter"),
    ) {
        (Some(sql), _) => RuleFilter::Sql(Sql::new(sql)),
        (None, Some(filter)) => RuleFilter::Correlation {
            fields: CORRELATION_FIELDS
                .map(|(name, _)| to_value(filter.get(name)))
                .into(),
            properties: to_table(filter.get("properties")),
        },
        (None, None) => return Err(fault(INVALID_FIELD, "the rule has no filter")),
    };
    let rule = Rule {
        filter,
        action: expression("sql-rule-action").map(Sql::new),
    };
    let binding = rule.binding((topic, entity.name()), name)?;
    Ok(entity
        .caller
        .core
        .bind(&entity.caller.client, binding)
        .await?)
}

pub async fn remove(entity: &Entity, body: &Item) -> Result {
    let name = name_in(body)?;
    let found = named(bindings(entity)?.1, name);
    if found.is_empty() {
        return Err(fault(NOT_FOUND, format!("rule '{name}' does not exist")));
    }
    let Caller { core, client } = &entity.caller;
    for binding in found {
        core.unbind(client, binding).await?;
    }
    Ok(())
}

pub fn describe(entity: &Entity) -> Result<Vec<Item>> {
    let all = bindings(entity)?.1.into_iter().map(|binding| {
        let rule = Rule::of(&binding);
        let filter = match rule.filter {
            RuleFilter::Sql(sql) => Item::composite(SQL_FILTER, vec![sql.text.into()]),
            RuleFilter::Correlation { fields, properties } => Item::composite(
                CORRELATION_FILTER,
                fields
                    .iter()
                    .map(from_value)
                    .chain([from_table(&properties)])
                    .collect(),
            ),
        };
        let action = match rule.action {
            Some(sql) => Item::composite(SQL_ACTION, vec![sql.text.into()]),
            None => Item::composite(EMPTY_ACTION, Vec::new()),
        };
        let fields = vec![filter, action, binding.key.into()];
        Item::map(vec![(
            "rule-description",
            Item::composite(DESCRIPTION, fields),
        )])
    });
    Ok(all.collect())
}
