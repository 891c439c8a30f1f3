//! Which topic the dead letters of a group go to. Who may only read must not get a broker to write
//! anywhere else, by naming a topic that is closed to them: so its name has to begin with a prefix,
//! and the topic itself has to allow it (KIP-1191).

use crate::cluster::Cluster;
use crate::controller::changes::{NewTopic, create_topic};
use crate::metadata::Topic;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a creation waits for leaders; the letters wait for them anyway.
const CREATE_WAIT: Duration = Duration::from_secs(3);

/// Why dead letters cannot be written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    #[error("topic {0} cannot take dead letters: names that begin with __ are the cluster's own")]
    Internal(String),
    #[error(
        "topic {name} cannot take dead letters: its name does not begin with {prefix} \
         (errors.deadletterqueue.topic.name.prefix)"
    )]
    Prefix { name: String, prefix: String },
    #[error(
        "there is no topic {0} for dead letters; create it with \
         errors.deadletterqueue.group.enable=true"
    )]
    Missing(String),
    #[error(
        "topic {0} does not take dead letters: set its errors.deadletterqueue.group.enable=true"
    )]
    Closed(String),
    #[error("topic {name} cannot be created for dead letters: {reason}")]
    NotCreated { name: String, reason: String },
    #[error(
        "dead letters are too large for topic {0}: raise its max.message.bytes, or let the group \
         do without copies (errors.deadletterqueue.copy.record.enable)"
    )]
    TooLarge(String),
    #[error("topic {name} takes no dead letters at the moment: {reason}")]
    Refused { name: String, reason: String },
    #[error("the records that were given up cannot be read")]
    Unreadable,
}

/// Whether groups may have their dead letters in a topic of this name.
pub fn check_name(name: &str, prefix: &str) -> Result<(), Trouble> {
    if name.starts_with("__") {
        return Err(Trouble::Internal(name.to_owned()));
    }
    if !name.starts_with(prefix) {
        return Err(Trouble::Prefix {
            name: name.to_owned(),
            prefix: prefix.to_owned(),
        });
    }
    Ok(())
}

/// The topic of this name, if it may take dead letters.
pub fn check(cluster: &Cluster, name: &str) -> Result<Arc<Topic>, Trouble> {
    let topic = cluster.metadata.load().topic(name).cloned();
    // After the metadata: who finds a topic finds its settings.
    let settings = cluster.settings();
    check_name(
        name,
        &settings.broker.errors_deadletterqueue_topic_name_prefix,
    )?;
    let topic = topic.ok_or_else(|| Trouble::Missing(name.to_owned()))?;
    if settings.topic(&topic).takes_dead_letters {
        Ok(topic)
    } else {
        Err(Trouble::Closed(name.to_owned()))
    }
}

/// The same, after it was created where it is missing and brokers may do that.
pub async fn find(cluster: &Cluster, name: &str) -> Result<Arc<Topic>, Trouble> {
    let checked = check(cluster, name);
    let creates = |cluster: &Cluster| {
        let settings = cluster.settings();
        settings
            .broker
            .errors_deadletterqueue_auto_create_topics_enable
    };
    if !matches!(checked, Err(Trouble::Missing(_))) || !creates(cluster) {
        return checked;
    }
    let configs = [
        ("errors.deadletterqueue.group.enable", "true"),
        // The time of the write, whatever brokers say of other topics.
        ("message.timestamp.type", "CreateTime"),
    ];
    let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let new = NewTopic {
        name: name.to_owned(),
        configs: BTreeMap::from(configs),
        ..NewTopic::default()
    };
    match create_topic(cluster, &new, CREATE_WAIT).await {
        Ok(_) => tracing::info!(topic = name, "created for dead letters"),
        // By another broker, for another partition.
        Err(refused) if refused.error == ResponseError::TopicAlreadyExists => {}
        Err(refused) => {
            return Err(Trouble::NotCreated {
                name: name.to_owned(),
                reason: refused.message,
            });
        }
    }
    check(cluster, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_bound_to_the_prefix_and_never_internal() {
        let is_ok = |name: &str, prefix: &str| check_name(name, prefix).is_ok();
        assert!(is_ok("dlq.jobs", "dlq."));
        assert!(!is_ok("jobs", "dlq."));
        assert!(is_ok("jobs", ""));
        assert!(!is_ok("__consumer_offsets", ""));
        assert!(!is_ok("__dlq", "__"));
    }
}
