//! Describes a queue: its workers and the delivery state of its records.
//!
//! The commands and the console show only a [`QueueDescription`], which is the same for a plain
//! share group and for a declared queue, whichever protocol reads it.

use crate::{CONCURRENT_GROUPS_MAX, DEAD, SHARE, boxed};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidelog_client::{
    Admin, ConfigResource, DeclaredQueue, Error, ErrorCode, GroupDescription, QueueCounts,
    QueueStatus, Result, ShareGroupProgress, TopicPartition,
};
use tidelog_values::cold::ColdSort as _;
use tokio::time::timeout;

/// The share group config that names the dead-letter topic.
pub const DEAD_LETTER_TOPIC_CONFIG: &str = "errors.deadletterqueue.topic.name";

/// The state of a declared queue whose share group no Kafka consumer has joined.
pub const DECLARED: &str = "Declared";

/// Share groups can be inspected without the catalog, which needs a metadata quorum.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a queue's declaration, with its settings. Returns `None` also if the cluster has no
/// catalog, or cannot read it now.
#[boxed]
pub async fn declaration(admin: &Admin, name: &str) -> Option<DeclaredQueue> {
    let found = timeout(CATALOG_TIMEOUT, admin.describe_queue(name)).await;
    found.ok()?.ok()?
}

/// Lists the declared queues that have a topic, by name and without their settings. Returns `None`
/// if the catalog cannot be read now.
#[boxed]
pub async fn declarations(admin: &Admin) -> Option<Vec<DeclaredQueue>> {
    let mut queues = match timeout(CATALOG_TIMEOUT, admin.list_queues()).await.ok()? {
        Err(error) if is_unsupported(&error) => Vec::new(),
        listed => listed.ok()?,
    };
    queues.retain(|queue| !queue.is_temporary);
    queues.cold_sort_by(|a, b| a.name.cmp(&b.name));
    Some(queues)
}

pub(crate) fn is_unsupported(error: &Error) -> bool {
    matches!(error, Error::Unsupported { .. })
        || error.code() == Some(ErrorCode::UNSUPPORTED_VERSION)
}

/// Describes the group of a declared queue that the group coordinator does not know.
#[must_use]
pub fn without_members(name: &str) -> GroupDescription {
    let mut description = GroupDescription::default();
    description.group_id = name.to_owned();
    description.state = DECLARED.to_owned();
    description.kind = SHARE.to_owned();
    description
}

/// A queue's description and per-partition progress.
pub struct QueueDescription {
    /// The share group, whose members are the queue's Kafka consumers.
    pub description: GroupDescription,
    /// `None` for a plain share group, and if only the progress was loaded.
    pub declared: Option<DeclaredQueue>,
    pub partitions: BTreeMap<TopicPartition, ShareGroupProgress>,
    /// The errors of the partitions that are missing from `partitions`.
    pub partition_errors: Vec<Error>,
}

impl QueueDescription {
    /// Describes the queue that has this name and this [`declaration`]. Returns `None` if there is
    /// no such queue.
    ///
    /// # Errors
    /// Fails if the coordinator of a plain share group cannot be reached. A declared queue is then
    /// described without its partitions.
    #[boxed]
    pub async fn find(
        admin: &Admin,
        name: &str,
        declared: Option<DeclaredQueue>,
    ) -> Result<Option<QueueDescription>> {
        let loaded = load_queue(admin, name, declared.is_some()).await;
        QueueDescription::with_declaration(loaded, declared)
    }

    /// Like [`find`](Self::find), for a queue whose share group a listing has just lacked. It saves
    /// the five requests that would search for that group.
    ///
    /// # Errors
    /// As [`find`](Self::find).
    #[boxed]
    pub async fn find_unlisted(
        admin: &Admin,
        name: &str,
        declared: Option<DeclaredQueue>,
    ) -> Result<Option<QueueDescription>> {
        let loaded = match declared.is_some() {
            true => load_unlisted(admin, name).await,
            false => load_queue(admin, name, false).await,
        };
        QueueDescription::with_declaration(loaded, declared)
    }

    fn with_declaration(
        loaded: Result<Option<QueueDescription>>,
        declared: Option<DeclaredQueue>,
    ) -> Result<Option<QueueDescription>> {
        match (loaded, declared) {
            (Err(error), Some(declared)) => {
                let mut queue = QueueDescription::without_group(declared);
                // The clients of other protocols can use a queue whose share group is unusable.
                let is_lasting = is_unsupported(&error)
                    || matches!(
                        error.code(),
                        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED | ErrorCode::GROUP_ID_NOT_FOUND)
                    );
                if !is_lasting {
                    queue.partition_errors.push(error);
                }
                Ok(Some(queue))
            }
            (found, declared) => Ok(found?.map(|queue| QueueDescription { declared, ..queue })),
        }
    }

    /// Describes a declared queue as far as that is possible without the group coordinator.
    #[must_use]
    pub fn without_group(declared: DeclaredQueue) -> QueueDescription {
        QueueDescription {
            description: without_members(&declared.name),
            declared: Some(declared),
            partitions: BTreeMap::new(),
            partition_errors: Vec::new(),
        }
    }

    /// Loads the progress of the described queue.
    ///
    /// # Errors
    /// Fails if the queue's coordinator cannot be reached.
    #[boxed]
    pub async fn of(admin: &Admin, description: GroupDescription) -> Result<QueueDescription> {
        let mut queue = QueueDescription {
            partitions: BTreeMap::new(),
            partition_errors: Vec::new(),
            declared: None,
            description,
        };
        let progress = admin.share_group_progress(&queue.description.group_id);
        for (topic_partition, progress) in progress.await? {
            match progress {
                Ok(progress) => drop(queue.partitions.insert(topic_partition, progress)),
                Err(error) => queue.partition_errors.push(error),
            }
        }
        Ok(queue)
    }

    /// The totals that a declared queue reports itself. They also stand in for the partitions of a
    /// queue that has none to show, such as a temporary one.
    fn counts(&self) -> Option<QueueCounts> {
        self.declared.as_ref()?.counts
    }

    /// The number of consumers of all protocols. A client that only polls, as those of SQS do, is
    /// not known between its requests.
    #[must_use]
    pub fn workers(&self) -> u64 {
        workers(&self.description, self.declared.as_ref())
    }

    /// The number of unfinished records; `None` if no broker reports it.
    #[must_use]
    pub fn depth(&self) -> Option<i64> {
        let each = self
            .partitions
            .values()
            .filter_map(|partition| partition.lag);
        let total =
            |c: QueueCounts| (c.ready + c.delayed + c.in_flight + c.waiting_dead_letters) as i64;
        each.reduce(|sum, more| sum + more)
            .or(self.counts().map(total))
    }

    /// The [`waiting`] records of all partitions.
    #[must_use]
    pub fn waiting(&self) -> Option<i64> {
        let each = self.partitions.values().filter_map(waiting);
        let total = self
            .counts()
            .map(|counts| (counts.ready + counts.delayed) as i64);
        each.reduce(|sum, more| sum + more).or(total)
    }

    /// The number of waiting records that are not due yet, which only a declared queue counts.
    #[must_use]
    pub fn delayed(&self) -> Option<u64> {
        self.counts().map(|counts| counts.delayed)
    }

    #[must_use]
    pub fn in_flight(&self) -> Option<u64> {
        let total = self.counts().map(|counts| counts.in_flight);
        self.sum(|queue| queue.in_flight.into()).or(total)
    }

    /// The number of dead letters that the queue has written.
    #[must_use]
    pub fn dead_letters(&self) -> Option<u64> {
        let total = self.counts().map(|counts| counts.dead_lettered);
        self.sum(|queue| queue.dead_letters).or(total)
    }

    /// The number of dead letters that have not reached their target yet.
    #[must_use]
    pub fn pending_dead_letters(&self) -> Option<u64> {
        let total = self.counts().map(|counts| counts.waiting_dead_letters);
        self.sum(|queue| queue.dead.into()).or(total)
    }

    /// The records that the queue has discarded, for each reason that has occurred. A plain share
    /// group counts only those that retention has deleted.
    #[must_use]
    pub fn discarded(&self) -> BTreeMap<&str, u64> {
        let declared = self.declared.iter().flat_map(|queue| &queue.discarded);
        let declared = declared.map(|(reason, count)| (reason.as_str(), *count));
        let lost = self.sum(|queue| queue.lost).filter(|lost| *lost > 0);
        declared
            .chain(lost.map(|lost| ("retention", lost)))
            .collect()
    }

    /// The queue status of each partition, which only Tidelog brokers report.
    pub fn queues(&self) -> impl Iterator<Item = &QueueStatus> {
        self.partitions
            .values()
            .filter_map(|partition| partition.queue.as_ref())
    }

    /// The sum of a status value over all partitions; `None` if no broker reports it.
    pub fn sum(&self, of: impl Fn(&QueueStatus) -> u64) -> Option<u64> {
        self.queues().map(of).reduce(|sum, more| sum + more)
    }

    #[must_use]
    pub fn oldest_ms(&self) -> Option<i64> {
        self.queues().filter_map(|queue| queue.oldest_ms).min()
    }
}

/// See [`QueueDescription::workers`].
#[must_use]
pub fn workers(group: &GroupDescription, declared: Option<&DeclaredQueue>) -> u64 {
    let others = declared.and_then(|queue| queue.counts);
    group.members.len() as u64 + others.map_or(0, |counts| counts.consumers)
}

/// Describes the worker that has acquired records, given the id that the broker reports for them.
#[must_use]
pub fn worker_name(group: &GroupDescription, id: &str) -> String {
    if let Some(member) = group.members.iter().find(|member| member.member_id == id) {
        return format!(
            "{} at {}",
            member.client_id,
            member.host.trim_start_matches('/')
        );
    }
    let holder = id.split_once('/').map_or("", |(first, _)| first);
    match holder.strip_prefix("broker-") {
        Some(broker) => format!("a consumer at broker {broker}"),
        None if holder == "receive" => "a client with a timed lease".to_owned(),
        None => id.to_owned(),
    }
}

/// The number of a partition's records that are waiting for a worker: its depth minus the records
/// in flight and those waiting to be dead-lettered.
#[must_use]
pub fn waiting(progress: &ShareGroupProgress) -> Option<i64> {
    let queue = progress.queue.as_ref();
    let others = queue.map_or(0, |queue| {
        i64::from(queue.in_flight) + i64::from(queue.dead)
    });
    Some((progress.lag? - others).max(0))
}

/// Loads only the progress of several queues, concurrently. Unless it is `declared`, a queue without
/// a share group is omitted. One that could not be loaded has its own error. `unlisted` has the declared
/// queues whose share groups a listing has just lacked.
pub async fn load_queues(
    admin: &Admin,
    names: &[String],
    declared: &BTreeSet<String>,
    unlisted: &BTreeSet<String>,
) -> Vec<(String, Result<QueueDescription>)> {
    let mut found = Vec::new();
    for chunk in names.chunks(CONCURRENT_GROUPS_MAX) {
        let mut requests = Vec::new();
        for name in chunk {
            requests.push(async move {
                match unlisted.contains(name) {
                    true => load_unlisted(admin, name).await,
                    false => load_queue(admin, name, declared.contains(name)).await,
                }
            });
        }
        let results = join_all(requests).await;
        let results = chunk.iter().zip(results);
        found.extend(results.filter_map(|(name, queue)| Some((name.clone(), queue.transpose()?))));
    }
    found
}

async fn load_unlisted(admin: &Admin, name: &str) -> Result<Option<QueueDescription>> {
    let queue = QueueDescription::of(admin, without_members(name));
    queue.await.map(Some)
}

/// Returns `None` if the queue no longer exists.
async fn load_queue(
    admin: &Admin,
    group: &str,
    is_declared: bool,
) -> Result<Option<QueueDescription>> {
    let mut description = admin.describe_group(group).await?;
    if description.kind != SHARE || description.state == DEAD {
        if !is_declared {
            return Ok(None);
        }
        description = without_members(group);
    }
    QueueDescription::of(admin, description).await.map(Some)
}

/// Returns the queue's configured dead-letter topic, if any.
///
/// # Errors
/// Fails if a request to the cluster fails.
pub async fn dead_letter_topic(admin: &Admin, group: &str) -> Result<Option<String>> {
    let of = ConfigResource::Group(group.to_owned());
    let settings = admin.describe_configs(&of).await?;
    let set = settings
        .into_iter()
        .find(|setting| setting.name == DEAD_LETTER_TOPIC_CONFIG);
    let topic = set.and_then(|setting| setting.value);
    Ok(topic.filter(|topic| !topic.is_empty()))
}
