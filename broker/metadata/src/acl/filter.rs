//! Selects ACLs by their fields, like Kafka's `AclBindingFilter`.

use super::binding::{AclBinding, Pattern};
use super::index::Acls;
use super::operation::{Operation, ResourceType};
use std::sync::Arc;

/// The values that an ACL must have to match. `None` matches anything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AclBindingFilter {
    pub resource: Option<ResourceType>,
    pub name: Option<String>,
    pub patterns: PatternFilter,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub denies: Option<bool>,
}

/// The pattern types that match, and how they are compared with the filter's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PatternFilter {
    /// Patterns of either type with exactly that name.
    #[default]
    Any,
    /// Patterns that apply to that name.
    Match,
    Literal,
    Prefixed,
}

impl AclBindingFilter {
    pub fn matches(&self, acl: &AclBinding) -> bool {
        field_matches(self.resource.as_ref(), &acl.resource)
            && self.matches_pattern(&acl.pattern)
            && field_matches(self.principal.as_ref(), &acl.principal)
            && field_matches(self.host.as_ref(), &acl.host)
            && field_matches(self.operation.as_ref(), &acl.operation)
            && field_matches(self.denies.as_ref(), &acl.denies)
    }

    fn matches_pattern(&self, pattern: &Pattern) -> bool {
        let is_kind = match self.patterns {
            PatternFilter::Any | PatternFilter::Match => true,
            PatternFilter::Literal => matches!(pattern, Pattern::Literal(_)),
            PatternFilter::Prefixed => matches!(pattern, Pattern::Prefixed(_)),
        };
        let is_named = |name: &String| match self.patterns {
            PatternFilter::Match => pattern.covers(name),
            _ => pattern.name() == name,
        };
        is_kind && self.name.as_ref().is_none_or(is_named)
    }

    /// The ACLs in `acls` that match.
    pub fn select(&self, acls: &Acls) -> Vec<Arc<AclBinding>> {
        match self.exact_binding() {
            // Avoid a scan: tools that synchronize ACLs delete thousands of them one by one.
            Some(exact_binding) => acls.get(&exact_binding).cloned().into_iter().collect(),
            None => acls.iter().filter(|r| self.matches(r)).cloned().collect(),
        }
    }

    /// The only ACL that can match, if the filter specifies every field.
    fn exact_binding(&self) -> Option<AclBinding> {
        let name = self.name.clone()?;
        Some(AclBinding {
            resource: self.resource?,
            pattern: match self.patterns {
                PatternFilter::Literal => Pattern::Literal(name),
                PatternFilter::Prefixed => Pattern::Prefixed(name),
                PatternFilter::Any | PatternFilter::Match => return None,
            },
            principal: self.principal.clone()?,
            host: self.host.clone()?,
            operation: self.operation?,
            denies: self.denies?,
        })
    }
}

fn field_matches<T: PartialEq>(expected: Option<&T>, actual: &T) -> bool {
    expected.is_none_or(|expected| expected == actual)
}

#[cfg(test)]
mod tests {
    use super::super::index::{AclIndex, AclMatch, strategies::acl};
    use super::*;
    use crate::acl::Principal;
    use proptest::prelude::*;

    fn filter() -> impl Strategy<Value = AclBindingFilter> {
        let patterns = prop::sample::select(
            &[
                PatternFilter::Any,
                PatternFilter::Match,
                PatternFilter::Literal,
                PatternFilter::Prefixed,
            ][..],
        );
        // Derive filters from possible ACLs, so that they often match.
        (acl(), patterns, any::<[bool; 6]>()).prop_map(|(like, patterns, is_open)| {
            let [resource, name, principal, host, operation, denies] = is_open;
            AclBindingFilter {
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
    fn acls() -> impl Strategy<Value = Acls> {
        let some = prop::collection::vec(acl(), 0..40);
        some.prop_map(|acls| acls.into_iter().collect())
    }

    proptest! {
        #[test]
        fn select_matches_a_full_scan(
            acls in acls(),
            mut filter in filter(),
            like in any::<prop::sample::Index>(),
        ) {
            // Also cover a fully specified filter for an existing ACL.
            if !acls.is_empty() && filter.patterns == PatternFilter::Literal {
                let acl = acls.iter().nth(like.index(acls.len())).unwrap();
                filter = AclBindingFilter {
                    resource: Some(acl.resource),
                    name: Some(acl.pattern.name().to_owned()),
                    patterns: match acl.pattern {
                        Pattern::Literal(_) => PatternFilter::Literal,
                        Pattern::Prefixed(_) => PatternFilter::Prefixed,
                    },
                    principal: Some(acl.principal.clone()),
                    host: Some(acl.host.clone()),
                    operation: Some(acl.operation),
                    denies: Some(acl.denies),
                };
                prop_assert_eq!(filter.select(&acls), vec![acl.clone()]);
            }
            let scanned: Vec<_> = acls.iter().filter(|r| filter.matches(r)).cloned().collect();
            prop_assert_eq!(filter.select(&acls), scanned);
        }

        /// The ACLs that MATCH finds for a name are exactly those that decide access to it.
        #[test]
        fn match_selects_all_acls_that_apply_to_a_name(
            acls in acls(),
            name in "[ab*]{1,4}",
        ) {
            let filter = AclBindingFilter {
                resource: Some(ResourceType::Topic),
                name: Some(name.clone()),
                patterns: PatternFilter::Match,
                ..AclBindingFilter::default()
            };
            let found = filter.select(&acls);
            let rest: Vec<_> = acls.iter().filter(|r| !found.contains(r)).cloned().collect();
            let evaluate = |acls: &[Arc<AclBinding>]| {
                let client = (&Principal::named("ann"), [127, 0, 0, 1].into());
                AclIndex::of(acls).evaluate(client, Operation::Read, (ResourceType::Topic, &name))
            };
            prop_assert_eq!(evaluate(&rest), AclMatch::NoAcls);
            let all: Vec<_> = acls.iter().cloned().collect();
            prop_assert_eq!(evaluate(&found), evaluate(&all));
        }
    }

    #[test]
    fn name_matching_follows_kafka() {
        let named = |pattern| AclBindingFilter {
            name: Some("a-b".to_owned()),
            patterns: pattern,
            ..AclBindingFilter::default()
        };
        let patterns = [
            Pattern::Literal("a-b".to_owned()),
            Pattern::Literal("*".to_owned()),
            Pattern::Literal("a".to_owned()),
            Pattern::Prefixed("a-b".to_owned()),
            Pattern::Prefixed("a-".to_owned()),
            Pattern::Prefixed("*".to_owned()),
        ];
        let found = |expected| {
            let filter = named(expected);
            patterns.each_ref().map(|p| filter.matches_pattern(p))
        };
        let [yes, no] = [true, false];
        assert_eq!(found(PatternFilter::Any), [yes, no, no, yes, no, no]);
        assert_eq!(found(PatternFilter::Match), [yes, yes, no, yes, yes, no]);
        assert_eq!(found(PatternFilter::Literal), [yes, no, no, no, no, no]);
        assert_eq!(found(PatternFilter::Prefixed), [no, no, no, yes, no, no]);
    }
}
