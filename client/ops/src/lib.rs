//! Administrative operations on groups, queues and ACLs, shared by the command line and the
//! console. The crate may depend on the client and `proto`, and neither prints nor prompts.
//!
//! [`lag`] computes consumer group lag and [`reset`] resets offsets. [`queue`] describes a share
//! group, [`peek`] shows the records that it delivers next, and [`dead_letters`] lists and redrives
//! its dead letters. [`position`] parses positions in a partition, [`reader`] reads records at
//! arbitrary offsets, and [`listing`] lists groups. [`acl`] formats ACLs and explains access.
//! [`diagnosis`] finds the problems of a cluster, and [`static_members`] frees a group for a reset.
//! [`catalog`] changes queues and exchanges.
//! [`holders`] finds the consumer groups that keep a queue's records on disk. [`link`] manages
//! cluster links. [`inspection`] lists connections and MQTT sessions. [`deleted_entries`] reads and
//! restores what Redis's `XDEL` has removed. [`reserve`] finds what stopping a broker would interrupt.
//! [`search`] finds records in the topics and queues whose names match a [`pattern`]. [`open_transactions`]
//! finds what holds records back. [`plan`] says what a change would bring about, and [`outcome`] what a
//! failed one has. [`access_state`] reads and changes groups, revocations, audit rules and [`tenants`],
//! [`users`] describes users with their groups, and [`password`] rotates their passwords.
//! [`copy`] copies the records that a search would find, [`erase`] erases them, and [`walk`] reads ranges of offsets.
//! [`usage`] reports what tenants, topics and users store, write and read.

pub mod access_state;
pub mod acl;
pub mod broker_overrides;
pub mod catalog;
pub mod copy;
pub mod dead_letters;
pub mod deleted_entries;
pub mod diagnosis;
pub mod erase;
pub mod holders;
pub mod inspection;
pub mod lag;
pub mod link;
pub mod listing;
pub mod open_transactions;
pub mod outcome;
pub mod password;
pub mod pattern;
pub mod peek;
pub mod plan;
pub mod position;
pub mod queue;
pub mod queue_declaration;
pub mod quota;
pub mod reader;
pub mod record_lifetime;
pub mod reserve;
pub mod reset;
pub mod search;
pub mod static_members;
pub mod tenants;
pub mod usage;
pub mod users;
pub mod validation;
pub mod walk;

pub use tidelog_values::numbers;

/// Makes an async function return a boxed future, so that its code is compiled once in this crate
/// instead of in every crate that awaits it.
use async_recursion::async_recursion as boxed;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{Admin, Result, StartPosition, TopicPartition};

/// The group type of share groups, which users know as queues.
pub const SHARE: &str = "share";
/// The group type of Kafka Streams groups, whose members have tasks.
pub const STREAMS: &str = "streams";
/// The state of a group that does not exist.
pub const DEAD: &str = "Dead";
/// The number of groups that are queried concurrently.
const CONCURRENT_GROUPS_MAX: usize = 32;

/// Offsets by partition.
pub type Offsets = BTreeMap<TopicPartition, i64>;

/// Resolves `at` to an offset in each of the given partitions that still exist.
///
/// # Errors
/// Fails if a partition's leader does not respond.
#[boxed]
pub async fn existing_offsets(
    admin: &Admin,
    mut topic_partitions: BTreeSet<TopicPartition>,
    at: StartPosition,
) -> Result<Offsets> {
    let topics: BTreeSet<&str> = topic_partitions
        .iter()
        .map(|topic_partition| &*topic_partition.topic)
        .collect();
    let topics: Vec<String> = topics.into_iter().map(str::to_owned).collect();
    let topics = admin.existing_topics(&topics).await?;
    topic_partitions.retain(|topic_partition| {
        let topic = topics
            .iter()
            .find(|topic| *topic.name == *topic_partition.topic);
        topic.is_some_and(|topic| topic.partition(topic_partition.partition).is_some())
    });
    offsets(admin, topic_partitions, at).await
}

async fn offsets(
    admin: &Admin,
    topic_partitions: BTreeSet<TopicPartition>,
    at: StartPosition,
) -> Result<Offsets> {
    let topic_partitions = topic_partitions.into_iter();
    let topic_partitions = topic_partitions.map(|topic_partition| {
        (
            topic_partition.topic.to_string(),
            topic_partition.partition,
            at,
        )
    });
    let topic_partitions: Vec<_> = topic_partitions.collect();
    let found = admin.offsets(topic_partitions).await?.into_iter();
    Ok(found
        .map(|(topic, partition, offset)| (TopicPartition::new(topic, partition), offset))
        .collect())
}
