//! Selects partitions on the command line as `TOPIC` or `TOPIC:PARTITION,...`, where the topic may
//! be a [`pattern`], and positions within them ([`position`]).

pub mod pattern;

use anyhow::{Result, bail};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_client::{Admin, Error, TopicInfo, TopicPartition};
pub use tidelog_ops::position;

/// A topic or topic pattern, optionally restricted to some partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Places {
    pub topic: String,
    pub partitions: Option<Vec<i32>>,
}

/// Parses one argument.
pub fn places(text: &str) -> Result<Places, String> {
    let Some((topic, partitions)) = text.rsplit_once(':') else {
        return Ok(Places {
            topic: text.to_owned(),
            partitions: None,
        });
    };
    let numbers = partitions
        .split(',')
        .map(|n| n.parse().ok().filter(|&n| n >= 0));
    let numbers: Option<Vec<i32>> = numbers.collect();
    Ok(Places {
        topic: topic.to_owned(),
        partitions: Some(numbers.ok_or("expected TOPIC:PARTITION,...")?),
    })
}

impl Places {
    pub fn contains(&self, place: &TopicPartition) -> bool {
        let partitions = self.partitions.as_ref();
        pattern::matches(&self.topic, &place.topic)
            && partitions.is_none_or(|all| all.contains(&place.partition))
    }
}

/// The selected partitions, in order. Patterns do not match internal topics.
///
/// # Errors
/// Fails if a topic or partition does not exist, or if no topic matches a pattern.
pub async fn find(admin: &Admin, of: &[Places]) -> Result<BTreeSet<TopicPartition>> {
    let mut all = BTreeSet::new();
    for places in of {
        let topics = places.topics(admin).await?;
        if topics.is_empty() {
            let pattern = &places.topic;
            bail!("no topic matches {pattern:?}; `tidelog topic list` shows the existing topics");
        }
        for info in topics {
            let there = places.partitions_of(&info);
            let mut wanted = places.partitions.iter().flatten();
            if let Some(beyond) = wanted.find(|p| !there.contains(p)) {
                let (topic, count) = (&info.name, info.partitions.len());
                bail!("topic {topic:?} has no partition {beyond}; it has {count}, numbered from 0");
            }
            all.extend(there.iter().map(|&p| TopicPartition::new(&*info.name, p)));
        }
    }
    Ok(all)
}

/// The selected partitions that currently exist, with their topic ids.
///
/// # Errors
/// Fails if the metadata cannot be fetched.
pub async fn find_existing(admin: &Admin, of: &[Places]) -> Result<Existing> {
    let mut all = Existing::new();
    for places in of {
        let topics = match places.topics(admin).await {
            Err(Error::UnknownTopic { .. }) => continue,
            topics => topics?,
        };
        for info in topics {
            let there = places.partitions_of(&info).into_iter();
            all.extend(there.map(|p| (TopicPartition::new(&*info.name, p), info.id)));
        }
    }
    Ok(all)
}

/// Partitions with their topic ids, which are all zero if the brokers predate topic ids.
pub type Existing = BTreeMap<TopicPartition, [u8; 16]>;

impl Places {
    /// The named topic, or the topics that match the pattern.
    async fn topics(&self, admin: &Admin) -> Result<Vec<Arc<TopicInfo>>, Error> {
        let Places { topic, .. } = self;
        if !pattern::is_pattern(topic) {
            return Ok(vec![admin.describe_topic(topic).await?]);
        }
        let topics = admin.list_topics().await?.into_iter();
        let fitting = topics.filter(|t| !t.internal && pattern::matches(topic, &t.name));
        Ok(fitting.collect())
    }

    /// The selected partitions of a topic.
    fn partitions_of(&self, info: &TopicInfo) -> Vec<i32> {
        let there = info.partitions.iter().map(|partition| partition.index);
        let wanted = |p: &i32| self.partitions.as_ref().is_none_or(|some| some.contains(p));
        there.filter(wanted).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_a_topic_with_or_without_partitions() {
        let all = places("orders").unwrap();
        assert_eq!((all.topic.as_str(), &all.partitions), ("orders", &None));
        let some = places("orders:0,2").unwrap();
        assert_eq!(some.partitions, Some(vec![0, 2]));
        for wrong in ["orders:", "orders:x", "orders:1,-2"] {
            places(wrong).unwrap_err();
        }
        let second = TopicPartition::new("orders", 1);
        assert!(all.contains(&second) && !some.contains(&second));
        assert!(!all.contains(&TopicPartition::new("other", 1)));
    }
}
