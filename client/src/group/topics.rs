//! The topics of a subscription: fixed names, or those that match a pattern.
//!
//! The member itself matches the pattern in both group protocols, so that it has one meaning with any
//! broker, and never includes internal topics.

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use regex::Regex;
use std::time::Duration;
use tokio::time::Instant;

/// The longest time after which a member looks for topics again. Each search lists all of them.
const SEARCH_INTERVAL_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Topics {
    /// In sorted order.
    pub names: Vec<String>,
    /// The pattern, and when the next search is due.
    pattern: Option<(Regex, Instant)>,
}

impl Topics {
    pub(crate) fn named(names: Vec<String>) -> Topics {
        Topics {
            names,
            pattern: None,
        }
    }

    /// # Errors
    /// [`Error::Config`] if the pattern is invalid.
    pub(crate) fn matching(pattern: &str) -> Result<Topics> {
        // The pattern must be valid alone, or a parenthesis in it could end the group.
        let whole = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
        let whole = whole.map_err(|error| Error::Config {
            setting: "subscribe_pattern",
            reason: error.to_string(),
        })?;
        Ok(Topics {
            names: Vec::new(),
            pattern: Some((whole, Instant::now())),
        })
    }

    /// Searches the cluster if that is due, and returns whether the names have changed.
    ///
    /// # Errors
    /// Fails if the topics cannot be listed. The names stay, and the search is still due.
    pub(super) async fn refresh(&mut self, cluster: &Cluster) -> Result<bool> {
        let Some((pattern, due)) = self.pattern.as_mut().filter(|it| it.1 <= Instant::now()) else {
            return Ok(false);
        };
        let all = cluster.all_topics().await?;
        *due = Instant::now() + cluster.config().metadata_age_max.min(SEARCH_INTERVAL_MAX);
        let matching = all
            .iter()
            .filter(|it| !it.internal && pattern.is_match(&it.name));
        let former = std::mem::replace(
            &mut self.names,
            matching.map(|it| it.name.clone()).collect(),
        );
        Ok(former != self.names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;
    use kafka_protocol::messages::MetadataRequest;

    #[tokio::test(start_paused = true)]
    async fn a_pattern_matches_whole_names_and_no_internal_topic() {
        let metadata = |_: MetadataRequest| {
            let mut response = mock::cluster("orders", &[Some(1)]);
            for name in ["orders.dlq", "old-orders", "__consumer_offsets"] {
                let topic = mock::cluster(name, &[Some(1)]).topics.remove(0);
                response
                    .topics
                    .push(topic.with_is_internal(name.starts_with("__")));
            }
            response
        };
        let config = mock::client(move |incoming| incoming.with(metadata));
        let cluster = Cluster::connect(config).await.unwrap();
        for (pattern, expected) in [
            ("orders", &["orders"][..]),
            ("old|^orders.*", &["orders", "orders.dlq"]),
            (".*", &["old-orders", "orders", "orders.dlq"]),
        ] {
            let mut topics = Topics::matching(pattern).unwrap();
            assert!(topics.refresh(&cluster).await.unwrap());
            assert_eq!(topics.names, expected);
            tokio::time::advance(SEARCH_INTERVAL_MAX).await;
            assert!(!topics.refresh(&cluster).await.unwrap());
        }
        for invalid in ["*", "a)|(b"] {
            assert!(matches!(
                Topics::matching(invalid),
                Err(Error::Config { .. })
            ));
        }
    }
}
