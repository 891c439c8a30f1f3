//! The stored forms of a queue's role and owner. They require `metadata.version` 9.

use prost::Message;
use tidelog_messaging::User;
use tidelog_messaging::catalog::{Parent, QueueDefinition, Role};

#[derive(Clone, PartialEq, Message)]
pub struct RoleRecord {
    #[prost(uint32, tag = "1")]
    role: u32,
    #[prost(string, optional, tag = "2")]
    parent_exchange: Option<String>,
    #[prost(string, optional, tag = "3")]
    parent_queue: Option<String>,
}

impl RoleRecord {
    pub(super) fn of(queue: &QueueDefinition) -> Option<RoleRecord> {
        let (parent_exchange, parent_queue) = match queue.parent.clone() {
            Some(Parent::Exchange(name)) => (Some(name), None),
            Some(Parent::Queue(name)) => (None, Some(name)),
            None => (None, None),
        };
        (!queue.is_role_inferred).then_some(RoleRecord {
            role: queue.role as u32,
            parent_exchange,
            parent_queue,
        })
    }

    pub(super) fn role(&self) -> Role {
        Role::ALL
            .get(self.role as usize)
            .copied()
            .unwrap_or_default()
    }

    pub(super) fn parent(&self) -> Option<Parent> {
        let exchange = self.parent_exchange.clone().map(Parent::Exchange);
        exchange.or_else(|| self.parent_queue.clone().map(Parent::Queue))
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct UserRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    address: String,
}

impl UserRecord {
    pub(super) fn of(user: &User) -> UserRecord {
        UserRecord {
            name: user.name.clone(),
            address: user.address.to_string(),
        }
    }

    pub(super) fn user(&self) -> Option<User> {
        Some(User {
            name: self.name.clone(),
            address: self.address.parse().ok()?,
        })
    }
}
