//! Selects the part of a catalog that belongs to some topics.

use super::entries::{DEFAULT_NAMESPACE, Entries, Key, Queue};
use super::routes::{self, shown};
use std::collections::{BTreeSet, HashMap, HashSet};

/// Why a restored forwarder does not send.
pub const PAUSE: &str = "it was restored from a backup, and may repeat what the original has sent";

/// The entries for a backup of `topics`: their queues, and all that routes within the namespaces of
/// those. Other queues are left out, and with them their secrets.
pub fn for_backup(mut catalog: Entries, topics: &HashSet<&str>) -> Entries {
    catalog
        .queues
        .retain(|queue| topics.contains(queue.topic()));
    let used: HashSet<&str> = catalog.queues.iter().map(|q| &*q.namespace).collect();
    catalog.namespaces.retain(|name| used.contains(&**name));
    catalog
        .namespace_attributes
        .retain(|entry| used.contains(&*entry.name));
    catalog
        .policies
        .retain(|entry| used.contains(&*entry.namespace));
    catalog
        .exchanges
        .retain(|entry| used.contains(&*entry.namespace));
    catalog
        .bindings
        .retain(|entry| used.contains(&*entry.namespace));
    catalog
}

/// What a partial restore is asked for.
pub struct Request<'a> {
    pub topics: HashSet<&'a str>,
    /// Those of the `topics` that an interrupted restore has created, maybe with their queues.
    pub resumed_topics: &'a [&'a str],
    pub skipped_groups: &'a [String],
    pub starts_forwarders: bool,
}

/// What the cluster has before the restore.
#[derive(Default)]
pub struct Existing {
    pub catalog: Entries,
    pub topics: BTreeSet<String>,
}

#[derive(Default)]
pub struct Selection {
    pub entries: Entries,
    /// The derived names of the queues that the cluster has no place for.
    pub omitted: Vec<String>,
    /// The derived names of the queues that `entries` has with a new pause.
    pub paused: Vec<String>,
    pub warnings: Vec<String>,
}

/// The entries that a partial restore adds to a cluster.
pub fn for_restore(backup: &Entries, existing: &Existing, request: &Request<'_>) -> Selection {
    let (mut selection, names) = (Selection::default(), Names::of(existing));
    for queue in &backup.queues {
        // A stream has no group, so a group of its name is that of some consumers.
        let is_skipped = queue.stream.is_none() && request.skipped_groups.contains(&queue.resource);
        if is_skipped || !request.topics.contains(queue.topic()) {
            continue;
        }
        let name = shown(queue.key());
        // The cluster skips such a queue, and adds those of its bindings that it still lacks.
        let is_same = |other: &Queue| (other.key(), other.topic()) == (queue.key(), queue.topic());
        let is_restored = request.resumed_topics.contains(&queue.topic())
            && existing.catalog.queues.iter().any(|other| is_same(other));
        if let Some(conflict) = names.conflict(queue).filter(|_| !is_restored) {
            (selection.warnings).push(format!("queue {name} is not restored: {conflict}"));
            selection.omitted.push(queue.resource.clone());
            continue;
        }
        let mut queue = queue.clone();
        let running = queue
            .forwarding()
            .filter(|f| f.pause.is_none() && !request.starts_forwarders);
        if running.is_some() {
            selection.paused.push(queue.resource.clone());
            queue = queue.paused(PAUSE);
        }
        selection.entries.queues.push(queue);
    }
    add_namespaces(&mut selection, backup, &existing.catalog);
    let routes = routes::find(backup, &existing.catalog, &selection.entries);
    selection.entries.exchanges = routes.exchanges;
    selection.entries.bindings = routes.bindings;
    selection.warnings.extend(routes.warnings);
    selection
}

/// Adds the namespaces of the selected queues, and their policies where those affect nothing in use.
fn add_namespaces(selection: &mut Selection, backup: &Entries, cluster: &Entries) {
    let entries = &mut selection.entries;
    let needed: HashSet<&str> = entries.queues.iter().map(|q| &*q.namespace).collect();
    let namespaces = backup
        .namespaces
        .iter()
        .filter(|name| needed.contains(&***name));
    entries.namespaces = namespaces.cloned().collect();
    let of_queues = cluster.queues.iter().map(|queue| &*queue.namespace);
    let of_exchanges = cluster
        .exchanges
        .iter()
        .map(|exchange| &*exchange.namespace);
    let in_use: HashSet<&str> = of_queues.chain(of_exchanges).collect();
    let is_new = |name: &str| needed.contains(name) && !in_use.contains(name);
    let attributes = backup.namespace_attributes.iter();
    entries.namespace_attributes = attributes.filter(|it| is_new(&it.name)).cloned().collect();
    let present: HashSet<(Key<'_>, bool)> = (cluster.policies.iter())
        .map(|policy| ((&*policy.namespace, &*policy.name), policy.is_operator))
        .collect();
    for policy in &backup.policies {
        let key = (&*policy.namespace, &*policy.name);
        if !needed.contains(key.0) || present.contains(&(key, policy.is_operator)) {
            continue;
        }
        match in_use.contains(key.0) {
            true => selection.warnings.push(format!(
                "policy {} is not restored, because it could change queues that are in use",
                shown(key)
            )),
            false => entries.policies.push(policy.clone()),
        }
    }
}

/// The names that a cluster uses.
struct Names<'a> {
    namespaces: HashSet<&'a str>,
    queues: HashSet<Key<'a>>,
    exchanges: HashSet<Key<'a>>,
    /// One name for each prefix that is in use. The ACLs of a new namespace must not cover it.
    prefixes: HashMap<&'a str, &'a str>,
    /// The names of topics, and the derived names of queues.
    taken: HashSet<&'a str>,
}

impl<'a> Names<'a> {
    fn of(existing: &'a Existing) -> Names<'a> {
        let catalog = &existing.catalog;
        let queues = (catalog.queues.iter()).filter(|queue| queue.forwarded_exchange.is_none());
        let groups = catalog.queues.iter().map(|queue| &*queue.resource);
        let taken: HashSet<&str> = groups.chain(existing.topics.iter().map(|t| &**t)).collect();
        let exchanges = catalog.exchanges.iter().map(|exchange| exchange.key());
        let outside = (exchanges.clone()).filter(|(namespace, _)| *namespace == DEFAULT_NAMESPACE);
        let resources = outside.map(|(_, name)| name).chain(taken.iter().copied());
        let prefixes = resources
            .filter_map(|name| Some((prefix_of(name)?, name)))
            .collect();
        Names {
            namespaces: catalog.namespaces.iter().map(|name| &**name).collect(),
            queues: queues.map(|queue| queue.key()).collect(),
            exchanges: exchanges.collect(),
            prefixes,
            taken,
        }
    }

    /// Why the queue cannot be added.
    fn conflict(&self, queue: &Queue) -> Option<String> {
        let (names, kind) = match queue.forwarded_exchange {
            Some(_) => (&self.exchanges, "an exchange"),
            None => (&self.queues, "a queue"),
        };
        if names.contains(&queue.key()) {
            return Some(format!("the cluster has {kind} of that name"));
        }
        let resource = &*queue.resource;
        if self.taken.contains(resource) {
            return Some(format!(
                "a topic or another queue has the name {resource:?}"
            ));
        }
        let prefix = prefix_of(resource)?;
        if queue.namespace == DEFAULT_NAMESPACE {
            let namespace = self.namespaces.get(prefix.trim_end_matches('.'))?;
            return Some(format!(
                "its name has the prefix of the namespace {namespace:?}"
            ));
        }
        if self.namespaces.contains(&*queue.namespace) {
            return None;
        }
        let other = self.prefixes.get(prefix)?;
        Some(format!(
            "the cluster lacks its namespace, and {other:?} has the prefix of that"
        ))
    }
}

/// The part of a name that would be the prefix of its namespace.
fn prefix_of(name: &str) -> Option<&str> {
    Some(&name[..=name.find('.')?])
}
