//! Prints webhooks.

use crate::color::plain;
use crate::date_time::rfc3339;
use crate::output::Table;
use crate::schema::print_result;
use anyhow::Result;
use serde_json::Value;
use std::io::{Write, stdout};

const DESCRIBED: &str = "name state health reason topic url format handshake order on_failure \
    dead_letter_topic max_attempts retry_delays_ms rate event_types subject_prefix subject_suffix \
    batch_size owner queue waiting in_flight retrying dead_letters";

pub fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => plain(text),
        Value::Array(all) => all.iter().map(text).collect::<Vec<_>>().join(","),
        other => plain(&other.to_string()),
    }
}

pub fn list(webhooks: &Value, json: bool) -> Result<()> {
    let mut webhooks = webhooks.as_array().into_iter().flatten();
    if json {
        return webhooks.try_for_each(|webhook| print_result(json, webhook, ""));
    }
    let mut table = Table::new([
        "NAME",
        "TOPIC",
        "STATE",
        "WAITING",
        "RETRYING",
        "URL",
        "HEALTH",
        "DEAD LETTERS",
    ]);
    for webhook in webhooks {
        let fields = [
            "name",
            "topic",
            "state",
            "waiting",
            "retrying",
            "url",
            "health",
            "dead_letters",
        ];
        table.row(fields.map(|field| text(&webhook[field])));
    }
    Ok(table.print(&mut stdout().lock())?)
}

pub fn describe(webhook: &Value) -> Result<()> {
    let line = |label: &str, text: String| writeln!(stdout(), "{:19}{text}", format!("{label}:"));
    for field in DESCRIBED.split(' ') {
        let value = &webhook[field];
        if !value.is_null() && value != false && !text(value).is_empty() {
            line(&field.replace('_', " "), text(value))?;
        }
    }
    let failure = &webhook["last_failure"];
    if let Some(time) = failure["time_ms"].as_i64().and_then(rfc3339) {
        line(
            "last failure",
            format!("{time} {}", text(&failure["reason"])),
        )?;
    }
    Ok(())
}

pub fn change(webhook: &Value) -> Result<()> {
    writeln!(
        stdout(),
        "webhook {} is {}",
        text(&webhook["name"]),
        text(&webhook["state"])
    )?;
    if webhook["state"] == "unvalidated" {
        writeln!(
            stdout(),
            "the receiver has 10 minutes to fetch its validationUrl"
        )?;
    }
    if let Some(secret) = webhook.get("secret") {
        writeln!(stdout(), "secret: {}", text(secret))?;
    }
    Ok(())
}
