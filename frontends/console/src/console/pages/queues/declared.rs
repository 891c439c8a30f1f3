//! The declared queues. The group coordinators know one only after a Kafka consumer has joined it,
//! and never know the consumers of other protocols.

use crate::console::PageRequest;
use futures_util::{StreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_client::{Admin, GroupListing, Operation, ResourceType};
use tidelog_messaging::catalog::{Protocol, Queue, QueueKind};
use tidelog_messaging::{Client, Messaging, QueueCounts};
use tidelog_ops::SHARE;
use tidelog_ops::listing::Gap;
use tidelog_ops::queue::{QueueDescription, declaration};
use tidelog_values::cold::ColdSort as _;
use tidelog_values::problems::ObstacleCode;
use tokio::time::{Instant, timeout_at};

/// The number of queues that a page describes concurrently.
const CONCURRENT_QUEUES: usize = 32;

/// The lasting queues that the user may describe.
#[derive(Default)]
pub struct DeclaredQueues {
    core: Option<Arc<dyn Messaging>>,
    by_group: BTreeMap<String, Arc<Queue>>,
    /// The queues that [`add_to`](Self::add_to) has added, which no Kafka consumer has joined.
    unlisted: BTreeSet<String>,
}

impl DeclaredQueues {
    pub fn of(request: &PageRequest) -> DeclaredQueues {
        let core = request.console.messaging.clone();
        let mut by_group = BTreeMap::new();
        if let Some(core) = &core {
            for namespace in core.namespaces(&request.user) {
                let client = Client {
                    user: request.user.clone(),
                    namespace,
                    listener: String::new(),
                    protocol: Protocol::Kafka,
                    connection: None,
                    account: Default::default(),
                };
                let shown = core.queues(&client).into_iter().filter(|queue| {
                    queue.definition.kind == QueueKind::Queue
                        && !queue.definition.is_temporary
                        && request.may(Operation::Describe, (ResourceType::Group, &queue.resource))
                });
                by_group.extend(shown.map(|queue| (queue.resource.clone(), queue)));
            }
        }
        DeclaredQueues {
            core,
            by_group,
            unlisted: BTreeSet::new(),
        }
    }

    pub fn get(&self, group: &str) -> Option<&Arc<Queue>> {
        self.by_group.get(group)
    }

    /// Tells the queue from earlier ones of the same name.
    pub fn id_of(request: &PageRequest, group: &str) -> Option<u64> {
        DeclaredQueues::of(request).get(group).map(|it| it.id.0)
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.by_group.values()
    }

    /// The queue and the subscriptions that read a topic, and that are deleted with it.
    pub fn of_topic(&self, topic: &str) -> Vec<Arc<Queue>> {
        self.all()
            .filter(|queue| queue.topic() == topic)
            .cloned()
            .collect()
    }

    /// The names of [those queues](Self::of_topic), with the topic's own queue first.
    pub fn names_of_topic(&self, topic: &str) -> Vec<String> {
        let queues = self.of_topic(topic).into_iter();
        let mut names: Vec<String> = queues.map(|queue| queue.resource.clone()).collect();
        names.cold_sort_by_key(|name| name != topic);
        names
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.by_group.keys().cloned().collect()
    }

    pub fn unlisted(&self) -> &BTreeSet<String> {
        &self.unlisted
    }

    /// Adds the queues that a list of groups lacks, and keeps it sorted.
    pub fn add_to(&mut self, groups: &mut Vec<GroupListing>, gap: Option<&Gap>) {
        self.unlisted = self.names();
        // A consumer group can have the name of a queue.
        for group in groups.iter().filter(|group| group.kind == SHARE) {
            self.unlisted.remove(&group.group_id);
        }
        groups.extend(self.unlisted.iter().map(|name| {
            let mut listing = GroupListing::default();
            listing.group_id.clone_from(name);
            listing.kind = SHARE.to_owned();
            listing
        }));
        // An incomplete list does not prove that a group is missing.
        if gap.is_some() {
            self.unlisted.clear();
        }
        groups.cold_sort_by(|a, b| (&a.group_id, &a.kind).cmp(&(&b.group_id, &b.kind)));
    }

    /// Describes queues, whether or not they are declared. Those that miss the deadline are `None`.
    pub async fn describe(
        &self,
        admin: &Admin,
        names: &[String],
        deadline: Instant,
    ) -> Vec<Option<QueueDescription>> {
        let mut requests = Vec::new();
        for name in names {
            let request = async move {
                let declared = match self.get(name) {
                    Some(_) => declaration(admin, name).await,
                    None => None,
                };
                let found = match self.unlisted.contains(name) {
                    true => QueueDescription::find_unlisted(admin, name, declared).await,
                    false => QueueDescription::find(admin, name, declared).await,
                };
                found.ok()?
            };
            requests.push(async move { timeout_at(deadline, request).await.ok()? });
        }
        stream::iter(requests)
            .buffered(CONCURRENT_QUEUES)
            .collect()
            .await
    }

    /// `None` if the queue is not declared, or its leaders do not respond in time.
    async fn counts(&self, group: &str, deadline: Instant) -> Option<QueueCounts> {
        let counted = self.core.as_ref()?.count(self.get(group)?, false);
        timeout_at(deadline, counted).await.ok()?.ok()
    }

    /// The reasons for which dead letters wait, by queue, as far as the leaders report them in time.
    pub async fn stuck(&self, queues_max: usize, deadline: Instant) -> BTreeMap<String, String> {
        let mut sources = Vec::from_iter(self.by_group.values());
        sources.retain(|queue| queue.settings.has_dead_letter_target());
        // A named target is more likely to be missing or full.
        sources.sort_by_key(|queue| queue.settings.has_default_target);
        let mut requests = Vec::new();
        for queue in sources.into_iter().take(queues_max) {
            requests.push(self.stuck_reason(queue, deadline));
        }
        let found = stream::iter(requests).buffered(CONCURRENT_QUEUES);
        let found: Vec<_> = found.collect().await;
        found.into_iter().flatten().collect()
    }

    async fn stuck_reason(&self, queue: &Queue, deadline: Instant) -> Option<(String, String)> {
        if self
            .counts(&queue.resource, deadline)
            .await?
            .waiting_dead_letters
            == 0
        {
            return None;
        }
        let obstacles = timeout_at(deadline, self.core.as_ref()?.obstacles(queue));
        let obstacles = obstacles.await.ok()?.ok()?;
        let (_, reason) = obstacles
            .into_iter()
            .find(|it| it.0 == ObstacleCode::DeadLettersWait)?;
        Some((queue.resource.clone(), reason))
    }

    /// The queue's consumers of protocols other than Kafka's, as far as they are known.
    pub async fn consumers(&self, group: &str, deadline: Instant) -> usize {
        let counts = self.counts(group, deadline).await;
        counts.map_or(0, |counts| counts.consumers as usize)
    }
}
