//! Diagnoses why a cluster is unavailable, as far as the Kafka protocol reveals it.

use futures_util::{StreamExt as _, stream};
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{
    Admin, ClusterInfo, ConfigEntry, ConfigResource, Error, PartitionInfo, Reassignment, TopicInfo,
    TopicPartition,
};
use tokio::time::timeout;

/// Timeout for one request.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent requests for topic settings.
const ASKED_AT_ONCE: usize = 16;
/// A setting that every Tidelog broker has and no Apache Kafka broker has.
const ONLY_IN_TIDELOG: &str = "peer.listener";

/// Problems other than partitions without a leader.
#[derive(Debug, Default)]
pub struct Trouble {
    /// Why the metadata quorum has no leader, if it has none.
    pub undecided: Option<String>,
    /// Partitions that have a leader but too few in-sync replicas to accept writes.
    pub refusing: Vec<String>,
}

/// Why the metadata quorum has no leader. `None` if it has one, or if the cluster is too old for
/// DescribeQuorum or does not authorize it. `no_retry` must not retry, because only the error of a
/// single attempt carries the broker's own message.
pub async fn undecided(once: &Admin) -> Option<String> {
    match timeout(ANSWER_LIMIT, once.describe_quorum()).await {
        Ok(Err(error)) if error.is_transient() => Some(in_words(error)),
        Ok(_) => None,
        Err(_) => Some("the metadata leader does not respond".to_owned()),
    }
}

fn in_words(error: Error) -> String {
    match error {
        Error::Broker {
            message: Some(message),
            ..
        } if !message.is_empty() => message,
        error => format!("the metadata quorum has no leader ({error})"),
    }
}

/// Names of the partitions that have a leader but reject writes with `acks=all`. Settings are
/// fetched only for under-replicated topics.
pub async fn refusing(
    admin: &Admin,
    cluster: &ClusterInfo,
    topics: &[Arc<TopicInfo>],
    moving: &[Reassignment],
) -> Vec<String> {
    let lacking = |topic: &TopicInfo| -> Vec<Lacking> {
        let lacking = topic.partitions.iter().filter_map(|partition| {
            let place = TopicPartition::new(&*topic.name, partition.index);
            let moves = moving.iter().find(|m| m.partition == place);
            Lacking::of(place.to_string(), partition, moves)
        });
        lacking.collect()
    };
    let topics: Vec<_> = topics.iter().map(|t| (&t.name, lacking(t))).collect();
    let topics: Vec<_> = topics.into_iter().filter(|(_, l)| !l.is_empty()).collect();
    if topics.is_empty() {
        return Vec::new();
    }
    let needs_majority = match cluster.brokers.first() {
        Some(broker) => {
            let settings = settings(admin, ConfigResource::Broker(broker.id)).await;
            settings.iter().any(|entry| entry.name == ONLY_IN_TIDELOG)
        }
        None => false,
    };
    let asked = stream::iter(topics).map(|(topic, lacking)| async move {
        let settings = settings(admin, ConfigResource::Topic(topic.clone())).await;
        let minimum = settings.iter().find(|e| e.name == "min.insync.replicas");
        let minimum = minimum.and_then(|entry| entry.value.as_ref()?.parse().ok());
        let refuses = |l: &Lacking| l.refuses(minimum.unwrap_or(1), needs_majority);
        let refusing = lacking.into_iter().filter(refuses).map(|l| l.name);
        refusing.collect::<Vec<String>>()
    });
    let refusing: Vec<_> = asked.buffered(ASKED_AT_ONCE).collect().await;
    refusing.concat()
}

/// Empty if the settings cannot be read, so that the rest of the status is still reported.
async fn settings(admin: &Admin, of: ConfigResource) -> Vec<ConfigEntry> {
    let asked = timeout(ANSWER_LIMIT, admin.describe_configs(&of)).await;
    asked.ok().and_then(Result::ok).unwrap_or_default()
}

/// A partition that has a leader and is under-replicated.
#[derive(Debug, PartialEq, Eq)]
struct Lacking {
    name: String,
    in_sync: usize,
    replicas: usize,
}

impl Lacking {
    fn of(name: String, partition: &PartitionInfo, moves: Option<&Reassignment>) -> Option<Self> {
        partition.leader?;
        // Replicas that a reassignment is adding or removing do not count.
        let replicas = match moves {
            Some(moves) => moves.from().len().min(moves.to().len()),
            None => partition.replicas.len(),
        };
        let in_sync = partition.in_sync.len();
        (in_sync < replicas).then_some(Lacking {
            name,
            in_sync,
            replicas,
        })
    }

    /// Tidelog needs a majority regardless of `min.insync.replicas`, and caps that setting at the
    /// replica count.
    fn refuses(&self, minimum: usize, needs_majority: bool) -> bool {
        let majority = if needs_majority {
            self.replicas / 2 + 1
        } else {
            1
        };
        self.in_sync < minimum.min(self.replicas).max(majority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lacking(in_sync: usize, replicas: usize) -> Lacking {
        Lacking {
            name: "orders-0".to_owned(),
            in_sync,
            replicas,
        }
    }

    #[test]
    fn a_partition_refuses_writes_below_its_minimum_or_a_majority() {
        assert!(!lacking(2, 3).refuses(1, true));
        assert!(!lacking(2, 3).refuses(2, true));
        assert!(lacking(2, 3).refuses(3, true));
        assert!(lacking(2, 3).refuses(5, true));
        assert!(lacking(1, 3).refuses(1, true));
        assert!(lacking(1, 2).refuses(1, true));
        // Apache Kafka accepts writes on the last replica if `min.insync.replicas` allows it.
        assert!(!lacking(1, 3).refuses(1, false));
        assert!(lacking(1, 3).refuses(2, false));
    }

    #[test]
    fn the_brokers_say_themselves_what_they_wait_for() {
        let told = |message: &str| {
            in_words(Error::Broker {
                what: "ask".to_owned(),
                code: tidelog_client::ErrorCode::NOT_LEADER_OR_FOLLOWER,
                message: Some(message.to_owned()),
            })
        };
        assert_eq!(told("waits for broker 2"), "waits for broker 2");
        assert!(told("").starts_with("the metadata quorum has no leader"));
    }
}
