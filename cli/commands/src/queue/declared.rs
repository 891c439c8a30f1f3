//! Shows the declaration of a queue: its origin and its settings.

use crate::color::plain;
use anyhow::Result;
use serde_json::{Value, json};
use std::io::Write;
use tidelog_client::DeclaredQueue;
pub use tidelog_ops::queue::declaration as find;

pub fn print(queue: &DeclaredQueue, out: &mut impl Write) -> Result<()> {
    if queue.declared_name != queue.name {
        let (name, namespace) = (plain(&queue.declared_name), plain(&queue.namespace));
        writeln!(out, "declared as   {name} in {namespace}")?;
    }
    if let Some(role) = &queue.role {
        writeln!(out, "created as    {}", plain(role))?;
    }
    if let Some(parent) = &queue.parent {
        writeln!(out, "belongs to    {}", plain(parent))?;
    }
    if queue.topic != queue.name {
        writeln!(out, "subscribes to {}", plain(&queue.topic))?;
    }
    if let Some(filter) = &queue.filter {
        writeln!(out, "filter        {}", plain(filter))?;
    }
    if let Some(policy) = &queue.policy {
        writeln!(out, "policy        {}", plain(policy))?;
    }
    if let Some(target) = &queue.default_dead_letter_queue {
        // The queue has another name if a plain topic has taken the usual one.
        let target = queue.dead_letter_topics.first().unwrap_or(target);
        writeln!(out, "failures to   {}", plain(target))?;
    }
    for (name, value) in &queue.settings {
        writeln!(out, "setting       {}={}", plain(name), plain(value))?;
    }
    for (name, value) in &queue.ignored_settings {
        writeln!(out, "no effect     {}={}", plain(name), plain(value))?;
    }
    for obstacle in &queue.obstacles {
        writeln!(out, "held up       {}", plain(obstacle))?;
    }
    Ok(())
}

pub fn as_json(queue: &DeclaredQueue) -> Value {
    let counts = queue.counts;
    json!({
        "namespace": queue.namespace, "name": queue.declared_name, "policy": queue.policy,
        "topic": queue.topic, "filter": queue.filter,
        "role": queue.role, "parent": queue.parent, "obstacles": queue.obstacles,
        "settings": queue.settings, "ready": counts.map(|c| c.ready),
        "delayed": counts.map(|c| c.delayed), "in_flight": counts.map(|c| c.in_flight),
        "consumers": counts.map(|c| c.consumers),
        "waiting_dead_letters": counts.map(|c| c.waiting_dead_letters),
        "dead_letter_topics": queue.dead_letter_topics, "ignored_settings": queue.ignored_settings,
        "default_dead_letter_queue": queue.default_dead_letter_queue,
        "dead_lettered": counts.map(|c| c.dead_lettered),
        "discarded": counts.map(|_| &queue.discarded),
    })
}
