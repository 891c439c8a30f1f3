//! The operations and resource types of Kafka's ACLs.

/// The name of the cluster resource.
pub const CLUSTER: &str = "kafka-cluster";

macro_rules! numbered {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident = $number:literal,)* }) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$doc])* $variant,)*
            /// A number that this build has no name for.
            Other(i8),
        }

        impl $name {
            /// All values that have a name.
            pub const EVERY: &[$name] = &[$($name::$variant),*];

            /// Returns the value with this code in Kafka's protocol.
            pub fn of(number: i8) -> $name {
                $name::known(number).unwrap_or($name::Other(number))
            }

            /// `None` for an unknown number, and for the numbers that only filters use.
            pub fn known(number: i8) -> Option<$name> {
                match number {
                    $($number => Some($name::$variant),)*
                    _ => None,
                }
            }

            /// The number in Kafka's protocol.
            pub const fn number(self) -> i8 {
                match self {
                    $($name::$variant => $number,)*
                    $name::Other(number) => number,
                }
            }
        }
    };
}

numbered! {
    /// An operation on a resource (Kafka's `AclOperation`).
    Operation {
        /// Every operation.
        All = 2,
        /// Read records, or consume as a member of a group.
        Read = 3,
        /// Write records, or use a transactional ID.
        Write = 4,
        /// Create topics.
        Create = 5,
        /// Delete the resource or its records.
        Delete = 6,
        /// Change the resource, for example by adding partitions. On the cluster, this includes
        /// ACLs and users.
        Alter = 7,
        /// See that the resource exists, and describe it.
        Describe = 8,
        /// Send requests that are meant for brokers only.
        ClusterAction = 9,
        /// Read the resource's settings.
        DescribeConfigs = 10,
        /// Change the resource's settings.
        AlterConfigs = 11,
        /// Produce idempotently. Write access to any topic implies it.
        IdempotentWrite = 12,
        /// Create delegation tokens for the user.
        CreateTokens = 13,
        /// Describe the user's delegation tokens.
        DescribeTokens = 14,
        /// Prepare transactions that another system completes (KIP-939).
        TwoPhaseCommit = 15,
    }
}

numbered! {
    /// The type of a resource (Kafka's `ResourceType`).
    ResourceType {
        /// Topics, by name.
        Topic = 2,
        /// Groups, by id.
        Group = 3,
        /// The cluster, whose name is always `kafka-cluster`.
        Cluster = 4,
        /// Transactional IDs.
        TransactionalId = 5,
        /// Delegation tokens, by id.
        DelegationToken = 6,
        /// Users, by name.
        User = 7,
    }
}

impl ResourceType {
    /// The operations that apply to resources of this type.
    pub const fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            ResourceType::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            ResourceType::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            ResourceType::TransactionalId => &[Describe, Write, TwoPhaseCommit],
            ResourceType::DelegationToken => &[Describe],
            ResourceType::User => &[CreateTokens, DescribeTokens],
            ResourceType::Other(_) => &[],
        }
    }
}

impl Operation {
    /// Whether an ACL that allows this operation also allows `other`. Deny ACLs imply nothing.
    pub const fn implies(self, other: Operation) -> bool {
        use Operation::*;
        match other {
            Describe => matches!(self, Read | Write | Delete | Alter),
            DescribeConfigs => matches!(self, AlterConfigs),
            _ => false,
        }
    }

    /// Whether an ACL for this operation decides a request for `requested`.
    pub fn covers(self, requested: Operation, denies: bool) -> bool {
        self == requested || self == Operation::All || (!denies && self.implies(requested))
    }
}
