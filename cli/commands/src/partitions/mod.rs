//! Selects partitions on the command line as `TOPIC` or `TOPIC:PARTITION,...`, where the topic may
//! be a [`pattern`], and positions within them ([`position`]).

pub mod hidden;

pub use tidelog_ops::pattern;

use anyhow::{Result, bail};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_client::{Admin, Error, TopicInfo, TopicPartition};
pub use tidelog_ops::position;

/// A topic or topic pattern, optionally restricted to some partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionSelector {
    pub topic: String,
    pub partitions: Option<Vec<i32>>,
}

/// Parses one argument.
pub fn parse_selector(text: &str) -> Result<PartitionSelector, String> {
    let Some((topic, partitions)) = text.rsplit_once(':') else {
        return Ok(PartitionSelector {
            topic: text.to_owned(),
            partitions: None,
        });
    };
    let numbers = partitions
        .split(',')
        .map(|n| n.parse().ok().filter(|&n| n >= 0));
    let numbers: Option<Vec<i32>> = numbers.collect();
    Ok(PartitionSelector {
        topic: topic.to_owned(),
        partitions: Some(numbers.ok_or("expected TOPIC:PARTITION,...")?),
    })
}

impl PartitionSelector {
    pub fn contains(&self, topic_partition: &TopicPartition) -> bool {
        let partitions = self.partitions.as_ref();
        pattern::matches(&self.topic, &topic_partition.topic)
            && partitions.is_none_or(|all| all.contains(&topic_partition.partition))
    }
}

/// The selected partitions, in order. Patterns do not match internal topics.
///
/// # Errors
/// Fails if a topic or partition does not exist, or if no topic matches a pattern.
pub async fn find(
    admin: &Admin,
    selectors: &[PartitionSelector],
) -> Result<BTreeSet<TopicPartition>> {
    let mut all = BTreeSet::new();
    for selector in selectors {
        let topics = selector.topics(admin).await?;
        if topics.is_empty() {
            return Err(crate::topic::names::unmatched(admin, &selector.topic).await);
        }
        for info in topics {
            let existing = selector.partitions_of(&info);
            let mut requested = selector.partitions.iter().flatten();
            if let Some(missing) = requested.find(|p| !existing.contains(p)) {
                let (topic, count) = (&info.name, info.partitions.len());
                bail!(
                    "topic {topic:?} has no partition {missing}; it has {count}, numbered from 0"
                );
            }
            all.extend(
                existing
                    .iter()
                    .map(|&p| TopicPartition::new(&*info.name, p)),
            );
        }
    }
    Ok(all)
}

/// The selected partitions that currently exist, with their topic ids.
///
/// # Errors
/// Fails if the metadata cannot be fetched.
pub async fn find_existing(admin: &Admin, selectors: &[PartitionSelector]) -> Result<Existing> {
    let mut all = Existing::new();
    for selector in selectors {
        let topics = match selector.topics(admin).await {
            Err(Error::UnknownTopic { .. }) => continue,
            topics => topics?,
        };
        for info in topics {
            let existing = selector.partitions_of(&info).into_iter();
            all.extend(existing.map(|p| (TopicPartition::new(&*info.name, p), info.id)));
        }
    }
    Ok(all)
}

/// Partitions with their topic ids, which are all zero if the brokers predate topic ids.
pub type Existing = BTreeMap<TopicPartition, [u8; 16]>;

impl PartitionSelector {
    /// The named topic, or the topics that match the pattern.
    async fn topics(&self, admin: &Admin) -> Result<Vec<Arc<TopicInfo>>, Error> {
        let PartitionSelector { topic, .. } = self;
        if !pattern::is_pattern(topic) {
            return Ok(vec![admin.describe_topic(topic).await?]);
        }
        let topics = admin.list_topics().await?.into_iter();
        let matching = topics.filter(|t| !t.internal && pattern::matches(topic, &t.name));
        Ok(matching.collect())
    }

    /// The selected partitions of a topic.
    fn partitions_of(&self, info: &TopicInfo) -> Vec<i32> {
        let existing = info.partitions.iter().map(|partition| partition.index);
        let requested = |p: &i32| self.partitions.as_ref().is_none_or(|some| some.contains(p));
        existing.filter(requested).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_is_a_topic_with_optional_partitions() {
        let all = parse_selector("orders").unwrap();
        assert_eq!((all.topic.as_str(), &all.partitions), ("orders", &None));
        let some = parse_selector("orders:0,2").unwrap();
        assert_eq!(some.partitions, Some(vec![0, 2]));
        for wrong in ["orders:", "orders:x", "orders:1,-2"] {
            parse_selector(wrong).unwrap_err();
        }
        let second = TopicPartition::new("orders", 1);
        assert!(all.contains(&second) && !some.contains(&second));
        assert!(!all.contains(&TopicPartition::new("other", 1)));
    }
}
