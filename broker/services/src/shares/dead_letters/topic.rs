//! Resolves a group's dead-letter topic. A user with only read access must not be able to make the
//! broker write to an arbitrary topic, so the topic's name must start with a prefix and the topic
//! must opt in (KIP-1191).

use kafka_protocol::error::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::{NewTopic, create_topic};
use tidelog_broker_metadata::metadata::{MetadataImage, Topic};
use tidelog_broker_metadata::own_topics::OwnTopic;

/// How long topic creation waits for leaders. The dead letters wait for them in any case.
const CREATE_TIMEOUT: Duration = Duration::from_secs(3);

/// Why dead letters cannot be written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeadLetterError {
    #[error(
        "topic {0} cannot receive dead letters: names that start with __ are reserved for \
         internal topics"
    )]
    Internal(String),
    #[error(
        "topic {name} cannot receive dead letters: its name does not start with {prefix} \
         (errors.deadletterqueue.topic.name.prefix)"
    )]
    Prefix { name: String, prefix: String },
    #[error(
        "dead-letter topic {0} does not exist; create it with \
         errors.deadletterqueue.group.enable=true"
    )]
    Missing(String),
    #[error(
        "topic {0} does not accept dead letters: set errors.deadletterqueue.group.enable=true \
         on it"
    )]
    NotEnabled(String),
    #[error(
        "topic {0} cannot receive dead letters: it belongs to a delayed exchange that leads to the \
         default exchange; choose another topic"
    )]
    ExchangeLog(String),
    #[error("cannot create dead-letter topic {name}: {reason}")]
    NotCreated { name: String, reason: String },
    #[error(
        "dead letters are too large for topic {0}: raise its max.message.bytes, or disable \
         errors.deadletterqueue.copy.record.enable for the group"
    )]
    TooLarge(String),
    #[error("cannot append dead letters to topic {name}: {reason}")]
    AppendFailed { name: String, reason: String },
    #[error("cannot read the records to copy into dead letters")]
    Unreadable,
    #[error("cannot create the key that signs dead letters: {0}")]
    NoKey(String),
}

/// Checks that `name` is allowed for a dead-letter topic.
pub fn check_name(name: &str, prefix: &str) -> Result<(), DeadLetterError> {
    if name.starts_with("__") {
        return Err(DeadLetterError::Internal(name.to_owned()));
    }
    if !name.starts_with(prefix) {
        return Err(DeadLetterError::Prefix {
            name: name.to_owned(),
            prefix: prefix.to_owned(),
        });
    }
    Ok(())
}

/// Checks that a dead letter cannot name a queue through the topic. The letter has the headers of its
/// producer, so it could claim any publisher, and be routed with the permissions of another user.
pub fn check_not_routed(image: &MetadataImage, name: &str) -> Result<(), DeadLetterError> {
    match image.catalog.is_log_with_way_to_default(name) {
        true => Err(DeadLetterError::ExchangeLog(name.to_owned())),
        false => Ok(()),
    }
}

/// Returns the topic if it accepts dead letters.
pub fn check(cluster: &Cluster, name: &str) -> Result<Arc<Topic>, DeadLetterError> {
    let topic = cluster.metadata.load().topic(name).cloned();
    // Load the settings after the metadata, so that they cover any topic that was found.
    let settings = cluster.settings();
    check_name(
        name,
        &settings.broker.errors_deadletterqueue_topic_name_prefix,
    )?;
    let topic = topic.ok_or_else(|| DeadLetterError::Missing(name.to_owned()))?;
    check_not_routed(&cluster.metadata.load(), name)?;
    if settings.topic(&topic).accepts_dead_letters {
        Ok(topic)
    } else {
        Err(DeadLetterError::NotEnabled(name.to_owned()))
    }
}

/// Like [`check`], but first creates a missing topic if auto-creation is enabled.
pub async fn find(cluster: &Cluster, name: &str) -> Result<Arc<Topic>, DeadLetterError> {
    let checked = check(cluster, name);
    let auto_creates = |cluster: &Cluster| {
        let settings = cluster.settings();
        settings
            .broker
            .errors_deadletterqueue_auto_create_topics_enable
    };
    if !matches!(checked, Err(DeadLetterError::Missing(_))) || !auto_creates(cluster) {
        return checked;
    }
    let new = NewTopic {
        name: name.to_owned(),
        configs: OwnTopic::DEAD_LETTERS.settings(),
        ..NewTopic::default()
    };
    match create_topic(cluster, &new, CREATE_TIMEOUT).await {
        Ok(_) => tracing::info!(topic = name, "created dead-letter topic"),
        // Another broker created it for another partition.
        Err(rejection) if rejection.error == ResponseError::TopicAlreadyExists => {}
        Err(rejection) => {
            return Err(DeadLetterError::NotCreated {
                name: name.to_owned(),
                reason: rejection.message,
            });
        }
    }
    check(cluster, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_need_the_prefix_and_must_not_be_internal() {
        let is_ok = |name: &str, prefix: &str| check_name(name, prefix).is_ok();
        assert!(is_ok("dlq.jobs", "dlq."));
        assert!(!is_ok("jobs", "dlq."));
        assert!(is_ok("jobs", ""));
        assert!(!is_ok("__consumer_offsets", ""));
        assert!(!is_ok("__dlq", "__"));
    }
}
