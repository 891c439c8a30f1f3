//! The words that begin the `what` of an [`Error::Broker`], for the requests that ACLs can deny.
//!
//! Many responses have only an error code, and that variant cannot gain a field. So the messages are
//! built from these constants, and only [`Error::attempt`] reads them.

use crate::admin::Operation;
use crate::error::Error;

macro_rules! attempts {
    ($($name:ident = $words:literal, $operation:ident;)*) => {
        $(#[doc = $words] pub const $name: &str = $words;)*
        const ALL: &[(&str, Operation)] = &[$(($name, Operation::$operation)),*];
    };
}

attempts! {
    PRODUCE = "produce", Write;
    ADD_TO_TRANSACTION = "add a partition to the transaction", Write;
    INIT_PRODUCER_ID = "InitProducerId", IdempotentWrite;
    FETCH = "fetch", Read;
    LOOK_UP_TOPIC = "topic", Describe;
    FIND_OFFSETS = "find offsets", Describe;
    OFFSETS_OF = "offsets of", Describe;
    CREATE_TOPIC = "create topic", Create;
    CREATE_QUEUE = "create queue", Create;
    CREATE_SUBSCRIPTION = "create subscription", Create;
    CREATE_EXCHANGE = "create exchange", Create;
    CREATE_WEBHOOK = "create webhook", Create;
    ALTER_QUEUE = "alter queue", AlterConfigs;
    ALTER_SUBSCRIPTION = "alter subscription", AlterConfigs;
    ALTER_WEBHOOK = "alter webhook", AlterConfigs;
    ALTER_SETTINGS = "alter the settings of", AlterConfigs;
    ALTER_QUOTA = "alter the quota of", AlterConfigs;
    ADD_PARTITIONS = "add partitions to topic", Alter;
    DELETE_TOPIC = "delete topic", Delete;
    DELETE_QUEUE = "delete queue", Delete;
    DELETE_SUBSCRIPTION = "delete subscription", Delete;
    DELETE_EXCHANGE = "delete exchange", Delete;
    DELETE_WEBHOOK = "delete webhook", Delete;
    DELETE_RECORDS = "delete records of", Delete;
    DELETE_GROUP = "delete group", Delete;
    DELETE_OFFSETS = "delete offsets of", Delete;
    SETTINGS_OF = "settings of", DescribeConfigs;
    LIST_QUOTAS = "list the quotas", DescribeConfigs;
    LIST_CONFIG_RESOURCES = "list config resources", DescribeConfigs;
    LIST_ACCESS_KEYS = "list the access keys", Describe;
    LIST_ACLS = "list the ACLs", Describe;
    LIST_GROUPS = "list the groups", Describe;
    LIST_REASSIGNMENTS = "list the reassignments", Describe;
    LIST_TRANSACTIONS = "list the transactions", Describe;
    LIST_USERS = "list the users", Describe;
    LOOK_UP_USER = "look up user", Describe;
    DESCRIBE_CLUSTER = "describe the cluster", Describe;
    DESCRIBE_BALANCING = "describe the balancing", Describe;
    DESCRIBE_QUORUM = "describe the metadata quorum", Describe;
    DESCRIBE_LOG_DIRS = "describe the log directories of", Describe;
    DESCRIBE_GROUP = "describe group", Describe;
    DESCRIBE_QUEUE = "describe queue", Describe;
    DESCRIBE_OFFSETS = "describe the offsets of", Describe;
    DESCRIBE_TRANSACTION = "describe transactional id", Describe;
    DESCRIBE_PRODUCERS = "describe the producers of", Read;
}

/// What a rejected request has attempted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attempt<'a> {
    /// The operation that the request needs, if its words are in this module.
    pub operation: Option<Operation>,
    /// The name of the resource, if the error has one.
    pub name: Option<&'a str>,
    /// Whether the resource reads a topic with another name.
    pub is_subscription: bool,
}

impl Error {
    /// What the request has attempted, if a broker has rejected it.
    #[doc(hidden)]
    pub fn attempt(&self) -> Option<Attempt<'_>> {
        let Error::Broker { what, .. } = self else {
            return None;
        };
        let found = ALL.iter().find(|(words, _)| what.starts_with(words));
        let subscriptions = [
            CREATE_SUBSCRIPTION,
            ALTER_SUBSCRIPTION,
            CREATE_WEBHOOK,
            ALTER_WEBHOOK,
        ];
        Some(Attempt {
            operation: found.map(|(_, operation)| *operation),
            name: name_in(what),
            is_subscription: found.is_some_and(|(words, _)| subscriptions.contains(words)),
        })
    }
}

/// Finds a quoted name, or else the topic of a partition.
fn name_in(what: &str) -> Option<&str> {
    if let Some((_, rest)) = what.split_once('"') {
        return rest.split_once('"').map(|(name, _)| name);
    }
    let partition = what.split(' ').find_map(|word| {
        let (topic, partition) = word.trim_end_matches(':').rsplit_once('-')?;
        partition.parse::<u32>().is_ok().then_some(topic)
    });
    partition.filter(|topic| !topic.is_empty())
}
