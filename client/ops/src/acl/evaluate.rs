//! Evaluates an access request in the same order as a broker: super users, deny ACLs, allow ACLs,
//! and finally `allow.everyone.if.no.acl.found` if no ACL matches the resource.

use crate::acl::format::{resource_text, sentence, user};
use crate::boxed;
use std::net::IpAddr;
use tidelog_client::{
    AclBinding, AclBindingFilter, Admin, ConfigResource, Error, ErrorCode, NamePattern, Operation,
    ResourceType, Result,
};
use tidelog_values::{hosts, mqtt_routes};

const SUPER_USERS: &str = "super.users";
pub const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// The ACLs and settings that determine a cluster's authorization decisions.
#[derive(Debug, Default)]
pub struct AclEvaluator {
    /// `None` if authorization is disabled.
    acls: Option<Vec<AclBinding>>,
    /// Apache Kafka reports neither this setting nor the next.
    super_users: Option<String>,
    allow_everyone: Option<bool>,
    mqtt_routes: String,
}

/// A request by `principal` to perform `operation` on the named resource.
pub struct AccessRequest<'a> {
    pub principal: &'a str,
    pub host: Option<IpAddr>,
    pub operation: Operation,
    pub kind: ResourceType,
    pub name: &'a str,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// Authorization is disabled, so every operation is allowed.
    AuthorizationDisabled,
    SuperUser,
    Acl(&'a AclBinding),
    /// No ACL matches the resource.
    NoAcls,
    /// ACLs match the resource, but none matches this request.
    NotGranted,
    /// Only an ACL for all users matches, which grants just the user's subtree in MQTT.
    OnlySubtree,
}

impl Verdict<'_> {
    pub fn acl(&self) -> Option<&AclBinding> {
        match self {
            Verdict::Acl(acl) => Some(acl),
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
    let first_broker = cluster.brokers.first().map(|broker| broker.id);
    let Some(broker) = cluster.controller.or(first_broker) else {
        return Ok(names.map(|_| None));
    };
    let broker = ConfigResource::Broker(broker);
    let entries = admin.describe_configs(&broker).await?;
    Ok(names.map(|name| {
        let entry = entries.iter().find(|entry| entry.name == name);
        entry.and_then(|entry| entry.value.clone())
    }))
}

impl AclEvaluator {
    /// # Errors
    /// Fails if the client is not authorized to describe ACLs or broker settings.
    #[boxed]
    pub async fn load(admin: &Admin) -> Result<AclEvaluator> {
        let acls = match admin.describe_acls(&AclBindingFilter::default()).await {
            Ok(acls) => acls,
            Err(Error::Broker { code, .. }) if code == ErrorCode::SECURITY_DISABLED => {
                return Ok(AclEvaluator::default());
            }
            Err(error) => return Err(error),
        };
        let names = [SUPER_USERS, ALLOW_EVERYONE, "mqtt.routes"];
        let [super_users, allow_everyone, mqtt_routes] = settings(admin, names).await?;
        Ok(AclEvaluator {
            acls: Some(acls),
            super_users,
            allow_everyone: allow_everyone.map(|value| value == "true"),
            mqtt_routes: mqtt_routes.unwrap_or_default(),
        })
    }

    pub fn decide(&self, request: &AccessRequest<'_>) -> Verdict<'_> {
        let Some(acls) = &self.acls else {
            return Verdict::AuthorizationDisabled;
        };
        let super_users = self.super_users.as_deref().unwrap_or_default();
        let mut super_users = super_users.split(';').map(str::trim);
        if super_users.any(|user| user == request.principal) {
            return Verdict::SuperUser;
        }
        let resource =
            |acl: &&AclBinding| acl.kind == request.kind && acl.names.covers(request.name);
        let resource: Vec<&AclBinding> = acls.iter().filter(resource).collect();
        let find_matching = |denies| {
            let mut resource = resource.iter();
            resource.find(|acl| acl.denies == denies && request.matches(acl))
        };
        match find_matching(true).or_else(|| find_matching(false)) {
            Some(acl) if !acl.denies && self.has_subtrees(request) => {
                let is_own = |acl: &&&AclBinding| acl.principal != "User:*" && request.matches(acl);
                let alter = self.decide(&AccessRequest {
                    operation: Operation::Alter,
                    ..*request
                });
                match resource.iter().find(is_own) {
                    Some(own) => Verdict::Acl(own),
                    None if self.allows(&alter) => alter,
                    None => Verdict::OnlySubtree,
                }
            }
            Some(acl) => Verdict::Acl(acl),
            None if resource.is_empty() => Verdict::NoAcls,
            None => Verdict::NotGranted,
        }
    }

    /// Whether the request reads or writes the topic of an MQTT route with `{user}`.
    fn has_subtrees(&self, request: &AccessRequest<'_>) -> bool {
        request.kind == ResourceType::Topic
            && matches!(request.operation, Operation::Read | Operation::Write)
            && mqtt_routes::targets(&self.mqtt_routes)
                .any(|target| target.has_subtrees && target.topic == request.name)
    }

    pub fn allows(&self, verdict: &Verdict<'_>) -> bool {
        match verdict {
            Verdict::AuthorizationDisabled | Verdict::SuperUser => true,
            Verdict::Acl(acl) => !acl.denies,
            Verdict::NoAcls => self.allow_everyone == Some(true),
            Verdict::NotGranted | Verdict::OnlySubtree => false,
        }
    }

    /// Whether authorization is enabled.
    pub fn is_enabled(&self) -> bool {
        self.acls.is_some()
    }

    /// A warning about information that the decisions could not take into account, if any.
    pub fn caveat(&self) -> Option<String> {
        let is_unknown = self.acls.is_some() && self.super_users.is_none();
        is_unknown.then(|| {
            format!(
                "this cluster does not report its {SUPER_USERS}, who are allowed every operation"
            )
        })
    }

    /// The reason for a verdict, as a subordinate clause.
    pub fn reason(&self, verdict: &Verdict<'_>, request: &AccessRequest<'_>) -> String {
        let resource = resource_text(request.kind, &NamePattern::Literal(request.name.to_owned()));
        match verdict {
            Verdict::AuthorizationDisabled => {
                "authorization is disabled: authorizer.class.name is not set".to_owned()
            }
            Verdict::SuperUser => {
                format!(
                    "{} is a super user ({SUPER_USERS})",
                    user(request.principal)
                )
            }
            Verdict::Acl(acl) => format!("an ACL says that {}", sentence(acl)),
            Verdict::NoAcls => match self.allow_everyone {
                Some(allow_everyone) => {
                    format!("no ACL matches {resource} and {ALLOW_EVERYONE}={allow_everyone}")
                }
                None => format!(
                    "no ACL matches {resource}; only {ALLOW_EVERYONE}=true would allow it, and this \
                     cluster does not report that setting"
                ),
            },
            Verdict::NotGranted => format!("no ACL for {resource} allows it"),
            Verdict::OnlySubtree => format!(
                "{resource} has a route with {{user}} in mqtt.routes, so an ACL for all users grants \
                 only the user's subtree in MQTT"
            ),
        }
    }
}

impl AccessRequest<'_> {
    fn matches(&self, acl: &AclBinding) -> bool {
        let principal_matches = acl.principal == "User:*" || acl.principal == self.principal;
        let host_matches = acl.host == "*"
            || (self.host).is_some_and(|host| hosts::covers(&acl.host, host.to_canonical()));
        let operation_matches = acl.operation.covers(self.operation, acl.denies);
        principal_matches && host_matches && operation_matches
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Operation::{Describe, Read, Write};

    fn acl(user: &str, operation: Operation, name: &str) -> AclBinding {
        let pattern = match name.strip_suffix('-') {
            Some(_) => NamePattern::Prefixed(name.to_owned()),
            None => NamePattern::Literal(name.to_owned()),
        };
        AclBinding::allow(user, operation, ResourceType::Topic, pattern)
    }

    #[test]
    fn decisions_match_those_of_a_broker() {
        let evaluator = AclEvaluator {
            mqtt_routes: String::new(),
            acls: Some(vec![
                acl("ann", Read, "orders-"),
                acl("ann", Read, "orders-secret").denied(),
                acl("*", Write, "log").from_host("10.0.0.1"),
                acl("eve", Write, "log").from_host("10.1.0.0/16"),
            ]),
            super_users: Some("User:root; User:CN=admin,O=Shop".to_owned()),
            allow_everyone: Some(true),
        };
        let evaluate = |user: &str, operation, name: &str, host: Option<&str>| {
            let request = AccessRequest {
                principal: &format!("User:{user}"),
                host: host.and_then(|host| host.parse().ok()),
                operation,
                kind: ResourceType::Topic,
                name,
            };
            let verdict = evaluator.decide(&request);
            (
                evaluator.allows(&verdict),
                evaluator.reason(&verdict, &request),
            )
        };
        for (user, operation, name, host, allowed, reason) in [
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
            let (is_allowed, explanation) = evaluate(user, operation, name, host);
            assert!(
                is_allowed == allowed && explanation.contains(reason),
                "{user} {name}: {explanation}"
            );
        }
        assert_eq!(evaluator.caveat(), None);
        let unsecured = AclEvaluator::default();
        let request = AccessRequest {
            principal: "User:x",
            host: None,
            operation: Read,
            kind: ResourceType::Topic,
            name: "t",
        };
        assert!(unsecured.allows(&unsecured.decide(&request)));
    }
}
