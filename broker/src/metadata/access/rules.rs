//! ACLs as they are replicated.

use super::Access;
use crate::cluster::Cluster;
use crate::metadata::changes::{Refused, propose};
use crate::metadata::command::{Command, Outcome, Refusal, Reply};
use crate::security::{Operation, Pattern, Resource, Rule};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most ACLs that one command changes, which bounds its size.
const AT_ONCE: usize = 1000;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct RuleRecord {
    /// Kafka's code of the resource type.
    #[prost(int32, tag = "1")]
    pub resource: i32,
    #[prost(string, tag = "2")]
    pub name: String,
    /// Whether `name` is a prefix.
    #[prost(bool, tag = "3")]
    pub prefixed: bool,
    #[prost(string, tag = "4")]
    pub principal: String,
    #[prost(string, tag = "5")]
    pub host: String,
    /// Kafka's code of the operation.
    #[prost(int32, tag = "6")]
    pub operation: i32,
    #[prost(bool, tag = "7")]
    pub denies: bool,
}

/// Adds and removes ACLs.
#[derive(Clone, PartialEq, Message)]
pub struct AlterRules {
    #[prost(message, repeated, tag = "1")]
    pub add: Vec<RuleRecord>,
    /// Each has its own outcome, because it may already have been removed.
    #[prost(message, repeated, tag = "2")]
    pub remove: Vec<RuleRecord>,
}

impl RuleRecord {
    pub fn of(rule: &Rule) -> RuleRecord {
        let (name, prefixed) = match &rule.pattern {
            Pattern::Literal(name) => (name, false),
            Pattern::Prefixed(name) => (name, true),
        };
        RuleRecord {
            resource: rule.resource as i32,
            name: name.clone(),
            prefixed,
            principal: rule.principal.clone(),
            host: rule.host.clone(),
            operation: rule.operation as i32,
            denies: rule.denies,
        }
    }

    /// Returns `None` for a resource type or operation that this build does not know, which the
    /// `metadata.version` prevents.
    pub fn rule(&self) -> Option<Arc<Rule>> {
        let name = self.name.clone();
        Some(Arc::new(Rule {
            resource: Resource::of_number(i8::try_from(self.resource).ok()?)?,
            pattern: match self.prefixed {
                true => Pattern::Prefixed(name),
                false => Pattern::Literal(name),
            },
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: Operation::of_number(i8::try_from(self.operation).ok()?)?,
            denies: self.denies,
        }))
    }
}

/// Applies the command.
pub fn alter(access: &mut Access, command: &AlterRules) -> Reply {
    let rules = Arc::make_mut(&mut access.rules);
    let remove = command.remove.iter().map(|record| {
        let removed = record.rule().is_some_and(|rule| rules.remove(&rule));
        let refusal = match removed {
            true => Refusal::None,
            false => Refusal::UnknownResource,
        };
        Outcome {
            refusal: refusal as i32,
            message: String::new(),
        }
    });
    let outcomes = remove.collect();
    rules.extend(command.add.iter().filter_map(RuleRecord::rule));
    Reply {
        outcomes,
        ..Reply::default()
    }
}

/// Creates ACLs and returns the result for each. Creating an existing ACL succeeds.
pub async fn create(cluster: &Cluster, rules: &[Rule]) -> Vec<Result<(), Refused>> {
    let mut made = Vec::with_capacity(rules.len());
    for some in rules.chunks(AT_ONCE) {
        let command = Command::AlterRules(AlterRules {
            add: some.iter().map(RuleRecord::of).collect(),
            remove: Vec::new(),
        });
        let done = propose(cluster, command).await.map(drop);
        made.extend(some.iter().map(|_| done.clone()));
    }
    made
}

/// Removes ACLs and returns the result for each one that still existed.
pub async fn remove(
    cluster: &Cluster,
    rules: BTreeSet<Arc<Rule>>,
) -> BTreeMap<Arc<Rule>, Result<(), Refused>> {
    let rules: Vec<Arc<Rule>> = rules.into_iter().collect();
    let mut removed = BTreeMap::new();
    for some in rules.chunks(AT_ONCE) {
        let command = Command::AlterRules(AlterRules {
            add: Vec::new(),
            remove: some.iter().map(|rule| RuleRecord::of(rule)).collect(),
        });
        let some = some.iter().cloned();
        match propose(cluster, command).await {
            Err(refused) => removed.extend(some.map(|rule| (rule, Err(refused.clone())))),
            Ok(reply) => {
                let outcomes = some.zip(&reply.outcomes);
                let gone = outcomes.filter(|(_, outcome)| outcome.refusal() == Refusal::None);
                removed.extend(gone.map(|(rule, _)| (rule, Ok(()))));
            }
        }
    }
    removed
}
