//! Tidelog's extensions that validate a series of changes together, and execute those of the catalog.
//!
//! The tagged field [`TAG`] of a DescribeConfigs request has length-delimited [`Step`]s, and that of
//! the response has a [`ValidationResponse`]. In IncrementalAlterConfigs, the field has one step, which
//! the broker executes, and then an [`ExecutionResponse`].

use std::collections::BTreeMap;

pub const TAG: i32 = 10_021;
/// The field of DescribeConfigs that requests a [`DefinitionsResponse`]. It is empty, or has the
/// length-delimited steps of policies.
pub const DEFINITIONS_TAG: i32 = 10_029;
pub const STEP_BYTES_MAX: usize = 256 << 10;
/// The broker stops after this many problems.
pub const PROBLEMS_MAX: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum StepKind {
    /// The user needs the `operation` on the cluster.
    ClusterPermission = 0,
    TopicPermission = 1,
    /// The user needs the `operation` on the topic `name` if the brokers serve a schema registry.
    SchemaPermission = 2,
    CreateTopic = 3,
    AddPartitions = 4,
    DeleteTopic = 5,
    CreateNamespace = 6,
    CreateQueue = 7,
    AlterQueue = 8,
    DeleteQueue = 9,
    CreateExchange = 10,
    DeleteExchange = 11,
    Bind = 12,
    Unbind = 13,
    SetPolicy = 14,
    DeleteRecords = 15,
    AlterNamespace = 16,
    DeletePolicy = 17,
    GroupPermission = 18,
}

/// A change, or a permission that it needs. Each kind ignores the fields that do not apply to it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Step {
    #[prost(enumeration = "StepKind", tag = "1")]
    pub kind: i32,
    #[prost(string, tag = "2")]
    pub namespace: String,
    /// For a binding, this is its destination.
    #[prost(string, tag = "3")]
    pub name: String,
    /// Kafka's name of the operation, such as `AlterConfigs`.
    #[prost(string, tag = "4")]
    pub operation: String,
    /// AMQP's type of a queue or an exchange, `exchange` for a binding to one, or `operator` for an
    /// operator policy.
    #[prost(string, tag = "5")]
    pub entry_type: String,
    /// The topic of a subscription, or the source of a binding.
    #[prost(string, optional, tag = "6")]
    pub source: Option<String>,
    /// The filter of a subscription, the key of a binding, or the pattern of a policy.
    #[prost(string, optional, tag = "7")]
    pub pattern: Option<String>,
    #[prost(int32, optional, tag = "8")]
    pub partitions: Option<i32>,
    #[prost(int32, optional, tag = "9")]
    pub replication_factor: Option<i32>,
    #[prost(btree_map = "string, string", tag = "10")]
    pub topic_settings: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "11")]
    pub queue_settings: Vec<SettingChange>,
    /// AMQP's arguments, with their values as text.
    #[prost(btree_map = "string, string", tag = "12")]
    pub arguments: BTreeMap<String, String>,
    /// The entry as a JSON object of RabbitMQ's definitions, whose fields override those above. A queue
    /// has it only if it is declared as in AMQP.
    #[prost(string, tag = "13")]
    pub definition: String,
}

impl Step {
    /// Whether the step changes an entry that is described in RabbitMQ's terms.
    pub fn is_amqp(&self) -> bool {
        use StepKind::*;
        match self.kind() {
            CreateQueue => !self.definition.is_empty(),
            CreateNamespace | AlterNamespace | CreateExchange | DeleteExchange | Bind | Unbind
            | SetPolicy | DeletePolicy => true,
            _ => false,
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct SettingChange {
    #[prost(string, tag = "1")]
    pub name: String,
    /// `None` restores the default.
    #[prost(string, optional, tag = "2")]
    pub value: Option<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Problem {
    /// The index of the step.
    #[prost(uint32, tag = "1")]
    pub step: u32,
    #[prost(int32, tag = "2")]
    pub error_code: i32,
    #[prost(string, tag = "3")]
    pub error_message: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ValidationResponse {
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    #[prost(message, repeated, tag = "3")]
    pub problems: Vec<Problem>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ExecutionResponse {
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    /// For a queue, the name of its share group.
    #[prost(string, tag = "3")]
    pub resource: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct DefinitionsResponse {
    #[prost(int32, tag = "1")]
    pub error_code: i32,
    #[prost(string, tag = "2")]
    pub error_message: String,
    /// The entries that the user may describe, as in RabbitMQ's definitions, or an object whose list
    /// `shortened` has the queues that the policies would let discard messages.
    #[prost(string, tag = "3")]
    pub json: String,
}
