//! Which topics a member is authorized to see.

use crate::acl::{Operation, Principal, ResourceType};
use crate::security::AccessControl;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The topics that a member may describe. The default allows all topics.
#[derive(Clone, Default)]
pub struct Sight(Option<Member>);

#[derive(Clone)]
struct Member {
    access: Arc<AccessControl>,
    principal: Principal,
    address: IpAddr,
}

impl Sight {
    pub fn of(access: &Arc<AccessControl>, (principal, address): (&Principal, IpAddr)) -> Sight {
        Sight(access.is_on().then(|| Member {
            access: access.clone(),
            principal: principal.clone(),
            address,
        }))
    }

    pub fn is_limited(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the member may describe the topic.
    pub fn shows(&self, topic: &str) -> bool {
        self.0.as_ref().is_none_or(|member| {
            let who = (&member.principal, member.address);
            let what = (ResourceType::Topic, topic);
            member
                .access
                .decide(who, Operation::Describe, what)
                .is_allowed
        })
    }
}

/// Equal if the principal and the address are the same.
impl PartialEq for Sight {
    fn eq(&self, other: &Sight) -> bool {
        let who = |sight: &Sight| {
            let member = sight.0.as_ref()?;
            Some((member.principal.clone(), member.address))
        };
        who(self) == who(other)
    }
}

impl Eq for Sight {}

impl fmt::Debug for Sight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            None => f.write_str("Visibility(all topics)"),
            Some(member) => write!(f, "Visibility({})", member.principal),
        }
    }
}
