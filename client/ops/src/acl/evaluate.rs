//! Evaluates ACLs as Apache Kafka's `StandardAuthorizer` does, for a cluster that does not explain its
//! own decisions: super users, deny ACLs, allow ACLs, and finally `allow.everyone.if.no.acl.found` if
//! no ACL matches the resource.

use crate::boxed;
use std::net::IpAddr;
use tidelog_client::{
    AclBinding, AclBindingFilter, Admin, ConfigResource, Error, ErrorCode, NamePattern, Operation,
    ResourceType, Result,
};
use tidelog_proto_inspection::access::{Access, Acl, Explanation, Reason};
use tidelog_proto_kafka::acl::CLUSTER;
use tidelog_values::hosts;

pub const SUPER_USERS: &str = "super.users";
pub const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// The ACLs and settings that determine a cluster's authorization decisions.
#[derive(Debug, Default)]
pub(crate) struct AclEvaluator {
    /// `None` if authorization is disabled.
    acls: Option<Vec<AclBinding>>,
    /// Apache Kafka reports neither this setting nor the next.
    super_users: Option<String>,
    allow_everyone: Option<bool>,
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
        let [super_users, allow_everyone] = settings(admin, [SUPER_USERS, ALLOW_EVERYONE]).await?;
        let allow_everyone = allow_everyone.map(|value| value == "true");
        Ok(AclEvaluator::new(acls, super_users, allow_everyone))
    }

    pub fn new(
        acls: Vec<AclBinding>,
        super_users: Option<String>,
        allow_everyone: Option<bool>,
    ) -> AclEvaluator {
        AclEvaluator {
            acls: Some(acls),
            super_users,
            allow_everyone,
        }
    }

    fn super_users(&self) -> impl Iterator<Item = &str> {
        let listed = self.super_users.as_deref().unwrap_or_default();
        listed.split(';').map(str::trim)
    }

    /// The principal and the host of every ACL and super user.
    pub fn named(&self) -> impl Iterator<Item = (&str, &str)> {
        let acls = self.acls.iter().flatten();
        let of_acls = acls.map(|acl| (&*acl.principal, &*acl.host));
        of_acls.chain(self.super_users().map(|user| (user, "*")))
    }

    pub fn decide(
        &self,
        caller: (&str, IpAddr),
        operation: Operation,
        resource: (ResourceType, &str),
    ) -> Explanation {
        let direct = self.decide_on(caller, operation, resource);
        let has_detour = resource.0 == ResourceType::Topic
            && matches!(operation, Operation::Create | Operation::Delete);
        let detour = (has_detour && !direct.is_allowed)
            .then(|| self.decide_on(caller, operation, (ResourceType::Cluster, CLUSTER)));
        detour.filter(|it| it.is_allowed).unwrap_or(direct)
    }

    fn decide_on(
        &self,
        (user, address): (&str, IpAddr),
        operation: Operation,
        (kind, name): (ResourceType, &str),
    ) -> Explanation {
        let explained = |is_allowed, reason: Reason| Explanation {
            is_allowed,
            reason: reason.into(),
            ..Explanation::default()
        };
        let Some(acls) = &self.acls else {
            return explained(true, Reason::Disabled);
        };
        let principal = format!("User:{user}");
        if self.super_users().any(|user| user == principal) {
            return explained(true, Reason::SuperUser);
        }
        let of_resource = |acl: &&AclBinding| acl.kind == kind && acl.names.covers(name);
        let of_resource = acls.iter().filter(of_resource);
        let applying = of_resource.clone().filter(|acl| {
            (acl.principal == "User:*" || acl.principal == principal)
                && hosts::covers(&acl.host, address)
                && acl.operation.covers(operation, acl.denies)
        });
        match applying.min_by_key(|acl| !acl.denies) {
            Some(acl) => Explanation {
                acl: Some(encoded(acl)),
                ..explained(!acl.denies, Reason::Acl)
            },
            None if of_resource.count() > 0 => explained(false, Reason::NotAllowed),
            None => explained(self.allow_everyone == Some(true), Reason::NoAcls),
        }
    }

    /// What the decisions could not take into account, if anything.
    pub fn caveat(&self) -> Option<String> {
        self.acls.as_ref()?;
        Some(match self.super_users {
            None => format!(
                "this cluster reports neither its {SUPER_USERS}, who are allowed every operation, \
                 nor {ALLOW_EVERYONE}, which is assumed to be false"
            ),
            Some(_) => "the broker does not explain its decisions, so only Kafka's rules for ACLs \
                        were applied, and none of those for queues and MQTT"
                .to_owned(),
        })
    }
}

pub(crate) fn encoded(acl: &AclBinding) -> Acl {
    Acl {
        access: Access {
            operation: acl.operation.number().into(),
            resource_type: acl.kind.number().into(),
            name: acl.names.name().to_owned(),
        },
        is_prefix: matches!(acl.names, NamePattern::Prefixed(_)),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        denies: acl.denies,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Operation::{Create, Describe, Read, Write};
    use std::convert::Infallible;
    use tidelog_proto_inspection::access::survey;

    fn acl(user: &str, operation: Operation, name: &str) -> AclBinding {
        let pattern = match name.strip_suffix('-') {
            Some(_) => NamePattern::Prefixed(name.to_owned()),
            None => NamePattern::Literal(name.to_owned()),
        };
        AclBinding::allow(user, operation, ResourceType::Topic, pattern)
    }

    /// Lists `USER@HOST=REASON`, with a `!` before a refusal.
    fn surveyed(
        user: Option<&str>,
        host: Option<&str>,
        operation: Operation,
        name: &str,
    ) -> String {
        let evaluator = AclEvaluator {
            acls: Some(vec![
                acl("ann", Read, "orders-"),
                acl("ann", Read, "orders-secret").denied(),
                acl("*", Write, "log").from_host("10.0.0.1"),
                acl("eve", Write, "log").from_host("10.1.0.0/16"),
                acl("eve", Write, "log").from_host("10.1.0.0").denied(),
                acl("*", Read, "news"),
                acl("eve", Read, "news").denied(),
                AclBinding::allow_to_cluster("ann", Create),
            ]),
            super_users: Some("User:root; User:CN=admin,O=Shop".to_owned()),
            allow_everyone: Some(true),
        };
        let host = host.map(|host| host.parse().unwrap());
        let Ok(found) = survey((user, host), evaluator.named(), |user, address| {
            let resource = (ResourceType::Topic, name);
            Ok::<_, Infallible>(evaluator.decide((user, address), operation, resource))
        });
        let text = |it: &Explanation| {
            let mark = if it.is_allowed { "" } else { "!" };
            format!("{}@{}={mark}{:?}", it.user, it.host, it.reason())
        };
        Vec::from_iter(found.iter().map(text)).join(" ")
    }

    #[test]
    fn decisions_follow_kafkas_precedence() {
        for (user, operation, name, expected) in [
            ("root", Write, "x", "root@*=SuperUser"),
            ("CN=admin,O=Shop", Write, "x", "CN=admin,O=Shop@*=SuperUser"),
            ("ann", Read, "orders-1", "ann@*=Acl"),
            ("ann", Describe, "orders-secret", "ann@*=Acl"),
            ("ann", Write, "orders-1", "ann@*=!NotAllowed"),
            ("ann", Read, "orders-secret", "ann@*=!Acl"),
            ("ann", Create, "orders-1", "ann@*=Acl"),
            ("bob", Write, "other", "bob@*=NoAcls"),
        ] {
            assert_eq!(surveyed(Some(user), None, operation, name), expected);
        }
    }

    #[test]
    fn every_host_with_another_outcome_is_listed() {
        assert_eq!(
            surveyed(Some("eve"), None, Write, "log"),
            "eve@*=!NotAllowed eve@10.0.0.1=Acl eve@10.1.0.0/16=Acl eve@10.1.0.0=!Acl"
        );
        assert_eq!(
            surveyed(Some("bob"), Some("::ffff:10.0.0.1"), Write, "log"),
            "bob@10.0.0.1=Acl"
        );
    }

    #[test]
    fn users_are_listed_unless_they_are_like_all_others() {
        const SUPER: &str = "CN=admin,O=Shop@*=SuperUser";
        assert_eq!(
            surveyed(None, None, Read, "orders-1"),
            format!("{SUPER} ann@*=Acl root@*=SuperUser")
        );
        assert_eq!(
            surveyed(None, None, Read, "news"),
            format!("{SUPER} eve@*=!Acl root@*=SuperUser *@*=Acl")
        );
    }
}
