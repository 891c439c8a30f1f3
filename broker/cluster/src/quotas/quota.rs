//! The types of quota.

/// A type of quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Quota {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of records in Fetch responses per second.
    Fetch,
    /// Request handling time, in percent of a thread.
    Requests,
    /// Partitions created or deleted per second.
    Partitions,
    /// New connections per second.
    Connections,
}

impl Quota {
    /// The quotas that apply to users and client IDs.
    pub const CLIENT_QUOTAS: [Quota; 4] = [
        Quota::Produce,
        Quota::Fetch,
        Quota::Requests,
        Quota::Partitions,
    ];
    /// The quotas that apply to addresses.
    pub const ADDRESS_QUOTAS: [Quota; 1] = [Quota::Connections];

    /// Kafka's name for the quota.
    pub fn name(self) -> &'static str {
        match self {
            Quota::Produce => "producer_byte_rate",
            Quota::Fetch => "consumer_byte_rate",
            Quota::Requests => "request_percentage",
            Quota::Partitions => "controller_mutation_rate",
            Quota::Connections => "connection_creation_rate",
        }
    }
}
