//! Kafka's ACL operations and resource types.

use std::fmt;

macro_rules! numbered {
    ($(#[$about:meta])* $name:ident { $($variant:ident = $number:literal,)* }) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i8)]
        pub enum $name {
            $($variant = $number,)*
        }

        impl $name {
            pub const EVERY: &[$name] = &[$($name::$variant),*];

            /// Converts from Kafka's code. Returns `None` for codes that stand for several values.
            pub fn of_number(number: i8) -> Option<$name> {
                match number {
                    $($number => Some($name::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

numbered! {
    /// An operation on a resource, with the codes of Kafka's `AclOperation`.
    Operation {
        All = 2,
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

numbered! {
    /// A resource type, with the codes of Kafka's `ResourceType`.
    Resource {
        Topic = 2,
        Group = 3,
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        User = 7,
    }
}

/// The name of the only cluster resource.
pub const CLUSTER: &str = "kafka-cluster";

/// An operation on a resource type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Right {
    pub operation: Operation,
    pub resource: Resource,
}

impl Resource {
    /// The operations that apply to this resource type.
    pub const fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Resource::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Resource::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Resource::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Resource::TransactionalId => &[Describe, Write, TwoPhaseCommit],
            Resource::DelegationToken => &[Describe],
            Resource::User => &[CreateTokens, DescribeTokens],
        }
    }
}

impl Operation {
    /// Whether an ACL that allows this operation also allows `requested`. Deny ACLs imply nothing.
    pub const fn implies(self, asked: Operation) -> bool {
        use Operation::*;
        match asked {
            Describe => matches!(self, Read | Write | Delete | Alter),
            DescribeConfigs => matches!(self, AlterConfigs),
            _ => false,
        }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.operation, self.resource)
    }
}
