//! Renders the headers of a dead letter: `x-death`, `x-first-death-*` and `x-last-death-*`.

use super::set;
use crate::arguments::find;
use std::collections::HashMap;
use tidelog_messaging::{Death, DeathReason, Table, Value};

const HISTORY: &str = "x-death";

/// Adds the broker's history of a dead letter to `headers`. The counts in an `x-death` header that
/// the client has republished are continued, because retry loops depend on them.
pub fn render(deaths: &[Death], headers: &mut Table) {
    let first = deaths.iter().rev().min_by_key(|death| death.time_ms);
    let (Some(first), Some(last)) = (first, deaths.first()) else {
        return;
    };
    let republished = match find(headers, HISTORY) {
        Some(Value::List(entries)) => entries.as_slice(),
        _ => &[],
    };
    let keys = deaths
        .iter()
        .map(|death| ((&*death.queue, reason(death)), 0));
    let mut earlier: HashMap<(&str, &str), i64> = keys.collect();
    let mut others = Vec::new();
    for entry in republished {
        let known = identity(entry).and_then(|(key, n)| Some((earlier.get_mut(&key)?, n)));
        match known {
            Some((total, count)) => *total = total.saturating_add(count),
            None => others.push(entry.clone()),
        }
    }
    let own = deaths
        .iter()
        .map(|d| entry(d, earlier[&(&*d.queue, reason(d))]));
    let history = Value::List(own.chain(others).collect());
    set(headers, HISTORY, history);
    if find(headers, "x-first-death-queue").is_none() {
        summarize(first, "first", headers);
    }
    summarize(last, "last", headers);
}

fn reason(death: &Death) -> &'static str {
    match death.reason {
        DeathReason::Rejected => "rejected",
        DeathReason::Expired => "expired",
        DeathReason::Overflow => "maxlen",
        DeathReason::DeliveryLimit => "delivery_limit",
    }
}

/// Returns the queue, the reason and the count of a republished `x-death` entry.
fn identity(entry: &Value) -> Option<((&str, &str), i64)> {
    let Value::Table(entry) = entry else {
        return None;
    };
    let text = |name| find(entry, name)?.as_str();
    let count = find(entry, "count").and_then(Value::as_integer);
    Some(((text("queue")?, text("reason")?), count.unwrap_or(1)))
}

fn entry(death: &Death, earlier: i64) -> Value {
    let keys = death.routing_keys.iter().map(Value::text);
    let fields = [
        (
            "count",
            Value::I64(earlier.saturating_add_unsigned(death.count)),
        ),
        ("reason", Value::text(reason(death))),
        ("queue", Value::text(&death.queue)),
        ("time", Value::Timestamp(death.time_ms)),
        ("exchange", Value::text(&death.exchange)),
        ("routing-keys", Value::List(keys.collect())),
    ];
    let expiration = death.original_ttl_ms.map(|ms| Value::text(ms.to_string()));
    let fields = fields
        .into_iter()
        .chain(expiration.map(|v| ("original-expiration", v)));
    Value::Table(fields.map(|(name, v)| (name.to_owned(), v)).collect())
}

fn summarize(death: &Death, which: &str, headers: &mut Table) {
    for (name, value) in [
        ("reason", reason(death)),
        ("queue", &death.queue),
        ("exchange", &death.exchange),
    ] {
        set(
            headers,
            &format!("x-{which}-death-{name}"),
            Value::text(value),
        );
    }
}
