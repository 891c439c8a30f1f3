//! Reads and restores the entries that Redis's `XDEL` has removed from streams.

use crate::boxed;
use prost::Message as _;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_client::{Admin, Destination, Error, ErrorCode, Result};
pub use tidelog_proto_link::deleted_entries::DeletedEntries;
use tidelog_proto_link::deleted_entries::{PARTITIONS_MAX, Partitions, TAG};
use tokio::time::{Instant, sleep};

/// The time for which a request is repeated while leaders change.
const RETRY_TIME: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const BOUNDS_PER_REQUEST: usize = 2000;

/// Returns the partitions of the existing `topics` that have deleted entries. A broker without the
/// extension reports none.
///
/// # Errors
/// Fails without DescribeConfigs on a topic, or if a partition has no leader.
#[boxed]
pub async fn read(admin: &Admin, topics: &[String]) -> Result<Vec<DeletedEntries>> {
    let began = Instant::now();
    loop {
        match try_read(admin, topics).await {
            Ok(found) => return Ok(found),
            Err(error) => pause(error, began).await?,
        }
    }
}

async fn try_read(admin: &Admin, topics: &[String]) -> Result<Vec<DeletedEntries>> {
    let (mut by_leader, mut found) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for topic in admin.existing_topics(topics).await? {
        for partition in &topic.partitions {
            by_leader
                .entry(partition.leader)
                .or_default()
                .push(DeletedEntries {
                    topic: topic.name.clone(),
                    partition: partition.index,
                    ..DeletedEntries::default()
                });
        }
    }
    for (leader, partitions) in by_leader {
        for chunk in partitions.chunks(PARTITIONS_MAX) {
            match send(admin, leader, true, chunk.to_vec()).await {
                Err(error) if error.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => break,
                result => found.extend(result?),
            }
        }
    }
    Ok(found)
}

/// Marks entries as deleted.
///
/// # Errors
/// [`ErrorCode::UNSUPPORTED_VERSION`] if the cluster cannot do so. The user needs AlterConfigs on
/// the topic.
#[boxed]
pub async fn add(admin: &Admin, entries: &DeletedEntries) -> Result<()> {
    for bounds in entries.bounds.chunks(BOUNDS_PER_REQUEST) {
        let part = DeletedEntries {
            topic: entries.topic.clone(),
            bounds: bounds.to_vec(),
            ..*entries
        };
        let began = Instant::now();
        loop {
            let topic = admin.describe_topic(&part.topic).await?;
            let leader = topic.partition(part.partition).and_then(|it| it.leader);
            match send(admin, leader, false, vec![part.clone()]).await {
                Ok(_) => break,
                Err(error) => pause(error, began).await?,
            }
        }
    }
    Ok(())
}

async fn pause(error: Error, began: Instant) -> Result<()> {
    if error.code().is_some_and(|code| !code.is_retriable()) || began.elapsed() > RETRY_TIME {
        return Err(error);
    }
    sleep(RETRY_PAUSE).await;
    Ok(())
}

async fn send(
    admin: &Admin,
    leader: Option<i32>,
    is_read: bool,
    partitions: Vec<DeletedEntries>,
) -> Result<Vec<DeletedEntries>> {
    let rejection = |code, message| Error::Broker {
        what: "the deleted entries of streams".to_owned(),
        code,
        message,
    };
    let request = Partitions {
        partitions,
        ..Partitions::default()
    };
    let to = leader.map_or(Destination::Any, Destination::Broker);
    let field = admin
        .send_tagged(to, is_read, TAG, request.encode_to_vec().into())
        .await?;
    let field = field.ok_or_else(|| rejection(ErrorCode::UNSUPPORTED_VERSION, None))?;
    let response = Partitions::decode(field).map_err(|error| Error::Malformed {
        address: "the cluster".into(),
        reason: format!("the deleted entries: {error}"),
    })?;
    match response.error_code {
        0 => Ok(response.partitions),
        code => Err(rejection(
            ErrorCode(code as i16),
            Some(response.error_message),
        )),
    }
}
