//! Checks that a new queue can continue the share group of its name.

use crate::queue::declaration;
use crate::{SHARE, boxed};
use std::time::Duration;
use tidelog_client::Admin;
use tokio::time::timeout;

/// A queue can be declared while its group's coordinator is unavailable.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The share group whose name a new queue takes.
#[derive(Debug)]
pub enum Predecessor {
    /// There is no such group, or it cannot be read.
    None,
    Continued,
    /// The queue would leave the group's progress behind, for this reason.
    Conflict(String),
}

/// Finds the predecessor of the queue `name`, which would read `topic`.
#[boxed]
pub async fn predecessor(admin: &Admin, name: &str, topic: &str) -> Predecessor {
    let progress = async {
        // Unlike a request for the group, the listing does not create the topic of the groups.
        let groups = admin.list_groups().await.ok()?;
        groups
            .iter()
            .find(|group| group.group_id == name && group.kind.eq_ignore_ascii_case(SHARE))?;
        admin.share_group_progress(name).await.ok()
    };
    let Ok(Some(progress)) = timeout(LOOKUP_TIMEOUT, progress).await else {
        return Predecessor::None;
    };
    match progress
        .into_keys()
        .find(|partition| *partition.topic != *topic)
    {
        Some(other) if declaration(admin, name).await.is_none() => Predecessor::Conflict(format!(
            "share group {name:?} has progress in topic {}, which the queue would not read; let the \
             queue subscribe to that topic, or remove the progress with `tidelog group \
             delete-offsets`",
            other.topic
        )),
        _ => Predecessor::Continued,
    }
}

/// Explains why a queue on `topic` would leave the progress of the share group `name` behind.
pub async fn conflict(admin: &Admin, name: &str, topic: &str) -> Option<String> {
    match predecessor(admin, name, topic).await {
        Predecessor::Conflict(reason) => Some(reason),
        Predecessor::None | Predecessor::Continued => None,
    }
}
