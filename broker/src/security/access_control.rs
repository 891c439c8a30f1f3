//! Authorizes requests by the configured super users and the ACLs in the metadata, like Kafka's
//! `StandardAuthorizer`.

use crate::acl::Principal;
use crate::acl::{Operation, ResourceType};
use crate::acl::{Pattern, Rule};
use crate::acl::{RuleIndex, Rules, Verdict};
use crate::config::BrokerConfig;
use crate::metadata::MetadataImage;
use arc_swap::ArcSwap;
use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

/// An authorization decision and its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    pub is_allowed: bool,
    pub reason: Reason,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// Authorization is disabled, so everything is allowed.
    NoAccessControl,
    SuperUser,
    Rule(Arc<Rule>),
    /// No ACL matches the resource, so `allow.everyone.if.no.acl.found` decides.
    NoRules,
    /// The resource has ACLs, but none allows the operation.
    Unmentioned,
    /// The broker has not loaded the cluster's ACLs yet.
    NotLoaded,
}

/// Stands for a resource name without its own ACLs, as in Kafka.
const SOME_NAME: &str = "hardcode";

/// The authorizer of one broker, shared by all connections.
pub struct AccessControl {
    is_on: bool,
    super_users: HashSet<Principal>,
    everyone_if_no_rules: bool,
    known: ArcSwap<Known>,
}

#[derive(Default)]
struct Known {
    /// Incremented for each new snapshot.
    edition: u64,
    is_loaded: bool,
    rules: Arc<Rules>,
    /// Built on first use, because many changes may arrive in a row.
    index: OnceLock<RuleIndex>,
    /// The last ACL set that was indexed, from whose index this one is derived.
    asked_before: Option<(Arc<Rules>, RuleIndex)>,
}

impl Known {
    fn index(&self) -> &RuleIndex {
        self.index.get_or_init(|| match &self.asked_before {
            Some((rules, index)) => index.changed(rules, &self.rules),
            None => RuleIndex::of(self.rules.iter()),
        })
    }
}

impl AccessControl {
    pub fn of(config: &BrokerConfig) -> AccessControl {
        let fixed = &config.fixed;
        let super_users = fixed.super_users.split(';').map(str::trim);
        let named = super_users.filter_map(|user| user.strip_prefix("User:"));
        AccessControl {
            is_on: !fixed.authorizer_class_name.is_empty(),
            super_users: named.map(Principal::named).collect(),
            everyone_if_no_rules: fixed.allow_everyone_if_no_acl_found,
            known: ArcSwap::default(),
        }
    }

    /// Whether authorization is enabled.
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.super_users.contains(principal)
    }

    /// Applies a new metadata image.
    pub fn follow(&self, image: &MetadataImage) {
        let known = self.known.load();
        let is_loaded = !image.cluster_id.is_empty();
        if known.is_loaded != is_loaded || !Arc::ptr_eq(&known.rules, &image.access.rules) {
            let asked = known.index.get();
            let asked = asked.map(|index| (known.rules.clone(), index.clone()));
            self.known.store(Arc::new(Known {
                edition: known.edition + 1,
                is_loaded,
                rules: image.access.rules.clone(),
                index: OnceLock::new(),
                asked_before: asked.or_else(|| known.asked_before.clone()),
            }));
        }
    }

    /// The version of the current ACLs. Decisions do not change while it stays the same.
    pub fn edition(&self) -> u64 {
        self.known.load().edition
    }

    /// Decides whether `principal`, connected from `address`, may perform `operation` on the
    /// resource `name`.
    pub fn decide(
        &self,
        (principal, address): (&Principal, IpAddr),
        operation: Operation,
        (resource, name): (ResourceType, &str),
    ) -> Decision {
        if let Some(reason) = self.needs_no_rule(principal) {
            return Decision::allowed(reason);
        }
        let known = self.known.load();
        if !known.is_loaded {
            return Decision::denied(Reason::NotLoaded);
        }
        let address = address.to_canonical();
        match known
            .index()
            .judge((principal, address), operation, (resource, name))
        {
            Verdict::Allowed(rule) => Decision::allowed(Reason::Rule(rule)),
            Verdict::Denied(rule) => Decision::denied(Reason::Rule(rule)),
            Verdict::Unmentioned => Decision::denied(Reason::Unmentioned),
            Verdict::NoRules => self.without_rules(),
        }
    }

    /// Decides whether `principal` may perform `operation` on any resource of this type. An
    /// idempotent producer may obtain a producer ID if it can write to any topic.
    pub fn decide_for_any(
        &self,
        (principal, address): (&Principal, IpAddr),
        operation: Operation,
        resource: ResourceType,
    ) -> Decision {
        if let Some(reason) = self.needs_no_rule(principal) {
            return Decision::allowed(reason);
        }
        let known = self.known.load();
        if !known.is_loaded {
            return Decision::denied(Reason::NotLoaded);
        }
        let address = address.to_canonical();
        let counts = |rule: &&Arc<Rule>| {
            rule.resource == resource && rule.is_for(principal, address) && rule.is_about(operation)
        };
        let counting = known.rules.iter().filter(counts);
        let (denying, allowing): (Vec<_>, Vec<_>) = counting.partition(|rule| rule.denies);
        let everything = Pattern::Literal("*".to_owned());
        if let Some(rule) = denying.iter().find(|rule| rule.pattern == everything) {
            return Decision::denied(Reason::Rule((*rule).clone()));
        }
        let is_left = |rule: &&&Arc<Rule>| !denying.iter().any(|d| covers_all(d, rule));
        match allowing.iter().find(is_left) {
            Some(rule) => Decision::allowed(Reason::Rule((*rule).clone())),
            // A wildcard ACL may leave no resource to `allow.everyone.if.no.acl.found`.
            None => self.decide((principal, address), operation, (resource, SOME_NAME)),
        }
    }

    fn needs_no_rule(&self, principal: &Principal) -> Option<Reason> {
        match self.is_on {
            false => Some(Reason::NoAccessControl),
            true => self.is_super_user(principal).then_some(Reason::SuperUser),
        }
    }

    fn without_rules(&self) -> Decision {
        Decision {
            is_allowed: self.everyone_if_no_rules,
            reason: Reason::NoRules,
        }
    }
}

/// Whether the pattern of `one` matches every name that the pattern of `other` matches.
fn covers_all(one: &Rule, other: &Rule) -> bool {
    match (&one.pattern, &other.pattern) {
        (Pattern::Prefixed(beginning), Pattern::Prefixed(name)) => name.starts_with(beginning),
        (_, Pattern::Prefixed(_)) => false,
        (pattern, Pattern::Literal(name)) => name != "*" && pattern.covers(name),
    }
}

impl Decision {
    fn allowed(reason: Reason) -> Decision {
        Decision {
            is_allowed: true,
            reason,
        }
    }

    fn denied(reason: Reason) -> Decision {
        Decision {
            is_allowed: false,
            reason,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Source;
    use Operation::{Describe, Read, Write};

    const HERE: [u8; 4] = [127, 0, 0, 1];

    fn control(set: &[(&str, &str)], rules: &[(&str, &str, Operation, bool)]) -> AccessControl {
        let mut config = BrokerConfig::default();
        for (name, value) in set {
            config.put(name, value, Source::Set).expect("a setting");
        }
        let rule = |(principal, name, operation, denies): &(&str, &str, Operation, bool)| {
            let pattern = match name.strip_suffix("..") {
                Some(beginning) => Pattern::Prefixed(beginning.to_owned()),
                None => Pattern::Literal((*name).to_owned()),
            };
            Arc::new(Rule {
                resource: ResourceType::Topic,
                pattern,
                principal: format!("User:{principal}"),
                host: "*".to_owned(),
                operation: *operation,
                denies: *denies,
            })
        };
        let mut image = MetadataImage {
            cluster_id: "c".to_owned(),
            ..Default::default()
        };
        image.access.rules = Arc::new(rules.iter().map(rule).collect());
        let control = AccessControl::of(&config);
        control.follow(&image);
        control
    }

    const ON: (&str, &str) = (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    );

    fn may(control: &AccessControl, user: &str, operation: Operation, topic: &str) -> bool {
        let who = (&Principal::named(user), HERE.into());
        let what = (ResourceType::Topic, topic);
        control.decide(who, operation, what).is_allowed
    }

    #[test]
    fn super_users_then_denials_then_permissions_then_the_default() {
        let rules = [
            ("ann", "a", Read, false),
            ("*", "a", Write, true),
            ("ann", "a", Write, false),
        ];
        let supers = ("super.users", "User:root;User:CN=a,O=b");
        let strict = control(&[ON, supers], &rules);
        assert!(may(&strict, "ann", Read, "a") && may(&strict, "ann", Describe, "a"));
        assert!(
            !may(&strict, "ann", Write, "a"),
            "a deny ACL takes precedence"
        );
        assert!(may(&strict, "root", Write, "a") && may(&strict, "CN=a,O=b", Write, "a"));
        assert!(!may(&strict, "ann", Read, "b") && !may(&strict, "bob", Read, "a"));

        let lenient = ("allow.everyone.if.no.acl.found", "true");
        let lenient = control(&[ON, lenient], &rules);
        assert!(may(&lenient, "bob", Read, "b") && !may(&lenient, "bob", Read, "a"));
        assert!(
            may(&control(&[], &rules), "bob", Write, "a"),
            "authorization is disabled"
        );
    }

    #[test]
    fn until_the_rules_are_known_only_super_users_are_served() {
        let mut config = BrokerConfig::default();
        for (name, value) in [
            ON,
            ("super.users", "User:root"),
            ("allow.everyone.if.no.acl.found", "true"),
        ] {
            config.put(name, value, Source::Set).expect("a setting");
        }
        let control = AccessControl::of(&config);
        assert!(may(&control, "root", Read, "a") && !may(&control, "ann", Read, "a"));
    }

    #[test]
    fn who_needs_no_rule_may_write_somewhere_until_one_is_for_every_name() {
        let lenient = ("allow.everyone.if.no.acl.found", "true");
        let any = |rules: &[(&str, &str, Operation, bool)]| {
            let who = (&Principal::named("ann"), HERE.into());
            let decided =
                control(&[ON, lenient], rules).decide_for_any(who, Write, ResourceType::Topic);
            decided.is_allowed
        };
        assert!(any(&[]) && any(&[("bob", "a", Write, false)]));
        assert!(!any(&[("bob", "*", Write, false)]));
    }

    #[test]
    fn who_may_write_somewhere_may_write_at_all() {
        let any = |rules: &[(&str, &str, Operation, bool)]| {
            let who = (&Principal::named("ann"), HERE.into());
            let control = control(&[ON], rules);
            let decided = control.decide_for_any(who, Write, ResourceType::Topic);
            decided.is_allowed
        };
        assert!(!any(&[]) && !any(&[("bob", "a", Write, false)]));
        assert!(!any(&[("ann", "a", Read, false)]));
        assert!(any(&[("ann", "a", Write, false)]));
        assert!(any(&[
            ("ann", "*", Write, false),
            ("ann", "a..", Write, true)
        ]));
        assert!(!any(&[
            ("ann", "a", Write, false),
            ("*", "a..", Write, true)
        ]));
        assert!(!any(&[
            ("ann", "ab..", Write, false),
            ("*", "a..", Write, true)
        ]));
        assert!(!any(&[("ann", "a", Write, false), ("*", "*", Write, true)]));
    }
}
