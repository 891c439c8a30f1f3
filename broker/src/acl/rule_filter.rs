//! Selects ACLs by their fields, like Kafka's `AclBindingFilter`.

use super::rights::{Operation, ResourceType};
use super::rule::{Pattern, Rule};
use super::rule_index::Rules;
use std::sync::Arc;

/// The values that an ACL must have to match. `None` matches anything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RuleFilter {
    pub resource: Option<ResourceType>,
    pub name: Option<String>,
    pub patterns: Patterns,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub denies: Option<bool>,
}

/// The pattern types that match, and how they are compared with the filter's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Patterns {
    /// Patterns of either type with exactly that name.
    #[default]
    Any,
    /// Patterns that apply to that name.
    Match,
    Literal,
    Prefixed,
}

impl RuleFilter {
    pub fn finds(&self, rule: &Rule) -> bool {
        is_asked(self.resource.as_ref(), &rule.resource)
            && self.finds_pattern(&rule.pattern)
            && is_asked(self.principal.as_ref(), &rule.principal)
            && is_asked(self.host.as_ref(), &rule.host)
            && is_asked(self.operation.as_ref(), &rule.operation)
            && is_asked(self.denies.as_ref(), &rule.denies)
    }

    fn finds_pattern(&self, pattern: &Pattern) -> bool {
        let is_kind = match self.patterns {
            Patterns::Any | Patterns::Match => true,
            Patterns::Literal => matches!(pattern, Pattern::Literal(_)),
            Patterns::Prefixed => matches!(pattern, Pattern::Prefixed(_)),
        };
        let is_named = |name: &String| match self.patterns {
            Patterns::Match => pattern.covers(name),
            _ => pattern.name() == name,
        };
        is_kind && self.name.as_ref().is_none_or(is_named)
    }

    /// The ACLs in `acls` that match.
    pub fn among(&self, rules: &Rules) -> Vec<Arc<Rule>> {
        match self.only() {
            // Avoid a scan: tools that synchronize ACLs delete thousands of them one by one.
            Some(only) => rules.get(&only).cloned().into_iter().collect(),
            None => rules.iter().filter(|r| self.finds(r)).cloned().collect(),
        }
    }

    /// The only ACL that can match, if the filter specifies every field.
    fn only(&self) -> Option<Rule> {
        let name = self.name.clone()?;
        Some(Rule {
            resource: self.resource?,
            pattern: match self.patterns {
                Patterns::Literal => Pattern::Literal(name),
                Patterns::Prefixed => Pattern::Prefixed(name),
                Patterns::Any | Patterns::Match => return None,
            },
            principal: self.principal.clone()?,
            host: self.host.clone()?,
            operation: self.operation?,
            denies: self.denies?,
        })
    }
}

fn is_asked<T: PartialEq>(asked: Option<&T>, said: &T) -> bool {
    asked.is_none_or(|asked| asked == said)
}

#[cfg(test)]
mod tests {
    use super::super::rule_index::{RuleIndex, Verdict, strategies::rule};
    use super::*;
    use crate::acl::Principal;
    use proptest::prelude::*;

    fn filter() -> impl Strategy<Value = RuleFilter> {
        let patterns = prop::sample::select(
            &[
                Patterns::Any,
                Patterns::Match,
                Patterns::Literal,
                Patterns::Prefixed,
            ][..],
        );
        // Derive filters from possible ACLs, so that they often match.
        (rule(), patterns, any::<[bool; 6]>()).prop_map(|(like, patterns, is_open)| {
            let [resource, name, principal, host, operation, denies] = is_open;
            RuleFilter {
                resource: (!resource).then_some(like.resource),
                name: (!name).then(|| like.pattern.name().to_owned()),
                patterns,
                principal: (!principal).then(|| like.principal.clone()),
                host: (!host).then(|| like.host.clone()),
                operation: (!operation).then_some(like.operation),
                denies: (!denies).then_some(like.denies),
            }
        })
    }

    /// Generates arbitrary sets of ACLs.
    fn rules() -> impl Strategy<Value = Rules> {
        let some = prop::collection::vec(rule(), 0..40);
        some.prop_map(|rules| rules.into_iter().collect())
    }

    proptest! {
        #[test]
        fn a_filter_finds_what_looking_at_each_rule_finds(
            rules in rules(),
            mut filter in filter(),
            like in any::<prop::sample::Index>(),
        ) {
            // Also cover a fully specified filter for an existing ACL.
            if !rules.is_empty() && filter.patterns == Patterns::Literal {
                let rule = rules.iter().nth(like.index(rules.len())).unwrap();
                filter = RuleFilter {
                    resource: Some(rule.resource),
                    name: Some(rule.pattern.name().to_owned()),
                    patterns: match rule.pattern {
                        Pattern::Literal(_) => Patterns::Literal,
                        Pattern::Prefixed(_) => Patterns::Prefixed,
                    },
                    principal: Some(rule.principal.clone()),
                    host: Some(rule.host.clone()),
                    operation: Some(rule.operation),
                    denies: Some(rule.denies),
                };
                prop_assert_eq!(filter.among(&rules), vec![rule.clone()]);
            }
            let slowly: Vec<_> = rules.iter().filter(|r| filter.finds(r)).cloned().collect();
            prop_assert_eq!(filter.among(&rules), slowly);
        }

        /// The ACLs that MATCH finds for a name are exactly those that decide access to it.
        #[test]
        fn without_what_match_finds_no_rule_is_left_for_the_name(
            rules in rules(),
            name in "[ab*]{1,4}",
        ) {
            let filter = RuleFilter {
                resource: Some(ResourceType::Topic),
                name: Some(name.clone()),
                patterns: Patterns::Match,
                ..RuleFilter::default()
            };
            let found = filter.among(&rules);
            let rest: Vec<_> = rules.iter().filter(|r| !found.contains(r)).cloned().collect();
            let judge = |rules: &[Arc<Rule>]| {
                let who = (&Principal::named("ann"), [127, 0, 0, 1].into());
                RuleIndex::of(rules).judge(who, Operation::Read, (ResourceType::Topic, &name))
            };
            prop_assert_eq!(judge(&rest), Verdict::NoRules);
            let all: Vec<_> = rules.iter().cloned().collect();
            prop_assert_eq!(judge(&found), judge(&all));
        }
    }

    #[test]
    fn names_are_found_as_kafka_finds_them() {
        let named = |pattern| RuleFilter {
            name: Some("a-b".to_owned()),
            patterns: pattern,
            ..RuleFilter::default()
        };
        let patterns = [
            Pattern::Literal("a-b".to_owned()),
            Pattern::Literal("*".to_owned()),
            Pattern::Literal("a".to_owned()),
            Pattern::Prefixed("a-b".to_owned()),
            Pattern::Prefixed("a-".to_owned()),
            Pattern::Prefixed("*".to_owned()),
        ];
        let found = |asked| {
            let filter = named(asked);
            patterns.each_ref().map(|p| filter.finds_pattern(p))
        };
        let [yes, no] = [true, false];
        assert_eq!(found(Patterns::Any), [yes, no, no, yes, no, no]);
        assert_eq!(found(Patterns::Match), [yes, yes, no, yes, yes, no]);
        assert_eq!(found(Patterns::Literal), [yes, no, no, no, no, no]);
        assert_eq!(found(Patterns::Prefixed), [no, no, no, yes, no, no]);
    }
}
