//! Checks that a new queue can continue the share group of its name.

use crate::queue::declaration;
use crate::{SHARE, boxed};
use std::time::Duration;
use tidelog_client::Admin;
use tokio::time::timeout;

/// A queue can be declared while its group's coordinator is unavailable.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Explains why a queue on `topic` would leave the progress of the share group `name` behind. Returns
/// `None` also if that group cannot be read.
#[boxed]
pub async fn conflict(admin: &Admin, name: &str, topic: &str) -> Option<String> {
    let other_topic = async {
        // Unlike a request for the group, the listing does not create the topic of the groups.
        let groups = admin.list_groups().await.ok()?;
        groups
            .iter()
            .find(|group| group.group_id == name && group.kind.eq_ignore_ascii_case(SHARE))?;
        let progress = admin.share_group_progress(name).await.ok()?;
        progress
            .into_keys()
            .map(|partition| partition.topic)
            .find(|other| **other != *topic)
    };
    let other = timeout(LOOKUP_TIMEOUT, other_topic).await.ok()??;
    declaration(admin, name).await.is_none().then(|| {
        format!(
            "share group {name:?} has progress in topic {other}, which the queue would not read; \
             let the queue subscribe to that topic, or remove the progress with `tidelog \
             group delete-offsets`"
        )
    })
}
