//! The exchanges and bindings that come back with restored queues.
//!
//! A restored queue gets its bindings. An exchange that the cluster lacks is restored if it leads to
//! such a queue, with the bindings into it, or if it takes messages from one, with the bindings out of
//! it. An exchange that the cluster has gains no binding to a queue that is in use.

use super::entries::{Binding, Entries, Entry, Exchange, Key, Settings};
use std::collections::{BTreeSet, HashMap, HashSet};
use tidelog_catalog::settings::SERVICE_BUS_FORWARDER;

/// The warning about absent queues names at most this many.
const NAMED_QUEUES_MAX: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Direction {
    /// The exchange leads to a restored queue.
    Upstream,
    /// The exchange takes dead letters, or other messages that restored entries pass on.
    Downstream,
}

struct Search<'a> {
    backup: &'a Entries,
    saved: HashMap<Key<'a>, &'a Entry<Exchange>>,
    existing: HashMap<Key<'a>, &'a Entry<Exchange>>,
    /// The positions of the backup's bindings, by the exchange at which a search follows them.
    links: HashMap<(Key<'a>, Direction), Vec<usize>>,
    /// The queues that can receive messages after the restore.
    queues: HashSet<Key<'a>>,
    /// The logged exchanges whose logs are restored.
    logs: HashSet<Key<'a>>,
    seen: HashSet<(Key<'a>, Direction)>,
    pending: Vec<(Key<'a>, Direction)>,
    exchanges: BTreeSet<Key<'a>>,
    bindings: BTreeSet<usize>,
    absent_queues: BTreeSet<Key<'a>>,
    warnings: BTreeSet<String>,
}

pub struct Routes {
    pub exchanges: Vec<Entry<Exchange>>,
    pub bindings: Vec<Entry<Binding>>,
    pub warnings: Vec<String>,
}

/// `restored` has the queues and the policies that are added to `cluster`.
pub fn find(backup: &Entries, cluster: &Entries, restored: &Entries) -> Routes {
    let mut search = Search::new(backup, cluster, restored);
    search.begin(restored);
    while let Some((exchange, direction)) = search.pending.pop() {
        search.follow(exchange, direction);
    }
    search.finish()
}

/// Names an entry in a message.
pub fn shown((namespace, name): Key<'_>) -> String {
    match namespace {
        super::entries::DEFAULT_NAMESPACE => format!("{name:?}"),
        _ => format!("{name:?} of namespace {namespace:?}"),
    }
}

impl<'a> Search<'a> {
    fn new(backup: &'a Entries, cluster: &'a Entries, restored: &'a Entries) -> Search<'a> {
        let by_key = |entries: &'a Entries| {
            let exchanges = entries.exchanges.iter();
            exchanges
                .map(|exchange| (exchange.key(), exchange))
                .collect()
        };
        let mut links: HashMap<_, Vec<usize>> = HashMap::new();
        for (position, binding) in backup.bindings.iter().enumerate() {
            let from = (binding.source(), Direction::Downstream);
            let into = (binding.destination(), Direction::Upstream);
            for end in [Some(from), binding.is_to_exchange.then_some(into)]
                .into_iter()
                .flatten()
            {
                links.entry(end).or_default().push(position);
            }
        }
        let queues = cluster.queues.iter().chain(&restored.queues);
        let queues = queues.filter(|q| q.forwarded_exchange.is_none() && q.subscription.is_none());
        let logs = (restored.queues.iter()).filter(|queue| queue.forwarded_exchange.is_some());
        Search {
            backup,
            saved: by_key(backup),
            existing: by_key(cluster),
            links,
            queues: queues.map(|queue| queue.key()).collect(),
            logs: logs.map(|log| log.key()).collect(),
            seen: HashSet::new(),
            pending: Vec::new(),
            exchanges: BTreeSet::new(),
            bindings: BTreeSet::new(),
            absent_queues: BTreeSet::new(),
            warnings: BTreeSet::new(),
        }
    }

    fn begin(&mut self, restored: &'a Entries) {
        let mut queues = HashSet::new();
        for queue in &restored.queues {
            if queue.forwarded_exchange.is_some() {
                self.reach(queue.key(), Direction::Upstream);
                self.reach(queue.key(), Direction::Downstream);
                continue;
            }
            queues.insert(queue.key());
            self.reach_dead_letter_target(&queue.namespace, queue.settings.as_ref());
            match queue
                .forwarding()
                .filter(|forwarding| forwarding.handler == SERVICE_BUS_FORWARDER)
            {
                Some(relay) if relay.parameters.is_empty() => {
                    self.reach(queue.key(), Direction::Downstream);
                }
                Some(relay) => self.expect_queue((&queue.namespace, &relay.parameters)),
                None => {}
            }
        }
        for policy in &restored.policies {
            self.reach_dead_letter_target(&policy.namespace, policy.settings.as_ref());
            if let Some(alternate) = &policy.alternate_exchange {
                self.reach((&policy.namespace, alternate), Direction::Downstream);
            }
        }
        let backup = self.backup;
        for (position, binding) in backup.bindings.iter().enumerate() {
            if !binding.is_to_exchange
                && queues.contains(&binding.destination())
                && self.reach(binding.source(), Direction::Upstream)
            {
                self.bindings.insert(position);
            }
        }
    }

    fn reach_dead_letter_target(&mut self, namespace: &'a str, settings: Option<&'a Settings>) {
        let Some(settings) = settings else {
            return;
        };
        let topic = settings.dead_letter_topic.as_ref();
        let namespace = topic.map_or(namespace, |topic| &topic.namespace);
        match (
            settings.dead_letter_exchange.as_deref(),
            &settings.dead_letter_routing_key,
        ) {
            (None, _) | (Some(""), None) => {}
            (Some(""), Some(queue)) => self.expect_queue((namespace, queue)),
            (Some(exchange), _) => {
                self.reach((namespace, exchange), Direction::Downstream);
            }
        }
    }

    fn expect_queue(&mut self, queue: Key<'a>) {
        if !self.queues.contains(&queue) {
            self.absent_queues.insert(queue);
        }
    }

    /// Restores the exchange if the cluster lacks it. Returns whether bindings can use it.
    fn reach(&mut self, key: Key<'a>, direction: Direction) -> bool {
        let obstacle = match (self.saved.get(&key), self.existing.get(&key)) {
            (Some(saved), Some(existing)) if saved.kind != existing.kind => {
                Some("the cluster has it with another type")
            }
            (Some(saved), None) if saved.is_logged && !self.logs.contains(&key) => {
                Some("the topic of its delayed messages is not restored")
            }
            (Some(_), None) => {
                self.exchanges.insert(key);
                None
            }
            // A backup omits the built-in exchanges, which every namespace has.
            _ => None,
        };
        if let Some(obstacle) = obstacle {
            let exchange = shown(key);
            let warning =
                format!("the bindings of exchange {exchange} are not restored: {obstacle}");
            self.warnings.insert(warning);
            return false;
        }
        if self.seen.insert((key, direction)) {
            self.pending.push((key, direction));
        }
        true
    }

    fn follow(&mut self, key: Key<'a>, direction: Direction) {
        let (backup, is_new) = (self.backup, self.exchanges.contains(&key));
        let saved = self.saved.get(&key).copied().filter(|_| is_new);
        if let Some(alternate) = saved.and_then(|exchange| exchange.alternate.as_deref()) {
            self.reach((key.0, alternate), Direction::Downstream);
        }
        for position in self.links.remove(&(key, direction)).unwrap_or_default() {
            let binding = &backup.bindings[position];
            let destination = binding.destination();
            let is_restored = match direction {
                Direction::Upstream => is_new && self.reach(binding.source(), direction),
                Direction::Downstream if binding.is_to_exchange => {
                    is_new && self.reach(destination, direction)
                }
                Direction::Downstream => {
                    self.expect_queue(destination);
                    is_new && self.queues.contains(&destination)
                }
            };
            if is_restored {
                self.bindings.insert(position);
            }
        }
    }

    fn finish(self) -> Routes {
        let mut warnings = Vec::from_iter(self.warnings);
        if !self.absent_queues.is_empty() {
            let named = self.absent_queues.iter().take(NAMED_QUEUES_MAX);
            let mut names = Vec::from_iter(named.map(|queue| shown(*queue))).join(", ");
            if let unnamed @ 1.. = self.absent_queues.len().saturating_sub(NAMED_QUEUES_MAX) {
                names += &format!(" and {unnamed} more");
            }
            warnings.push(format!(
                "dead letters or forwarded messages may be dropped or held back, because these \
                 queues are neither in the cluster nor restored: {names}"
            ));
        }
        let (saved, backup) = (self.saved, self.backup);
        Routes {
            exchanges: self
                .exchanges
                .iter()
                .map(|key| saved[key].clone())
                .collect(),
            bindings: self
                .bindings
                .iter()
                .map(|at| backup.bindings[*at].clone())
                .collect(),
            warnings,
        }
    }
}
