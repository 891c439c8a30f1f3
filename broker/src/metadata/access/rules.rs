//! ACLs as they are replicated.

use super::Access;
use crate::acl::{Operation, Pattern, ResourceType, Rule};
use crate::metadata::command::{Outcome, Refusal, Reply};
use prost::Message;
use std::sync::Arc;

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
            resource: i32::from(rule.resource.number()),
            name: name.clone(),
            prefixed,
            principal: rule.principal.clone(),
            host: rule.host.clone(),
            operation: i32::from(rule.operation.number()),
            denies: rule.denies,
        }
    }

    /// Returns `None` for a resource type or operation that this build does not know, which the
    /// `metadata.version` prevents.
    pub fn rule(&self) -> Option<Arc<Rule>> {
        let name = self.name.clone();
        Some(Arc::new(Rule {
            resource: ResourceType::known(i8::try_from(self.resource).ok()?)?,
            pattern: match self.prefixed {
                true => Pattern::Prefixed(name),
                false => Pattern::Literal(name),
            },
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: Operation::known(i8::try_from(self.operation).ok()?)?,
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
