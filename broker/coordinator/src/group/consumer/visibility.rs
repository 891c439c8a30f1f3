//! Which topics a member is authorized to see.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use tidelog_broker_cluster::security::Authorizer;
use tidelog_broker_metadata::acl::{Operation, Principal, ResourceType};

/// The topics that a member may describe. The default allows all topics.
#[derive(Clone, Default)]
pub struct Visibility(Option<Member>);

#[derive(Clone)]
struct Member {
    access: Arc<Authorizer>,
    principal: Principal,
    address: IpAddr,
}

impl Visibility {
    pub fn of(access: &Arc<Authorizer>, (principal, address): (&Principal, IpAddr)) -> Visibility {
        Visibility(access.is_enabled().then(|| Member {
            access: access.clone(),
            principal: principal.clone(),
            address,
        }))
    }

    pub fn is_limited(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the member may describe the topic.
    pub fn can_describe(&self, topic: &str) -> bool {
        self.0.as_ref().is_none_or(|member| {
            let identity = (&member.principal, member.address);
            let resource = (ResourceType::Topic, topic);
            member
                .access
                .authorize(identity, Operation::Describe, resource)
                .is_allowed
        })
    }
}

/// Equal if the principal and the address are the same.
impl PartialEq for Visibility {
    fn eq(&self, other: &Visibility) -> bool {
        let identity = |visibility: &Visibility| {
            let member = visibility.0.as_ref()?;
            Some((member.principal.clone(), member.address))
        };
        identity(self) == identity(other)
    }
}

impl Eq for Visibility {}

impl fmt::Debug for Visibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            None => f.write_str("Visibility(all topics)"),
            Some(member) => write!(f, "Visibility({})", member.principal),
        }
    }
}
