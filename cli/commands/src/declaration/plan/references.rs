//! Checks that every entry has what it needs once the plan has been executed.

use crate::declaration::entry::{Entries, Entry, Key, as_text};
use crate::declaration::kind::Kind;
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeMap;
use std::fmt;

const BUILT_IN_EXCHANGES: [&str; 5] = [
    "amq.direct",
    "amq.fanout",
    "amq.headers",
    "amq.match",
    "amq.topic",
];
/// The group settings that a declared queue decides itself begin with these prefixes.
const SUPERSEDED: [&str; 6] = [
    "errors.deadletterqueue.",
    "share.auto.offset.reset",
    "share.delivery.count.limit",
    "share.isolation.level",
    "share.partition.max.record.locks",
    "share.retry.backoff.",
];

/// The path of the field that an error is about.
#[derive(Debug)]
struct At(&'static str);

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// Returns the problems of the declared entries, and those that the plan causes for other entries.
pub fn check(declared: &Entries, before: &Entries, after: &Entries) -> Vec<String> {
    let (before, after) = (State(before), State(after));
    let mut problems = collisions(declared);
    for (key, entry) in after.0 {
        if let Some(written) = declared.get(key) {
            if let Err(error) = after
                .check(entry)
                .and_then(|()| after.check_declared(written, &before))
            {
                let path = error.downcast_ref::<At>().map_or("", |at| at.0);
                problems.push(written.problem(path, error));
            }
        } else if let Err(error) = after.check(entry) {
            // The broker deletes a binding with its destination.
            let is_deleted =
                entry.kind == Kind::Binding && after.require_destination(entry).is_err();
            if !is_deleted && before.check(entry).is_ok() {
                problems
                    .push(entry.problem("", error.context("it needs what --prune would delete")));
            }
        }
    }
    problems
}

/// A broker validates a new topic only against those that already exist.
fn collisions(declared: &Entries) -> Vec<String> {
    let (mut folded, mut problems) = (BTreeMap::new(), Vec::new());
    for entry in declared.values().filter(|entry| entry.kind == Kind::Topic) {
        if let Some(other) = folded.insert(entry.name().replace('.', "_"), entry) {
            let reason = format!("it collides with {other}, because . and _ count as equal");
            problems.push(entry.problem("name", reason));
        }
    }
    problems
}

struct State<'a>(&'a Entries);

impl State<'_> {
    fn all(&self, kind: Kind, vhost: &str) -> Vec<&Entry> {
        let rest = self.0.range(Key::new(kind, vhost, "")..);
        rest.take_while(|(key, _)| key.kind == kind && key.vhost == vhost)
            .map(|(_, entry)| entry)
            .collect()
    }

    fn require(&self, key: Key) -> Result<()> {
        let is_built_in =
            key.kind == Kind::Exchange && BUILT_IN_EXCHANGES.contains(&key.name.as_str());
        ensure!(
            is_built_in || self.0.contains_key(&key),
            "{} {:?} would not exist; declare it",
            key.kind.name(),
            key.name
        );
        Ok(())
    }

    fn require_destination(&self, binding: &Entry) -> Result<()> {
        let kind = if binding.has("destination_type") {
            Kind::Exchange
        } else {
            Kind::Queue
        };
        self.require(Key::new(kind, binding.vhost(), binding.name()))
    }

    fn check(&self, entry: &Entry) -> Result<()> {
        let vhost = entry.vhost();
        for (path, kind) in [
            ("vhost", Kind::Vhost),
            ("topic", Kind::Topic),
            ("settings.errors.deadletterqueue.topic.name", Kind::Topic),
        ] {
            if let Some(name) = entry.text(path).filter(|name| !name.is_empty()) {
                self.require(Key::global(kind, name)).context(At(path))?;
            }
        }
        for subject in entry.referenced_subjects() {
            self.require(Key::global(Kind::Schema, subject))
                .context(At("version"))?;
        }
        if entry.kind == Kind::Queue {
            self.require(Key::global(Kind::Topic, &entry.kafka_name()))?;
        }
        match entry.kind {
            Kind::Queue | Kind::Subscription => {
                let [exchange, key] = ["dead.letter.exchange", "dead.letter.routing.key"]
                    .map(|name| entry.queue_setting(name));
                self.require_route(vhost, exchange, key)
                    .context(At("settings.dead.letter.exchange"))
            }
            Kind::Policy => {
                let definition = entry.value("definition");
                let [exchange, key] = ["dead-letter-exchange", "dead-letter-routing-key"]
                    .map(|name| definition.get(name).map(as_text));
                // The queues may supply the key.
                let exchange = exchange.filter(|name| !name.is_empty() || key.is_some());
                self.require_route(vhost, exchange, key)
                    .context(At("definition"))
            }
            Kind::Binding => {
                self.require(Key::new(Kind::Exchange, vhost, entry.word("source")))
                    .context(At("source"))?;
                self.require_destination(entry).context(At("destination"))
            }
            Kind::Exchange => match entry.value("arguments")["alternate-exchange"].as_str() {
                None | Some("") => Ok(()),
                Some(name) => self
                    .require(Key::new(Kind::Exchange, vhost, name))
                    .context(At("arguments")),
            },
            _ => Ok(()),
        }
    }

    /// Checks that dead letters can leave their exchange.
    fn require_route(
        &self,
        vhost: &str,
        exchange: Option<String>,
        key: Option<String>,
    ) -> Result<()> {
        let name = match (exchange.as_deref(), &key) {
            (None, _) => return Ok(()),
            (Some(""), Some(queue)) => return self.require(Key::new(Kind::Queue, vhost, queue)),
            (Some(""), None) => {
                bail!("the empty exchange needs dead.letter.routing.key to name a queue")
            }
            (Some(name), _) => name,
        };
        if self.require(Key::new(Kind::Exchange, vhost, name)).is_err() {
            bail!(
                "exchange {name:?} would not exist; declare it, or leave the exchange empty and \
                 name a queue in the routing key"
            );
        }
        let exchange = self.0.get(&Key::new(Kind::Exchange, vhost, name));
        let is_direct = exchange.map_or(name == "amq.direct", |exchange| {
            exchange.word("type") == "direct"
        });
        let has_alternate = exchange
            .is_some_and(|exchange| exchange.value("arguments")["alternate-exchange"].is_string());
        let exact_key = key.as_deref().filter(|_| is_direct);
        let is_bound = self.all(Kind::Binding, vhost).into_iter().any(|binding| {
            binding.word("source") == name
                && exact_key.is_none_or(|key| key == binding.word("routing_key"))
                && self.require_destination(binding).is_ok()
        });
        ensure!(
            is_bound || has_alternate,
            "exchange {name:?} would have no binding for the dead letters"
        );
        Ok(())
    }

    /// Finds what a broker would refuse only in the middle of the run.
    fn check_declared(&self, entry: &Entry, before: &State<'_>) -> Result<()> {
        let exists = |kind| {
            self.0
                .contains_key(&Key::new(kind, entry.vhost(), entry.name()))
        };
        if entry.kind == Kind::Group && (exists(Kind::Queue) || exists(Kind::Subscription)) {
            for (name, _) in entry.settings("settings") {
                ensure!(
                    !SUPERSEDED.iter().any(|prefix| name.starts_with(prefix)),
                    "the queue of this name decides {name}"
                );
            }
        }
        if (entry.kind == Kind::Topic || entry.kind.is_queue())
            && !entry.has("vhost")
            && !before.0.contains_key(&entry.key())
            && let Some((prefix, _)) = entry.name().split_once('.')
        {
            ensure!(
                !self.0.contains_key(&Key::global(Kind::Vhost, prefix)),
                "the prefix {prefix:?} belongs to a virtual host"
            );
        }
        if !entry.kind.is_queue() {
            return Ok(());
        }
        let other = if entry.kind == Kind::Queue {
            Kind::Subscription
        } else {
            Kind::Queue
        };
        let is_taken = exists(other)
            || before
                .0
                .contains_key(&Key::new(other, entry.vhost(), entry.name()));
        ensure!(!is_taken, "a {} has the same name", other.name());
        let topic = entry
            .text("topic")
            .map_or_else(|| entry.full_name(), str::to_owned);
        let topic = self.0.get(&Key::global(Kind::Topic, &topic));
        let partitions = entry
            .number("partitions")
            .or_else(|| topic?.number("partitions"))
            .unwrap_or(1);
        for name in ["max.length", "max.length.bytes", "max.priority"] {
            ensure!(
                partitions == 1 || entry.queue_setting(name).is_none(),
                "{name} needs a single partition"
            );
        }
        if let Some(topic) = topic.filter(|topic| !topic.is_managed) {
            ensure!(
                !entry.has("partitions") && entry.settings("topic_settings").is_empty(),
                "it reads {topic}, so declare the partitions and topic settings there"
            );
        }
        // A policy may supply what a setting needs.
        if !entry.has("arguments")
            && self.all(Kind::Policy, entry.vhost()).is_empty()
            && let Some((name, needed)) = entry.lacking_setting()
        {
            bail!("{name} needs {needed}");
        }
        Ok(())
    }
}
