//! Administrative operations on consumer groups and queues, shared by the command line and the
//! console. The crate depends only on `tidelog-client`, and neither prints nor prompts.
//!
//! [`lag`] computes consumer group lag and [`reset`] resets offsets. [`queue`] describes a share
//! group, [`peek`] shows the records that it delivers next, and [`dead_letters`] lists and redrives
//! its dead letters. [`position`] parses positions in a partition, [`reader`] reads records at
//! arbitrary offsets, and [`listing`] lists groups.

pub mod acl;
pub mod letters;
pub mod listing;
pub mod next_records;
pub mod position;
pub mod progress;
pub mod queue;
pub mod reader;
pub mod reset;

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
const GROUPS_AT_ONCE: usize = 32;

/// Offsets by partition.
pub type Offsets = BTreeMap<TopicPartition, i64>;

/// Resolves `at` to an offset in each of the given partitions that still exist.
///
/// # Errors
/// Fails if a partition's leader does not respond.
pub async fn ends(
    admin: &Admin,
    mut places: BTreeSet<TopicPartition>,
    at: StartPosition,
) -> Result<Offsets> {
    let topics: BTreeSet<&str> = places.iter().map(|place| &*place.topic).collect();
    let topics: Vec<String> = topics.into_iter().map(str::to_owned).collect();
    let topics = admin.existing_topics(&topics).await?;
    places.retain(|place| {
        let topic = topics.iter().find(|topic| *topic.name == *place.topic);
        topic.is_some_and(|topic| topic.partition(place.partition).is_some())
    });
    offsets(admin, places, at).await
}

async fn offsets(
    admin: &Admin,
    places: BTreeSet<TopicPartition>,
    at: StartPosition,
) -> Result<Offsets> {
    let places = places.into_iter();
    let places = places.map(|place| (place.topic.to_string(), place.partition, at));
    let places: Vec<_> = places.collect();
    let found = admin.offsets(places).await?.into_iter();
    Ok(found
        .map(|(topic, partition, offset)| (TopicPartition::new(topic, partition), offset))
        .collect())
}
