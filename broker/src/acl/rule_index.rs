//! An index that finds the ACLs for a resource and a principal among thousands.

use super::principal::Principal;
use super::rights::{Operation, ResourceType};
use super::rule::{ANY, EVERYONE, Pattern, Rule};
use super::shared_map::SharedMap;
use super::shared_set::SharedSet;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use tidelog_values::hosts;

/// The index is rebuilt if more than one in this many ACLs has changed.
const REBUILT_ABOVE: usize = 4;

const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0100_0000_01b3;

/// The set of all ACLs.
pub type Rules = SharedSet<Rule>;

/// The ACLs of one metadata version. Versions share unchanged parts, because there may be thousands
/// of ACLs and each one creates a version.
#[derive(Debug, Clone, Default)]
pub struct RuleIndex {
    /// Keyed by the hash of pattern and principal.
    rules: SharedMap<Vec<Arc<Rule>>>,
    /// The number of ACLs for each pattern, across all principals.
    patterns: SharedMap<usize>,
    /// The number of prefixed ACLs for each prefix length in bytes.
    lengths: BTreeMap<(ResourceType, usize), usize>,
}

/// A resource pattern: its resource type, whether it is a prefix, and its text.
type Names<'a> = (ResourceType, bool, &'a str);

fn names(rule: &Rule) -> Names<'_> {
    let is_prefix = matches!(rule.pattern, Pattern::Prefixed(_));
    (rule.resource, is_prefix, rule.pattern.name())
}

/// FNV-1a, so that the hash of a name extends the hash of any of its prefixes. A crafted collision
/// can at most deny access to a resource that has no ACLs.
fn hash(begun: u64, text: &str) -> u64 {
    let bytes = text.bytes();
    bytes.fold(begun, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(PRIME)
    })
}

/// The initial hash value for patterns of this kind.
fn begun(resource: ResourceType, is_prefix: bool) -> u64 {
    let kind = (resource.number() as u64) << 1 | u64::from(is_prefix);
    (BASIS ^ kind).wrapping_mul(PRIME)
}

fn hash_both(names: u64, principal: u64) -> u64 {
    (names ^ principal.rotate_left(32)).wrapping_mul(PRIME)
}

/// The result of evaluating the ACLs for a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Allowed(Arc<Rule>),
    Denied(Arc<Rule>),
    /// The resource has ACLs, but none applies to this request.
    Unmentioned,
    /// No ACL of any principal matches the resource.
    NoRules,
}

impl RuleIndex {
    pub fn of<'a>(rules: impl IntoIterator<Item = &'a Arc<Rule>>) -> RuleIndex {
        let mut index = RuleIndex::default();
        rules.into_iter().for_each(|rule| index.add(rule));
        index
    }

    /// Derives the index of `after` from this one, which is the index of `before`.
    pub fn changed(&self, before: &Rules, after: &Rules) -> RuleIndex {
        let (gone, new) = before.differences(after);
        if gone.len() + new.len() > after.len() / REBUILT_ABOVE {
            return RuleIndex::of(after.iter());
        }
        let mut index = self.clone();
        gone.into_iter().for_each(|rule| index.remove(rule));
        new.into_iter().for_each(|rule| index.add(rule));
        index
    }

    fn add(&mut self, rule: &Arc<Rule>) {
        let (resource, is_prefix, name) = names(rule);
        let pattern = hash(begun(resource, is_prefix), name);
        let key = hash_both(pattern, hash(BASIS, &rule.principal));
        self.rules.change(key, |own| own.push(rule.clone()));
        self.patterns.change(pattern, |count| *count += 1);
        if is_prefix {
            *self.lengths.entry((resource, name.len())).or_default() += 1;
        }
    }

    fn remove(&mut self, rule: &Arc<Rule>) {
        let (resource, is_prefix, name) = names(rule);
        let pattern = hash(begun(resource, is_prefix), name);
        let key = hash_both(pattern, hash(BASIS, &rule.principal));
        self.rules
            .change(key, |own| own.retain(|other| other != rule));
        self.patterns.change(pattern, |count| *count -= 1);
        let length = (resource, name.len());
        if is_prefix && let Some(count) = self.lengths.get_mut(&length) {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&length);
            }
        }
    }

    /// Evaluates the ACLs for `principal` at `address` performing `operation` on the resource
    /// `name`.
    pub fn judge(
        &self,
        (principal, address): (&Principal, IpAddr),
        operation: Operation,
        (resource, name): (ResourceType, &str),
    ) -> Verdict {
        let principals = [principal.as_text(), EVERYONE].map(|text| (text, hash(BASIS, text)));
        let mut verdict = Verdict::NoRules;
        for (names, pattern) in self.covering(resource, name) {
            if verdict == Verdict::NoRules {
                verdict = Verdict::Unmentioned;
            }
            for (principal, hash) in principals {
                let own = self.rules.get(hash_both(pattern, hash));
                let counts = |rule: &&Arc<Rule>| {
                    rule.is_about(operation)
                        && hosts::covers(&rule.host, address)
                        // Rule out hash collisions.
                        && rule.principal == principal
                        && self::names(rule) == names
                };
                for rule in own.into_iter().flatten().filter(counts) {
                    if rule.denies {
                        return Verdict::Denied(rule.clone());
                    }
                    verdict = Verdict::Allowed(rule.clone());
                }
            }
        }
        verdict
    }

    /// The ACL patterns that match `name`, with their hashes.
    fn covering<'a>(
        &'a self,
        resource: ResourceType,
        name: &'a str,
    ) -> impl Iterator<Item = (Names<'a>, u64)> {
        let literal = [name, ANY]
            .into_iter()
            .take(if name == ANY { 1 } else { 2 });
        let literal = literal.map(move |name| {
            let pattern = hash(begun(resource, false), name);
            ((resource, false, name), pattern)
        });
        let mut read = (0, begun(resource, true));
        let lengths = self.lengths.range((resource, 0)..=(resource, name.len()));
        let prefixed = lengths.filter_map(move |((_, length), _)| {
            // Skip lengths that would split a character.
            let beginning = name.get(..*length)?;
            read = (*length, hash(read.1, name.get(read.0..*length)?));
            Some(((resource, true, beginning), read.1))
        });
        let all = literal.chain(prefixed);
        all.filter(|(_, pattern)| self.patterns.get(*pattern).is_some())
    }
}

#[cfg(test)]
pub(super) mod strategies {
    use super::*;
    use proptest::prelude::*;

    /// Generates ACLs that overlap often.
    pub fn rule() -> impl Strategy<Value = Arc<Rule>> {
        let pattern = ("[ab*]{1,3}", any::<bool>()).prop_map(|(name, is_prefix)| match is_prefix {
            true => Pattern::Prefixed(name),
            false => Pattern::Literal(name),
        });
        let resource = prop::sample::select(&[ResourceType::Topic, ResourceType::Group][..]);
        let operation = prop::sample::select(Operation::EVERY);
        let principal = prop::sample::select(&["User:ann", "User:bob", EVERYONE][..]);
        let host = prop::sample::select(&["*", "127.0.0.1", "::1", "nonsense"][..]);
        let parts = (pattern, resource, operation, principal, host, any::<bool>());
        parts.prop_map(|(pattern, resource, operation, principal, host, denies)| {
            Arc::new(Rule {
                resource,
                pattern,
                principal: principal.to_owned(),
                host: host.to_owned(),
                operation,
                denies,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::strategies::rule;
    use super::*;
    use proptest::prelude::*;

    /// Evaluates by scanning every ACL.
    fn judge_slowly(
        rules: &[Arc<Rule>],
        (principal, address): (&Principal, IpAddr),
        operation: Operation,
        (resource, name): (ResourceType, &str),
    ) -> Option<bool> {
        let covers = |r: &&Arc<Rule>| r.resource == resource && r.pattern.covers(name);
        let covering: Vec<_> = rules.iter().filter(covers).collect();
        let counts = |r: &&&Arc<Rule>| r.is_for(principal, address) && r.is_about(operation);
        let counting: Vec<_> = covering.iter().filter(counts).collect();
        let is_denied = counting.iter().any(|r| r.denies);
        (!covering.is_empty()).then_some(!is_denied && !counting.is_empty())
    }

    proptest! {
        #[test]
        fn the_index_says_what_all_rules_say(
            changes in prop::collection::vec(prop::collection::vec(rule(), 0..8), 0..8),
            name in "[ab*]{1,4}",
            operation in prop::sample::select(Operation::EVERY),
            is_local in any::<bool>(),
        ) {
            let address: IpAddr = if is_local { [127, 0, 0, 1] } else { [10, 0, 0, 1] }.into();
            let ann = Principal::named("ann");
            let (who, what) = ((&ann, address), (ResourceType::Topic, &*name));
            let verdict = |index: &RuleIndex| match index.judge(who, operation, what) {
                Verdict::Allowed(_) => Some(true),
                Verdict::Denied(_) | Verdict::Unmentioned => Some(false),
                Verdict::NoRules => None,
            };
            // Check both the incrementally updated index and a rebuilt one.
            let (mut index, mut known) = (RuleIndex::default(), Rules::default());
            for changed in changes {
                let before = known.clone();
                for rule in changed {
                    if !known.remove(&rule) {
                        known.insert(rule);
                    }
                }
                index = index.changed(&before, &known);
                let all: Vec<_> = known.iter().cloned().collect();
                let slowly = judge_slowly(&all, who, operation, what);
                prop_assert_eq!(verdict(&index), slowly);
                prop_assert_eq!(verdict(&RuleIndex::of(known.iter())), slowly);
            }
        }
    }
}
