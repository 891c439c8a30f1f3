//! Consumer groups and queues as people manage them: what the command line and the console have in
//! common. It stands on `tidelog-client` alone, prints nothing and asks nobody.
//!
//! [`progress`] is how far consumer groups have come, [`reset`] how they are set back or forth.
//! [`queue`] is what is known of a share group, [`next_records`] what it hands out next, [`letters`]
//! the records that it gave up, and how they come back. [`position`] is how people name a place in a
//! partition; [`reader`] reads records wherever they are. [`listing`] lists groups.

pub mod acl;
pub mod letters;
pub mod listing;
pub mod next_records;
pub mod position;
pub mod progress;
pub mod queue;
pub mod reader;
pub mod reset;

/// On an asynchronous function: returns its future in a box. Its code is then compiled with this
/// crate, and not again with each crate that awaits it.
use async_recursion::async_recursion as boxed;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{Admin, Result, StartPosition, TopicPartition};

/// The type of share groups, which are queues to people.
pub const SHARE: &str = "share";
/// The type of groups of Kafka Streams, whose members have tasks.
pub const STREAMS: &str = "streams";
/// The state of a group that does not exist.
pub const DEAD: &str = "Dead";
/// Coordinators asked at the same time.
const GROUPS_AT_ONCE: usize = 32;

/// Offsets by partition.
pub type Offsets = BTreeMap<TopicPartition, i64>;

/// The offset at that place in each of those partitions that still exist.
///
/// # Errors
/// When one of their leaders does not say.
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
