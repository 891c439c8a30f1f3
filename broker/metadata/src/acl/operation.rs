//! Kafka's ACL operations and resource types.

use std::fmt;
pub use tidelog_proto_kafka::acl::{CLUSTER, Operation, ResourceType};

/// An operation on a resource type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Permission {
    pub operation: Operation,
    pub resource: ResourceType,
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.operation, self.resource)
    }
}
