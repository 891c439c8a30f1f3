//! Evaluates an access request in the same order as a broker: super users, deny ACLs, allow ACLs,
//! and finally `allow.everyone.if.no.acl.found` if no ACL matches the resource.

use crate::acl::words::{sentence, thing, user};
use std::net::IpAddr;
use tidelog_client::{
    Admin, ConfigResource, Error, ErrorCode, NamePattern, Operation, ResourceType, Result, Rule,
    RuleFilter,
};
use tidelog_values::hosts;

const SUPER_USERS: &str = "super.users";
pub const EVERYBODY: &str = "allow.everyone.if.no.acl.found";

/// The ACLs and settings that determine a cluster's authorization decisions.
#[derive(Debug, Default)]
pub struct Known {
    /// `None` if authorization is disabled.
    rules: Option<Vec<Rule>>,
    /// Apache Kafka reports neither this setting nor the next.
    super_users: Option<String>,
    everybody: Option<bool>,
}

/// A request by `principal` to perform `operation` on the named resource.
pub struct Asked<'a> {
    pub principal: &'a str,
    pub host: Option<IpAddr>,
    pub operation: Operation,
    pub kind: ResourceType,
    pub name: &'a str,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// Authorization is disabled, so every operation is allowed.
    NoRulesAsked,
    SuperUser,
    By(&'a Rule),
    /// No ACL matches the resource.
    NoRules,
    /// ACLs match the resource, but none matches this request.
    Unmentioned,
}

impl Verdict<'_> {
    pub fn rule(&self) -> Option<&Rule> {
        match self {
            Verdict::By(rule) => Some(rule),
            _ => None,
        }
    }
}

/// Reads settings from the controller, or else from the first broker. A setting that the broker
/// does not report is `None`.
pub async fn settings<const N: usize>(
    admin: &Admin,
    names: [&str; N],
) -> Result<[Option<String>; N]> {
    let cluster = admin.describe_cluster().await?;
    let some = cluster.brokers.first().map(|broker| broker.id);
    let Some(broker) = cluster.controller.or(some) else {
        return Ok(names.map(|_| None));
    };
    let broker = ConfigResource::Broker(broker);
    let entries = admin.describe_configs(&broker).await?;
    Ok(names.map(|name| {
        let entry = entries.iter().find(|entry| entry.name == name);
        entry.and_then(|entry| entry.value.clone())
    }))
}

impl Known {
    /// # Errors
    /// Fails if the client is not authorized to describe ACLs or broker settings.
    pub async fn ask(admin: &Admin) -> Result<Known> {
        let rules = match admin.describe_rules(&RuleFilter::default()).await {
            Ok(rules) => rules,
            Err(Error::Broker { code, .. }) if code == ErrorCode::SECURITY_DISABLED => {
                return Ok(Known::default());
            }
            Err(error) => return Err(error),
        };
        let [super_users, everybody] = settings(admin, [SUPER_USERS, EVERYBODY]).await?;
        Ok(Known {
            rules: Some(rules),
            super_users,
            everybody: everybody.map(|value| value == "true"),
        })
    }

    pub fn decide(&self, asked: &Asked<'_>) -> Verdict<'_> {
        let Some(rules) = &self.rules else {
            return Verdict::NoRulesAsked;
        };
        let super_users = self.super_users.as_deref().unwrap_or_default();
        let mut super_users = super_users.split(';').map(str::trim);
        if super_users.any(|user| user == asked.principal) {
            return Verdict::SuperUser;
        }
        let about = |rule: &&Rule| rule.kind == asked.kind && rule.names.covers(asked.name);
        let about: Vec<&Rule> = rules.iter().filter(about).collect();
        let counting = |denies| {
            let mut about = about.iter();
            about.find(|rule| rule.denies == denies && asked.is_met_by(rule))
        };
        match counting(true).or_else(|| counting(false)) {
            Some(rule) => Verdict::By(rule),
            None if about.is_empty() => Verdict::NoRules,
            None => Verdict::Unmentioned,
        }
    }

    pub fn allows(&self, verdict: &Verdict<'_>) -> bool {
        match verdict {
            Verdict::NoRulesAsked | Verdict::SuperUser => true,
            Verdict::By(rule) => !rule.denies,
            Verdict::NoRules => self.everybody == Some(true),
            Verdict::Unmentioned => false,
        }
    }

    /// Whether authorization is enabled.
    pub fn asks_rules(&self) -> bool {
        self.rules.is_some()
    }

    /// A warning about information that the decisions could not take into account, if any.
    pub fn unknown(&self) -> Option<String> {
        let is_unknown = self.rules.is_some() && self.super_users.is_none();
        is_unknown.then(|| {
            format!(
                "this cluster does not report its {SUPER_USERS}, who are allowed every operation"
            )
        })
    }

    /// The reason for a verdict, as a subordinate clause.
    pub fn because(&self, verdict: &Verdict<'_>, asked: &Asked<'_>) -> String {
        let about = thing(asked.kind, &NamePattern::Literal(asked.name.to_owned()));
        match verdict {
            Verdict::NoRulesAsked => {
                "authorization is disabled: authorizer.class.name is not set".to_owned()
            }
            Verdict::SuperUser => {
                format!("{} is a super user ({SUPER_USERS})", user(asked.principal))
            }
            Verdict::By(rule) => format!("an ACL says that {}", sentence(rule)),
            Verdict::NoRules => match self.everybody {
                Some(everybody) => {
                    format!("no ACL matches {about} and {EVERYBODY}={everybody}")
                }
                None => format!(
                    "no ACL matches {about}; only {EVERYBODY}=true would allow it, and this \
                     cluster does not report that setting"
                ),
            },
            Verdict::Unmentioned => format!("no ACL for {about} allows it"),
        }
    }
}

impl Asked<'_> {
    fn is_met_by(&self, rule: &Rule) -> bool {
        let is_theirs = rule.principal == "User:*" || rule.principal == self.principal;
        let is_host = rule.host == "*"
            || (self.host).is_some_and(|host| hosts::covers(&rule.host, host.to_canonical()));
        let is_said = rule.operation.covers(self.operation, rule.denies);
        is_theirs && is_host && is_said
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Operation::{Describe, Read, Write};

    fn rule(user: &str, operation: Operation, name: &str) -> Rule {
        let pattern = match name.strip_suffix('-') {
            Some(_) => NamePattern::Prefixed(name.to_owned()),
            None => NamePattern::Literal(name.to_owned()),
        };
        Rule::allow(user, operation, ResourceType::Topic, pattern)
    }

    #[test]
    fn the_answer_is_that_of_a_broker() {
        let known = Known {
            rules: Some(vec![
                rule("ann", Read, "orders-"),
                rule("ann", Read, "orders-secret").denied(),
                rule("*", Write, "log").from_host("10.0.0.1"),
                rule("eve", Write, "log").from_host("10.1.0.0/16"),
            ]),
            super_users: Some("User:root; User:CN=admin,O=Shop".to_owned()),
            everybody: Some(true),
        };
        let ask = |user: &str, operation, name: &str, host: Option<&str>| {
            let asked = Asked {
                principal: &format!("User:{user}"),
                host: host.and_then(|host| host.parse().ok()),
                operation,
                kind: ResourceType::Topic,
                name,
            };
            let verdict = known.decide(&asked);
            (known.allows(&verdict), known.because(&verdict, &asked))
        };
        for (user, operation, name, host, allowed, because) in [
            ("root", Write, "x", None, true, "is a super user"),
            ("CN=admin,O=Shop", Write, "x", None, true, "is a super user"),
            (
                "ann",
                Read,
                "orders-1",
                None,
                true,
                "ann may read topic orders-*",
            ),
            ("ann", Describe, "orders-1", None, true, "ann may read"),
            (
                "ann",
                Write,
                "orders-1",
                None,
                false,
                "no ACL for topic orders-1",
            ),
            (
                "ann",
                Read,
                "orders-secret",
                None,
                false,
                "ann may not read",
            ),
            ("ann", Describe, "orders-secret", None, true, "orders-*"),
            (
                "bob",
                Write,
                "log",
                Some("10.0.0.1"),
                true,
                "everyone may write",
            ),
            (
                "bob",
                Write,
                "log",
                Some("::ffff:10.0.0.1"),
                true,
                "everyone may write",
            ),
            ("bob", Write, "log", None, false, "no ACL for topic log"),
            (
                "eve",
                Write,
                "log",
                Some("10.1.2.3"),
                true,
                "from 10.1.0.0/16",
            ),
            (
                "bob",
                Write,
                "other",
                None,
                true,
                "no ACL matches topic other",
            ),
        ] {
            let (is_allowed, told) = ask(user, operation, name, host);
            assert!(
                is_allowed == allowed && told.contains(because),
                "{user} {name}: {told}"
            );
        }
        assert_eq!(known.unknown(), None);
        let open = Known::default();
        let asked = Asked {
            principal: "User:x",
            host: None,
            operation: Read,
            kind: ResourceType::Topic,
            name: "t",
        };
        assert!(open.allows(&open.decide(&asked)));
    }
}
