//! What is known of a queue: its members, and what has become of the records.

use crate::{DEAD, GROUPS_AT_ONCE, SHARE, boxed};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use tidelog_client::{
    Admin, ConfigResource, Error, GroupDescription, QueueStatus, Result, ShareGroupProgress,
    TopicPartition,
};

/// The setting of a share group that says where its dead letters are.
pub const LETTERS: &str = "errors.deadletterqueue.topic.name";

/// A queue as the brokers know it.
pub struct Known {
    pub description: GroupDescription,
    pub partitions: BTreeMap<TopicPartition, ShareGroupProgress>,
    /// Why some partitions are not among them.
    pub silent: Vec<Error>,
}

impl Known {
    /// The queue that is described.
    ///
    /// # Errors
    /// When nobody can be asked.
    #[boxed]
    pub async fn of(admin: &Admin, description: GroupDescription) -> Result<Known> {
        let mut known = Known {
            partitions: BTreeMap::new(),
            silent: Vec::new(),
            description,
        };
        let progress = admin.share_group_progress(&known.description.group_id);
        for (place, progress) in progress.await? {
            match progress {
                Ok(progress) => drop(known.partitions.insert(place, progress)),
                Err(error) => known.silent.push(error),
            }
        }
        Ok(known)
    }

    /// Records that nobody is done with; None when no broker counts them.
    #[must_use]
    pub fn depth(&self) -> Option<i64> {
        self.partitions
            .values()
            .filter_map(|one| one.lag)
            .reduce(|sum, more| sum + more)
    }

    /// The [`waiting`] records of all partitions.
    #[must_use]
    pub fn waiting(&self) -> Option<i64> {
        let each = self.partitions.values().filter_map(waiting);
        each.reduce(|sum, more| sum + more)
    }

    /// What the queue of each partition says; only Tidelog's do.
    pub fn queues(&self) -> impl Iterator<Item = &QueueStatus> {
        self.partitions
            .values()
            .filter_map(|one| one.queue.as_ref())
    }

    /// The sum over all partitions; None when no broker says it.
    pub fn sum(&self, of: impl Fn(&QueueStatus) -> u64) -> Option<u64> {
        self.queues().map(of).reduce(|sum, more| sum + more)
    }

    #[must_use]
    pub fn oldest_ms(&self) -> Option<i64> {
        self.queues().filter_map(|queue| queue.oldest_ms).min()
    }
}

/// The records of a partition that wait for a worker: its depth without those in flight, and
/// without those that wait for their dead letters.
#[must_use]
pub fn waiting(progress: &ShareGroupProgress) -> Option<i64> {
    let queue = progress.queue.as_ref();
    let others = queue.map_or(0, |queue| {
        i64::from(queue.in_flight) + i64::from(queue.dead)
    });
    Some((progress.lag? - others).max(0))
}

/// Asks for queues, many at once. One that ended meanwhile is left out, and one of which nobody
/// could tell has an error of its own.
pub async fn known(admin: &Admin, names: &[String]) -> Vec<(String, Result<Known>)> {
    let mut found = Vec::new();
    for some in names.chunks(GROUPS_AT_ONCE) {
        let asked = some.iter().map(|name| ask(admin, name));
        let answers = join_all(asked).await;
        let answers = some.iter().zip(answers);
        found.extend(answers.filter_map(|(name, known)| Some((name.clone(), known.transpose()?))));
    }
    found
}

/// None when there is no such queue any more.
async fn ask(admin: &Admin, group: &str) -> Result<Option<Known>> {
    let description = admin.describe_group(group).await?;
    if description.kind != SHARE || description.state == DEAD {
        return Ok(None);
    }
    Known::of(admin, description).await.map(Some)
}

/// The topic that a queue is set to write its dead letters to.
///
/// # Errors
/// When the cluster does not say.
pub async fn letters_topic(admin: &Admin, group: &str) -> Result<Option<String>> {
    let of = ConfigResource::Group(group.to_owned());
    let settings = admin.describe_configs(&of).await?;
    let set = settings.into_iter().find(|setting| setting.name == LETTERS);
    let topic = set.and_then(|setting| setting.value);
    Ok(topic.filter(|topic| !topic.is_empty()))
}
