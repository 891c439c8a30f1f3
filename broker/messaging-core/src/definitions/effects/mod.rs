//! Says what the changes of a dry run would bring about.
//!
//! The effects are the differences between the real metadata and the copy that the state machine has
//! changed, so they include everything that goes with a change. They omit what the user may not describe.

mod fate;
mod messages;
mod removals;
mod settings;

use super::deletion::{check_conditions, flush_dead_letters};
use super::queues::LEADER_WAIT;
use crate::Core;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_messaging::catalog::{Queue, QueueId, QueueKind, Role};
use tidelog_messaging::plans::{PlanResponse, PlannedEffect};
use tidelog_messaging::{
    Client, DeleteConditions, Error, MessageChange, QueueCounts, Queues as _, Result, User,
};
use tidelog_values::numbers::counted;
use tokio::time::timeout;

/// The number of effects of one kind that are named, beyond two for each change.
const NAMED_MAX: usize = 20;
/// The records of further queues count as unknown.
const COUNTED_MAX: usize = 256;

/// What a dry run was asked for, as far as its copy of the metadata does not show that.
#[derive(Default)]
pub struct Requests {
    pub changes: usize,
    /// Whether a change may give a route to the dead letters that wait now.
    pub may_add_routes: bool,
    pub deleted_topics: Vec<String>,
    /// The exchanges that lose a binding, with their namespaces.
    pub unbound_exchanges: BTreeSet<(String, String)>,
    pub deletions: Vec<(Client, Arc<Queue>, DeleteConditions)>,
    pub messages: Vec<(Client, String, MessageChange)>,
}

struct Comparison<'a> {
    core: &'a Core,
    viewer: &'a User,
    before: &'a MetadataImage,
    after: &'a MetadataImage,
    counts: BTreeMap<QueueId, QueueCounts>,
    effects: Vec<PlannedEffect>,
}

pub async fn find(
    core: &Core,
    viewer: &User,
    (before, after): (&MetadataImage, &MetadataImage),
    requests: &Requests,
) -> Result<PlanResponse> {
    let mut comparison = Comparison {
        core,
        viewer,
        before,
        after,
        counts: BTreeMap::new(),
        effects: Vec::new(),
    };
    let changed = after.catalog.queues_changed_since(&before.catalog);
    let changed = changed.filter_map(|id| before.catalog.queue_by_id(id));
    let changed = blocking(|| Vec::from_iter(changed.filter(|it| comparison.may_see(it))));
    let counts = changed.iter().take(COUNTED_MAX);
    let counts = counts.map(async |queue| Some((queue.id, count(core, queue).await?)));
    let (counts, checked) = tokio::join!(
        join_all(Vec::from_iter(counts)),
        check_dead_letters(core, requests)
    );
    comparison.counts = counts.into_iter().flatten().collect();
    for (_, queue, conditions) in &requests.deletions {
        if conditions.if_empty || conditions.if_unused {
            let counts = core.count(queue, false).await?;
            check_conditions(&queue.definition.name, *conditions, &counts)?;
        }
    }
    checked?;
    for (client, name, change) in &requests.messages {
        comparison.change_messages(client, name, change).await?;
    }
    Ok(blocking(|| {
        let deleted_topics = comparison.removals(&changed, requests);
        comparison.settings(&changed);
        PlanResponse {
            effects: shortened(comparison.effects, NAMED_MAX + 2 * requests.changes),
            deleted_topics,
            ..PlanResponse::default()
        }
    }))
}

async fn count(core: &Core, queue: &Arc<Queue>) -> Option<QueueCounts> {
    if matches!(queue.definition.kind, QueueKind::Stream { .. }) {
        return None;
    }
    timeout(LEADER_WAIT, core.count(queue, false))
        .await
        .ok()?
        .ok()
}

/// Fails if dead letters keep a queue from being deleted. Like the deletion, this retries them at once.
async fn check_dead_letters(core: &Core, requests: &Requests) -> Result<()> {
    let deletions = requests.deletions.iter().take(COUNTED_MAX);
    let mut flushes = Vec::new();
    for (client, queue, _) in deletions.filter(|_| !requests.may_add_routes) {
        flushes.push(timeout(
            LEADER_WAIT,
            flush_dead_letters(core, client, queue),
        ));
    }
    let mut results = join_all(flushes).await.into_iter().flatten();
    results
        .find(|it| matches!(it, Err(Error::Invalid(_))))
        .unwrap_or(Ok(()))
}

/// Replaces the effects beyond `named_max` of each code with one that counts them.
fn shortened(effects: Vec<PlannedEffect>, named_max: usize) -> Vec<PlannedEffect> {
    let (mut named, mut kinds) = (Vec::new(), BTreeMap::<_, (usize, bool)>::new());
    for effect in effects {
        let (seen, is_harm) = kinds.entry(effect.code.clone()).or_default();
        *seen += 1;
        match *seen <= named_max {
            true => named.push(effect),
            false => *is_harm |= effect.is_harm,
        }
    }
    let longer = kinds.into_iter().filter(|(_, (seen, _))| *seen > named_max);
    named.extend(longer.map(|(code, (seen, is_harm))| PlannedEffect {
        text: format!(
            "the same applies to {} ({})",
            counted(seen - named_max, "further case"),
            code.replace('-', " ")
        ),
        scope: seen.to_string(),
        resource: String::new(),
        code,
        is_harm,
    }));
    named
}

/// Such as `subscription audit`.
fn label(queue: &Queue) -> String {
    let (definition, name) = (&queue.definition, &*queue.resource);
    match (&definition.kind, definition.role) {
        (_, Role::Webhook) => format!("webhook {}", name.split_once('.').map_or(name, |it| it.1)),
        (QueueKind::Forwarder { exchange }, _) => format!("delayed exchange {exchange}"),
        (QueueKind::Stream { .. }, Role::General) => format!("stream {name}"),
        (_, Role::General) if definition.subscription.is_some() => format!("subscription {name}"),
        (_, role) => format!("{} {name}", role.name()),
    }
}

/// Such as `up to 3 records`.
fn up_to(count: Option<u64>, noun: &str) -> String {
    match count {
        Some(count) => format!("up to {}", counted(count, noun)),
        None => format!("an unknown number of {noun}s"),
    }
}

impl Comparison<'_> {
    fn may_see(&self, queue: &Queue) -> bool {
        queue.definition.kind != QueueKind::Retired
            && self.core.may_describe(self.viewer, &queue.resource)
    }

    fn count(&self, queue: &Queue, of: impl Fn(&QueueCounts) -> u64) -> Option<u64> {
        self.counts.get(&queue.id).map(of)
    }

    fn note(&mut self, code: &str, resource: &str, text: String) {
        self.effects.push(PlannedEffect {
            code: code.to_owned(),
            text,
            resource: resource.to_owned(),
            ..PlannedEffect::default()
        });
    }

    /// A confirmation covers the harm only for the same resource and `scope`.
    fn harm(&mut self, (code, resource): (&str, &str), scope: impl Debug, text: String) {
        self.effects.push(PlannedEffect {
            code: code.to_owned(),
            is_harm: true,
            text,
            resource: resource.to_owned(),
            scope: format!("{scope:?}"),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omitted_effects_are_counted_and_stay_harmful() {
        let effect = |code: &str| PlannedEffect {
            code: code.to_owned(),
            is_harm: code == "a",
            ..PlannedEffect::default()
        };
        let short = shortened(["a", "b", "a", "a", "a"].map(effect).into(), 2);
        let codes = Vec::from_iter(short.iter().map(|it| (&*it.code, it.is_harm)));
        assert_eq!(codes, [("a", true), ("b", false), ("a", true), ("a", true)]);
        assert!(short[3].text.contains("2 further cases"));
    }
}
