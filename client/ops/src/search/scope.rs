//! Resolves the names of topics and queues to the topics to search. Only names that the brokers list
//! for the user, or that the user has typed, appear in the result.

use super::{Search, concurrently, with_timeout};
use crate::queue::is_unsupported;
use crate::{SHARE, listing, pattern};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_client::{Admin, DeclaredQueue, ErrorCode, Result, TopicInfo};

#[derive(Default)]
pub(super) struct Scope {
    /// The topics that the user may describe.
    pub visible: BTreeMap<String, Arc<TopicInfo>>,
    pub queues: Vec<DeclaredQueue>,
    pub selected: BTreeSet<String>,
    /// The share groups that are not declared queues.
    share_groups: Vec<String>,
    /// The other groups that may have members.
    active_groups: Vec<String>,
    /// The consumer groups whose members read each topic, even if they have never committed.
    pub assigned: BTreeMap<String, BTreeSet<String>>,
}

impl Scope {
    pub async fn resolve(search: &Search, admin: &Admin, names: &[String]) -> Result<Scope> {
        let mut scope = Scope::default();
        for topic in admin.list_topics().await? {
            scope.visible.insert(topic.name.clone(), topic);
        }
        let (queues, groups) = tokio::join!(
            with_timeout(admin.list_queues()),
            with_timeout(listing::groups(admin))
        );
        match queues {
            Ok(queues) => scope.queues = queues,
            Err(error) if is_unsupported(&error) => {}
            Err(error) => search.add_gap(format!("the queues cannot be listed: {error}")),
        }
        match groups {
            Ok((mut groups, gap)) => {
                for group in &groups {
                    if group.kind != SHARE && group.state != "Empty" {
                        scope.active_groups.push(group.group_id.clone());
                    }
                }
                let declared = BTreeSet::from_iter(scope.queues.iter().map(|queue| &queue.name));
                groups.retain(|group| group.kind == SHARE && !declared.contains(&group.group_id));
                scope.share_groups = groups.into_iter().map(|group| group.group_id).collect();
                if let Some(gap) = gap {
                    search.add_gap(gap.to_string());
                }
            }
            Err(error) => search.add_gap(format!("the groups cannot be listed: {error}")),
        }
        let mut added = BTreeSet::new();
        for name in names {
            added.extend(scope.topics_of(search, admin, name).await);
        }
        // The target of dead letters may be a queue with a target of its own.
        while !added.is_empty() {
            let targets = scope.dead_letter_topics(search, admin, &added).await;
            scope.selected.extend(added);
            added = &scope.visible_targets(search, admin, targets).await - &scope.selected;
        }
        Ok(scope)
    }

    async fn topics_of(&self, search: &Search, admin: &Admin, name: &str) -> BTreeSet<String> {
        let mut topics = BTreeSet::new();
        for topic in self.visible.values() {
            if topic.name == name || (!topic.internal && pattern::matches(name, &topic.name)) {
                topics.insert(topic.name.clone());
            }
        }
        let mut has_queue = false;
        for queue in &self.queues {
            if !pattern::matches(name, &queue.name) && !pattern::matches(name, &queue.declared_name)
            {
                continue;
            }
            has_queue = true;
            if !queue.is_temporary && self.visible.contains_key(&queue.topic) {
                topics.insert(queue.topic.clone());
            } else {
                let queue = &queue.declared_name;
                search.add_gap(format!(
                    "queue {queue:?} is temporary, or you may not describe its topic"
                ));
            }
        }
        for group in &self.share_groups {
            if !pattern::matches(name, group) {
                continue;
            }
            has_queue = true;
            match with_timeout(admin.share_group_progress(group)).await {
                Ok(partitions) => topics.extend(partitions.keys().map(|p| p.topic.to_string())),
                Err(error) => search.add_gap(format!("queue {group:?} was not searched: {error}")),
            }
        }
        topics.retain(|topic| self.visible.contains_key(topic));
        if topics.is_empty() && !has_queue {
            search.add_gap(format!(
                "{name:?} matches no topic or queue that you may describe"
            ));
        }
        topics
    }

    /// The dead-letter topics of the declared queues that read these topics.
    async fn dead_letter_topics(
        &self,
        search: &Search,
        admin: &Admin,
        topics: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        let (mut targets, mut requests) = (BTreeSet::new(), Vec::new());
        for queue in &self.queues {
            if !queue.is_temporary && topics.contains(&queue.topic) {
                requests.push(with_timeout(admin.describe_queue(&queue.name)));
            }
        }
        for described in concurrently(requests).await {
            match described {
                Ok(Some(queue)) => targets.extend(queue.dead_letter_topics),
                Ok(None) => {}
                Err(error) => search.add_gap(format!("dead letters may be missing: {error}")),
            }
        }
        targets
    }

    /// Keeps the dead-letter topics that exist and that the user may describe.
    pub async fn visible_targets(
        &self,
        search: &Search,
        admin: &Admin,
        targets: BTreeSet<String>,
    ) -> BTreeSet<String> {
        let mut visible = BTreeSet::new();
        for target in targets {
            if self.visible.contains_key(&target) {
                visible.insert(target);
            } else if let Err(error) = with_timeout(admin.describe_topic(&target)).await
                && error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
            {
                search.add_gap("a queue has a dead-letter topic that you may not read".to_owned());
            }
        }
        visible
    }

    pub async fn load_assignments(&mut self, search: &Search, admin: &Admin) {
        let mut requests = Vec::new();
        for group in &self.active_groups {
            requests.push(with_timeout(admin.describe_group(group)));
        }
        for described in concurrently(requests).await {
            match described {
                Ok(group) => {
                    for partition in group.members.iter().flat_map(|member| &member.partitions) {
                        let groups = self
                            .assigned
                            .entry(partition.topic.to_string())
                            .or_default();
                        groups.insert(group.group_id.clone());
                    }
                }
                Err(error)
                    if matches!(
                        error.code(),
                        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED | ErrorCode::GROUP_ID_NOT_FOUND)
                    ) => {}
                Err(error) => search.add_gap(format!("groups may be missing: {error}")),
            }
        }
    }

    pub fn infos(&self, names: &BTreeSet<String>) -> Vec<Arc<TopicInfo>> {
        names
            .iter()
            .filter_map(|name| self.visible.get(name).cloned())
            .collect()
    }
}
