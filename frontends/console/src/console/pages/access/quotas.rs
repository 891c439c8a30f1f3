//! The form for a user's own quota.

use std::collections::HashMap;
use tidelog_client::{Quota, QuotaEntity, QuotaName};
use tidelog_values::quota::{percentage, positive, rate, size};

/// The submitted values by quota key.
pub type Typed = HashMap<String, String>;

pub struct Field {
    /// Kafka's quota key.
    pub key: &'static str,
    pub label: &'static str,
    /// In input format; empty if unset.
    pub value: String,
}

type Parser = fn(&str) -> Result<f64, String>;

const LIMITS: [(&str, &str, Parser); 4] = [
    ("producer_byte_rate", "Bytes produced per second", rate),
    ("consumer_byte_rate", "Bytes consumed per second", rate),
    (
        "request_percentage",
        "Request time (percent of one thread)",
        percentage,
    ),
    (
        "controller_mutation_rate",
        "Partitions created or deleted per second",
        positive,
    ),
];

pub fn label(key: &str) -> &'static str {
    let found = LIMITS.iter().find(|(known, ..)| *known == key);
    found.map_or("", |(_, label, _)| label)
}

pub fn entity(user: &str) -> QuotaEntity {
    QuotaEntity::default().with_user(QuotaName::Of(user.to_owned()))
}

/// The fields with the typed values, or else with those of the user's own quota.
pub fn fields(all: &[Quota], user: &str, typed: &Typed) -> Vec<Field> {
    let entity = entity(user);
    let own = all.iter().find(|quota| quota.entity == entity);
    let fields = LIMITS.iter().map(|&(key, label, _)| {
        let stored = || Some(shown(key, *own?.limits.get(key)?));
        let value = typed.get(key).cloned().or_else(stored).unwrap_or_default();
        Field { key, label, value }
    });
    fields.collect()
}

fn shown(key: &str, value: f64) -> String {
    match key {
        "producer_byte_rate" | "consumer_byte_rate" => size(value),
        _ => value.to_string(),
    }
}

/// The quota keys to change with their new values; `None` removes an existing limit.
pub fn changes(form: &Typed, before: &[Quota]) -> Result<Vec<(String, Option<f64>)>, String> {
    let has = |key: &str| before.iter().any(|quota| quota.limits.contains_key(key));
    let mut changes = Vec::new();
    for (key, label, parse) in &LIMITS {
        match form.get(*key).map(|value| value.trim()) {
            None => {}
            Some("") if has(key) => changes.push(((*key).to_owned(), None)),
            Some("") => {}
            Some(value) => {
                let value = parse(value).map_err(|reason| format!("{label}: {reason}."))?;
                changes.push(((*key).to_owned(), Some(value)));
            }
        }
    }
    Ok(changes)
}
