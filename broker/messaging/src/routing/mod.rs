//! Finds the queues that a message goes to.
//!
//! A [`Router`] indexes the bindings of one exchange, and [`route`] follows them from exchange to
//! exchange. A router is cloned in constant time, and changed in time that depends on the binding.

mod delay;
mod hash;
mod headers;
mod steps;
mod targets;
#[cfg(test)]
mod tests;
mod topic;

pub use delay::{delay_ms, end_delay};
pub use hash::HashedValue;
pub use steps::Steps;
pub use targets::Target;

use crate::catalog::{Exchange, ExchangeKind, QueueId};
use crate::filter::Action;
use crate::persistent::PersistentMap;
use crate::record::encode_table;
use crate::{Filter, Message, Table};
use bytes::Bytes;
use headers::HeaderPattern;
use std::collections::BTreeSet;
use std::sync::Arc;
use targets::Counted;
use topic::Trie;

/// The maximum length of a binding's key. It bounds the depth of the topic trie.
pub const BINDING_KEY_BYTES_MAX: usize = 255;

/// The argument of a binding that holds an SQL selector, which a message must match as well.
pub const FILTER_ARGUMENT: &str = "x-filter";

/// The argument of a binding with a selector that holds an SQL action. Such a binding is a rule of
/// Service Bus: it routes nothing, and [`Router::matching_actions`] finds it instead.
pub const ACTION_ARGUMENT: &str = "x-service-bus-action";

/// A rule that selects a copy of a message for its queue, and changes that copy.
#[derive(Debug, PartialEq)]
pub struct ActionRule {
    pub name: String,
    pub action: Action,
    /// The bytes of the action's text, as a measure of its work.
    action_bytes: usize,
    filter: Filter,
}

/// A binding's target, key and encoded arguments.
type BindingKey = (Target, Arc<str>, Bytes);

/// The bindings of one exchange.
#[derive(Debug, Clone, PartialEq)]
pub struct Router {
    kind: ExchangeKind,
    index: Index,
    /// The bindings with a selector, each in an index of its own.
    filtered: PersistentMap<BindingKey, Arc<(Index, Filter)>>,
    actions: PersistentMap<BindingKey, Arc<ActionRule>>,
}

#[derive(Debug, Clone, PartialEq)]
enum Index {
    Direct(PersistentMap<Arc<str>, Counted<Target>>),
    Fanout(Counted<Target>),
    Topic(Trie),
    Headers(PersistentMap<BindingKey, Arc<HeaderPattern>>),
    Hash(HashedValue, hash::Weighted),
}

impl Router {
    pub fn new(kind: ExchangeKind) -> Router {
        Router {
            kind,
            index: Index::new(kind),
            filtered: PersistentMap::default(),
            actions: PersistentMap::default(),
        }
    }

    /// Like [`Router::new`], but with the exchange's arguments.
    pub fn of(exchange: &Exchange) -> Router {
        let mut router = Router::new(exchange.kind);
        if let Index::Hash(hashed, _) = &mut router.index {
            *hashed = HashedValue::of(exchange);
        }
        router
    }

    /// Adds a binding that the router does not have.
    ///
    /// # Errors
    /// Returns the reason why the key or the arguments do not suit the exchange. Nothing is changed
    /// then.
    pub fn bind(&mut self, target: Target, key: &str, arguments: &Table) -> Result<(), String> {
        self.bind_as((target, None), key, arguments)
    }

    /// Like [`Router::bind`]. A hash exchange hashes the target by `identity` instead of its id.
    ///
    /// # Errors
    /// Fails as [`Router::bind`] does.
    pub fn bind_as(
        &mut self,
        (target, identity): (Target, Option<&[u8]>),
        key: &str,
        arguments: &Table,
    ) -> Result<(), String> {
        if key.len() > BINDING_KEY_BYTES_MAX {
            return Err(format!(
                "a binding key may have at most {BINDING_KEY_BYTES_MAX} bytes"
            ));
        }
        let Some((_, selector)) = arguments.iter().find(|(name, _)| name == FILTER_ARGUMENT) else {
            return self.index.bind((target, identity), key, arguments);
        };
        let selector = selector
            .as_str()
            .filter(|_| self.kind != ExchangeKind::Hash);
        let selector = selector.ok_or("x-filter must be a string, and a hash exchange has none")?;
        let filter = Filter::parse(selector).map_err(|error| error.to_string())?;
        let mut index = Index::new(self.kind);
        index.bind((target.clone(), None), key, arguments)?;
        let binding = (target, key.into(), encode_table(arguments));
        // A binding stored before `metadata.version` 8 may have any value in this argument, so an
        // invalid action is no error here.
        let sql = arguments.iter().find(|(name, _)| name == ACTION_ARGUMENT);
        let sql = sql.and_then(|(_, sql)| sql.as_str());
        if let Some(sql) = sql
            && let Ok(action) = Action::parse(sql)
        {
            let rule = ActionRule {
                name: key.to_owned(),
                action,
                action_bytes: sql.len(),
                filter,
            };
            self.actions.insert(binding, Arc::new(rule));
        } else {
            self.filtered.insert(binding, Arc::new((index, filter)));
        }
        Ok(())
    }

    /// Removes a binding that the router has.
    pub fn unbind(&mut self, target: &Target, key: &str, arguments: &Table) {
        if arguments.iter().any(|(name, _)| name == FILTER_ARGUMENT) {
            let binding = (target.clone(), key.into(), encode_table(arguments));
            self.filtered.remove(&binding);
            self.actions.remove(&binding);
        } else {
            self.index.unbind(target, key, arguments);
        }
    }

    /// Returns the rules with an action whose selectors match the message, with their queues.
    /// Returns `None` if the steps do not suffice.
    pub fn matching_actions(
        &self,
        message: &Message,
        mut steps: Steps,
    ) -> Option<Vec<(QueueId, Arc<ActionRule>)>> {
        let mut found = Vec::new();
        for ((target, ..), rule) in self.actions.iter() {
            steps.take_for_filter(&rule.filter, message)?;
            if let Target::Queue(queue) = target
                && rule.filter.matches(message)
            {
                steps.take_for_sql(rule.action_bytes, message)?;
                found.push((*queue, rule.clone()));
            }
        }
        Some(found)
    }

    /// Appends the targets of the bindings that match. A target may be repeated. Returns `None` if
    /// the steps do not suffice.
    fn select<'a>(
        &'a self,
        (keys, message): (&[&str], &Message),
        found: &mut Vec<&'a Target>,
        steps: &mut Steps,
    ) -> Option<()> {
        self.index.select((keys, message), found, steps)?;
        for (index, filter) in self.filtered.values().map(|binding| &**binding) {
            let before = found.len();
            index.select((keys, message), found, steps)?;
            if found.len() > before {
                steps.take_for_filter(filter, message)?;
                if !filter.matches(message) {
                    found.truncate(before);
                }
            }
        }
        Some(())
    }
}

impl Index {
    fn new(kind: ExchangeKind) -> Index {
        match kind {
            ExchangeKind::Direct => Index::Direct(PersistentMap::default()),
            ExchangeKind::Fanout => Index::Fanout(Counted::default()),
            ExchangeKind::Topic => Index::Topic(Trie::default()),
            ExchangeKind::Headers => Index::Headers(PersistentMap::default()),
            ExchangeKind::Hash => Index::Hash(HashedValue::default(), hash::Weighted::default()),
        }
    }

    fn bind(
        &mut self,
        (target, identity): (Target, Option<&[u8]>),
        key: &str,
        arguments: &Table,
    ) -> Result<(), String> {
        match self {
            Index::Direct(by_key) => by_key.get_or_default(key.into()).add(target),
            Index::Fanout(targets) => targets.add(target),
            Index::Topic(trie) => trie.add(key, target),
            Index::Headers(patterns) => {
                let pattern = Arc::new(HeaderPattern::new(arguments)?);
                patterns.insert((target, key.into(), encode_table(arguments)), pattern);
            }
            Index::Hash(_, weighted) => weighted.add(target, key, identity)?,
        }
        Ok(())
    }

    fn unbind(&mut self, target: &Target, key: &str, arguments: &Table) {
        match self {
            Index::Direct(by_key) => {
                if let Some(targets) = by_key.get_mut(key) {
                    targets.remove(target);
                    if targets.is_empty() {
                        by_key.remove(key);
                    }
                }
            }
            Index::Fanout(targets) => targets.remove(target),
            Index::Topic(trie) => trie.remove(key, target),
            Index::Headers(patterns) => {
                patterns.remove(&(target.clone(), key.into(), encode_table(arguments)));
            }
            Index::Hash(_, weighted) => weighted.remove(target, key),
        }
    }

    fn select<'a>(
        &'a self,
        (keys, message): (&[&str], &Message),
        found: &mut Vec<&'a Target>,
        steps: &mut Steps,
    ) -> Option<()> {
        let before = found.len();
        steps.take(keys.len())?;
        match self {
            Index::Direct(by_key) => {
                let matching = keys.iter().filter_map(|key| by_key.get(*key));
                found.extend(matching.flat_map(Counted::iter));
            }
            Index::Fanout(targets) => found.extend(targets.iter()),
            Index::Topic(trie) => trie.select(keys, found, steps)?,
            Index::Headers(patterns) => {
                steps.take(4 * message.properties.len())?;
                let properties = headers::sorted(&message.properties);
                for ((target, _, arguments), pattern) in patterns.iter() {
                    steps.take(1 + arguments.len() / 8)?;
                    found.extend(pattern.matches(&properties).then_some(target));
                }
            }
            Index::Hash(hashed, weighted) => {
                let key = hashed.bytes(keys.first().copied().unwrap_or_default(), message);
                steps.take(weighted.len().saturating_mul(1 + key.len() / 32))?;
                found.extend(weighted.choose(&key));
            }
        }
        steps.take(found.len() - before)
    }
}

/// The properties of an exchange that routing needs.
#[derive(Debug, Clone, Copy)]
pub struct Hop<'a> {
    pub router: &'a Router,
    /// The alternate exchange, which receives the messages that match none of this exchange's
    /// bindings.
    pub alternate: Option<&'a str>,
    /// The queue that stores the messages of a logged exchange.
    pub forwarder: Option<QueueId>,
}

/// The exchanges and queues of a namespace.
pub trait Topology {
    fn hop(&self, exchange: &str) -> Option<Hop<'_>>;
    fn queue_id(&self, queue: &str) -> Option<QueueId>;
}

/// The origin of a message that is routed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Publisher,
    /// The message comes from the log of the first exchange, whose bindings therefore apply.
    Log,
}

/// Returns the queues that a message reaches from `exchange`, each once and in order of their ids.
///
/// The empty name is the default exchange, which routes to the queues that the keys name. A logged
/// exchange yields its forwarder for a message with a delay. Each exchange is visited once, so
/// cycles end. Returns `None` if the steps do not suffice.
pub fn route(
    topology: &impl Topology,
    start: (&str, Origin),
    keys: &[&str],
    message: &Message,
    steps: Steps,
) -> Option<Vec<QueueId>> {
    Some(trace(topology, start, (keys, message), steps, |_, _, _| {})?.queues)
}

/// The queues that a message reaches, and how it gets there.
#[derive(Debug, Clone)]
pub struct Route<Q> {
    pub queues: Vec<Q>,
    /// Whether the message passes through the default exchange, where its keys choose the queues
    /// without any binding.
    pub is_by_name: bool,
}

impl<Q> Route<Q> {
    /// Returns a route that only follows bindings.
    pub fn bound(queues: Vec<Q>) -> Route<Q> {
        Route {
            queues,
            is_by_name: false,
        }
    }
}

/// Why an exchange passes a message to a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Passage {
    Binding,
    /// No binding matches, and the target is the alternate exchange.
    Alternate,
    /// The exchange is the default one, and a key names the queue.
    Name,
}

/// Like [`route`], but also says how the message reaches the queues. `observe` is called with each
/// exchange that passes the message on, and its target.
pub fn trace(
    topology: &impl Topology,
    (exchange, origin): (&str, Origin),
    (keys, message): (&[&str], &Message),
    mut steps: Steps,
    mut observe: impl FnMut(&str, &Target, Passage),
) -> Option<Route<QueueId>> {
    steps.take(keys.len())?;
    // A repeated key must not multiply the work.
    let distinct = (keys.len() > 1).then(|| {
        let mut seen = BTreeSet::new();
        let keys = keys.iter().copied().filter(|key| seen.insert(*key));
        keys.collect::<Vec<_>>()
    });
    let keys = distinct.as_deref().unwrap_or(keys);
    let (mut queues, mut targets) = (Vec::new(), Vec::new());
    let (mut pending, mut visited) = (Vec::new(), BTreeSet::new());
    let (mut next, mut is_by_name) = (Some(exchange), false);
    while let Some(name) = next {
        let mut follow = |other| {
            if other != exchange && visited.insert(other) {
                pending.push(other);
            }
        };
        if name.is_empty() {
            is_by_name = true;
            for queue in keys.iter().filter_map(|key| topology.queue_id(key)) {
                observe(name, &Target::Queue(queue), Passage::Name);
                queues.push(queue);
            }
        } else if let Some(hop) = topology.hop(name) {
            let is_logged_already = name == exchange && origin == Origin::Log;
            if let Some(forwarder) = hop.forwarder
                && !is_logged_already
                && delay_ms(message).is_some()
            {
                queues.push(forwarder);
            } else {
                hop.router
                    .select((keys, message), &mut targets, &mut steps)?;
                if let Some(alternate) = hop.alternate.filter(|_| targets.is_empty()) {
                    observe(
                        name,
                        &Target::Exchange(alternate.into()),
                        Passage::Alternate,
                    );
                    follow(alternate);
                }
            }
        }
        for target in targets.drain(..) {
            observe(name, target, Passage::Binding);
            match target {
                Target::Queue(queue) => queues.push(*queue),
                Target::Exchange(other) => follow(other),
            }
        }
        next = pending.pop();
    }
    queues.sort_unstable();
    queues.dedup();
    Some(Route { queues, is_by_name })
}
