//! Creates topics.

use super::{Admin, missing_from_response, text, topic_name};
use crate::attempt::CREATE_TOPIC;
use crate::boxed;
use crate::error::{Error, Result};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest};
use tokio::time::Instant;

/// A topic to create.
#[derive(Debug, Clone, Default)]
pub struct NewTopic {
    /// 1 to 249 characters of `a-z A-Z 0-9 . _ -`, neither `.` nor `..`.
    pub name: String,
    /// The partition count. `None` uses the cluster's `num.partitions`.
    pub partitions: Option<i32>,
    /// The replication factor. `None` uses the cluster's `default.replication.factor`.
    pub replication_factor: Option<i16>,
    /// The topic's config overrides, as names and values.
    pub configs: Vec<(String, String)>,
    /// The replicas of each partition, preferred leader first. Mutually exclusive with `partitions`
    /// and `replication_factor`.
    pub assignments: Vec<Vec<i32>>,
}

impl NewTopic {
    pub(super) fn creatable(&self) -> CreatableTopic {
        let assignments = self.assignments.iter().enumerate();
        let assignments = assignments.map(|(index, brokers)| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index as i32)
                .with_broker_ids(brokers.iter().copied().map(BrokerId).collect())
        });
        let configs = self.configs.iter().map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        CreatableTopic::default()
            .with_name(topic_name(&self.name))
            .with_num_partitions(self.partitions.unwrap_or(-1))
            .with_replication_factor(self.replication_factor.unwrap_or(-1))
            .with_assignments(assignments.collect())
            .with_configs(configs.collect())
    }
}

impl Admin {
    /// Creates a topic, or with `validate_only` only validates the request.
    ///
    /// # Errors
    /// Fails if the broker rejects the request, for example with `TopicAlreadyExists`. After a lost
    /// connection, that error may mean that an earlier attempt succeeded.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn create_topic(&self, topic: &NewTopic, validate_only: bool) -> Result<()> {
        let topics = std::slice::from_ref(topic);
        let created = self.create_topics(topics, validate_only).await?;
        created
            .into_iter()
            .next()
            .map_or(Ok(()), |(_, result)| result)
    }

    /// Creates or validates topics in one request and returns a result for each. Hundreds of topics
    /// fit within the call timeout; thousands do not.
    ///
    /// # Errors
    /// The outer result fails if no broker could be reached. Otherwise each topic fails as in
    /// [`Admin::create_topic`].
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<Vec<(String, Result<()>)>> {
        let operation = match topics {
            [_] => "create the topic",
            _ => "create the topics",
        };
        let all = topics.iter().map(|topic| topic.name.clone()).collect();
        self.retry_per_topic(operation, all, |remaining, deadline| async move {
            let remaining = topics
                .iter()
                .filter(|topic| remaining.contains(&topic.name));
            let remaining: Vec<_> = remaining.collect();
            self.try_create(&remaining, validate_only, deadline).await
        })
        .await
    }

    /// Sends one CreateTopics request, without retries.
    async fn try_create(
        &self,
        topics: &[&NewTopic],
        validate_only: bool,
        deadline: Instant,
    ) -> Result<Vec<(String, Result<()>)>> {
        let request = CreateTopicsRequest::default()
            .with_topics(topics.iter().map(|topic| topic.creatable()).collect())
            .with_timeout_ms(self.broker_timeout_ms())
            .with_validate_only(validate_only);
        let connection = self.cluster.controller().await?;
        let response = self.cluster.send(&connection, &request, deadline).await?;
        if let Some(topic) = topics.get(response.topics.len()) {
            return Err(missing_from_response(&connection, &topic.name));
        }
        let results = response.topics.into_iter().map(|result| {
            let name = result.name.0.to_string();
            let operation = format!("{CREATE_TOPIC} {name:?}");
            let message = result.error_message.as_deref();
            let checked = Error::check(operation, result.error_code, message);
            (name, checked)
        });
        Ok(results.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;
    use crate::mock;
    use kafka_protocol::messages::MetadataRequest;
    use kafka_protocol::messages::create_topics_response::{
        CreatableTopicResult, CreateTopicsResponse,
    };
    use parking_lot::Mutex;
    use std::sync::Arc;

    /// Simulates a controller that fails partway through a request.
    #[tokio::test(start_paused = true)]
    async fn only_topics_with_retriable_errors_are_retried() {
        let requested = Arc::new(Mutex::new(Vec::<Vec<String>>::new()));
        let seen = requested.clone();
        let client = mock::client(move |incoming| {
            let created = incoming.with(|request: CreateTopicsRequest| {
                let mut seen = seen.lock();
                let is_first = seen.is_empty();
                seen.push(request.topics.iter().map(|t| t.name.to_string()).collect());
                let results = request.topics.into_iter().map(|topic| {
                    let code = match topic.name.as_str() {
                        "there" => ErrorCode::TOPIC_ALREADY_EXISTS.0,
                        "late" if is_first => ErrorCode::NOT_CONTROLLER.0,
                        _ => 0,
                    };
                    CreatableTopicResult::default()
                        .with_name(topic.name)
                        .with_error_code(code)
                });
                CreateTopicsResponse::default().with_topics(results.collect())
            });
            created.or(incoming.with(|_: MetadataRequest| mock::cluster("t", &[])))
        });
        let admin = Admin::new(client).await.unwrap();
        let topics = ["new", "late", "there"].map(|name| NewTopic {
            name: name.to_owned(),
            ..NewTopic::default()
        });
        let created = admin.create_topics(&topics, false).await.unwrap();
        let outcomes = created.iter().map(|(name, created)| {
            let code = created.as_ref().err().and_then(Error::code);
            (name.as_str(), code)
        });
        let exists = Some(ErrorCode::TOPIC_ALREADY_EXISTS);
        let expected = [("new", None), ("there", exists), ("late", None)];
        assert_eq!(outcomes.collect::<Vec<_>>(), expected);
        let expected: [Vec<&str>; 2] = [vec!["new", "late", "there"], vec!["late"]];
        assert_eq!(*requested.lock(), expected);
    }
}
