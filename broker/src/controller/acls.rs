//! Proposes the creation and deletion of ACLs.

use super::changes::propose;
use crate::acl::Rule;
use crate::api_error::Refused;
use crate::cluster::Cluster;
use crate::metadata::access::rules::{AlterRules, RuleRecord};
use crate::metadata::command::{Command, Refusal};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most ACLs that one command changes, which bounds its size.
const AT_ONCE: usize = 1000;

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
