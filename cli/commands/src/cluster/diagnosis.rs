//! Diagnoses why a cluster is unavailable, as far as the Kafka protocol reveals it.

use futures_util::{StreamExt as _, stream};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{
    Admin, ClusterFinding, ClusterInfo, ConfigEntry, ConfigResource, Error, MetadataQuorum,
    PartitionInfo, Reassignment, TopicInfo, TopicPartition,
};
use tidelog_ops::inspection::CopyReport;
use tokio::time::timeout;

/// Timeout for one request.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent requests for topic settings.
const MAX_CONCURRENT_REQUESTS: usize = 16;
/// The first broker may have just failed.
const BROKERS_ASKED_MAX: usize = 2;
/// A setting that every Tidelog broker has and no Apache Kafka broker has.
const ONLY_IN_TIDELOG: &str = "peer.listener";
/// The checks that report the brokers which cannot write.
pub const DISK_FAULTS: [&str; 3] = [DISK_FULL, DISK_HANGS, "disk-failing"];
const DISK_FULL: &str = "disk-full";
const DISK_HANGS: &str = "disk-hangs";
const LEADER_DOES_NOT_RESPOND: &str = "the metadata leader does not respond";

/// Problems other than partitions without a leader.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// Why the metadata quorum has no leader, if it has none.
    pub quorum_error: Option<String>,
    /// The voters of the metadata quorum and its observers. Empty if they are unknown.
    pub voters: Vec<i32>,
    pub observers: Vec<i32>,
    /// The registered brokers that are down. A voter that has lost its seat is briefly neither a voter
    /// nor an observer.
    pub down: Vec<i32>,
    pub unwritable: Unwritable,
    /// Rebuilds in progress, replicas that were lost for good, and brokers that cannot write.
    pub recovery: Vec<ClusterFinding>,
    /// The copies to each broker that has reported them.
    pub copies: BTreeMap<i32, CopyReport>,
}

/// The partitions that have a leader but do not accept writes, each as `TOPIC-PARTITION`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Unwritable {
    /// Too few replicas are in sync.
    pub lack_replicas: Vec<String>,
    /// The leader's disk is full, or a majority needs a disk that is full or hangs.
    pub lack_disks: Vec<String>,
    /// Replicas are out of sync, and the number that writes need could not be read.
    pub unknown: Vec<String>,
}

impl Diagnosis {
    /// Whether a request to the metadata leader got no response at all.
    pub fn is_leader_silent(&self) -> bool {
        self.quorum_error.as_deref() == Some(LEADER_DOES_NOT_RESPOND)
    }
}

/// Empty if the cluster is not Tidelog, is too old, or does not authorize the request. A missing
/// response is an error, because an empty list would say that no recovery is in progress.
pub async fn recovery(admin: &Admin) -> Result<Vec<ClusterFinding>, String> {
    let response = timeout(REQUEST_TIMEOUT, admin.check_recovery()).await;
    let findings = response.ok().and_then(reported_findings);
    findings.ok_or_else(|| LEADER_DOES_NOT_RESPOND.to_owned())
}

/// `None` if the cluster has neither answered nor refused the request.
fn reported_findings(response: Result<Vec<ClusterFinding>, Error>) -> Option<Vec<ClusterFinding>> {
    match response {
        Ok(findings) => Some(findings),
        Err(Error::Timeout { .. }) => None,
        Err(error) => (!error.is_transient()).then(Vec::new),
    }
}

/// The metadata quorum, or why it has no leader. `None` if the cluster is too old for DescribeQuorum or
/// does not authorize it. `no_retry` must not retry, because only the error of a single attempt carries
/// the broker's own message.
pub async fn quorum(no_retry: &Admin) -> Result<Option<MetadataQuorum>, String> {
    match timeout(REQUEST_TIMEOUT, no_retry.describe_quorum()).await {
        Ok(Err(error)) if error.is_transient() => Err(quorum_error_text(error)),
        Ok(quorum) => Ok(quorum.ok()),
        Err(_) => Err(LEADER_DOES_NOT_RESPOND.to_owned()),
    }
}

fn quorum_error_text(error: Error) -> String {
    match error {
        Error::Broker {
            message: Some(message),
            ..
        } if !message.is_empty() => message,
        error => format!("the metadata quorum has no leader ({error})"),
    }
}

/// Finds the partitions that have a leader but reject writes with `acks=all`. Settings are
/// fetched only for under-replicated topics.
pub async fn unwritable(
    admin: &Admin,
    cluster: &ClusterInfo,
    topics: &[Arc<TopicInfo>],
    reassignments: &[Reassignment],
    recovery: &[ClusterFinding],
) -> Unwritable {
    let brokers_of = |check: &str| {
        let finding = recovery.iter().find(|finding| finding.check == check);
        finding.map_or(&[][..], |finding| &finding.brokers)
    };
    let (absent, full, hanging) = (
        brokers_of("absent"),
        brokers_of(DISK_FULL),
        brokers_of(DISK_HANGS),
    );
    let mut found = Unwritable::default();
    for topic in topics {
        // Coordinators write into the reserve of a full disk.
        let full = if topic.internal { &[][..] } else { full };
        let stuck = topic.partitions.iter().filter(|p| {
            let voters = p.replicas.iter().filter(|b| !absent.contains(b)).count();
            lacks_disks((p.leader, &p.in_sync, voters), full, hanging)
        });
        let names = stuck.map(|p| format!("{}-{}", topic.name, p.index));
        found.lack_disks.extend(names);
    }
    let under_replicated = |topic: &TopicInfo| -> Vec<UnderReplicated> {
        let under_replicated = topic.partitions.iter().filter_map(|partition| {
            let topic_partition = TopicPartition::new(&*topic.name, partition.index);
            let reassignment = reassignments
                .iter()
                .find(|m| m.partition == topic_partition);
            UnderReplicated::of(topic_partition.to_string(), partition, reassignment, absent)
        });
        under_replicated.collect()
    };
    let topics: Vec<_> = topics
        .iter()
        .map(|t| (&t.name, under_replicated(t)))
        .collect();
    let topics: Vec<_> = topics.into_iter().filter(|(_, l)| !l.is_empty()).collect();
    if topics.is_empty() {
        return found;
    }
    let needs_majority = is_tidelog(admin, cluster).await;
    let requests = stream::iter(topics).map(|(topic, under_replicated)| async move {
        let settings = settings(admin, ConfigResource::Topic(topic.clone())).await;
        let minimum = settings.map(|settings| {
            let minimum = settings.iter().find(|e| e.name == "min.insync.replicas");
            let minimum = minimum.and_then(|entry| entry.value.as_ref()?.parse().ok());
            minimum.unwrap_or(1)
        });
        (under_replicated, minimum)
    });
    let results: Vec<_> = requests.buffered(MAX_CONCURRENT_REQUESTS).collect().await;
    for (partitions, minimum) in results {
        for partition in partitions {
            match partition.verdict(minimum, needs_majority) {
                Some(true) => found.lack_replicas.push(partition.name),
                Some(false) => {}
                None => found.unknown.push(partition.name),
            }
        }
    }
    found
}

/// Whether the leader is one of the `full` brokers, or too few in-sync replicas are left without those
/// and the `hanging` ones.
fn lacks_disks(
    (leader, in_sync, voters): (Option<i32>, &[i32], usize),
    full: &[i32],
    hanging: &[i32],
) -> bool {
    let working = in_sync
        .iter()
        .filter(|id| !hanging.contains(id) && !full.contains(id))
        .count();
    leader.is_some_and(|leader| {
        full.contains(&leader) || working < in_sync.len() && working * 2 <= voters
    })
}

/// `None` if no broker's settings can be read.
pub async fn is_tidelog(admin: &Admin, cluster: &ClusterInfo) -> Option<bool> {
    for broker in cluster.brokers.iter().take(BROKERS_ASKED_MAX) {
        if let Some(settings) = settings(admin, ConfigResource::Broker(broker.id)).await {
            return Some(settings.iter().any(|entry| entry.name == ONLY_IN_TIDELOG));
        }
    }
    None
}

async fn settings(admin: &Admin, of: ConfigResource) -> Option<Vec<ConfigEntry>> {
    let requests = timeout(REQUEST_TIMEOUT, admin.describe_configs(&of)).await;
    requests.ok()?.ok()
}

/// A partition that has a leader and is under-replicated.
#[derive(Debug, PartialEq, Eq)]
struct UnderReplicated {
    name: String,
    in_sync: usize,
    replicas: usize,
    /// The replicas without those that a forced recovery has declared lost.
    voters: usize,
}

impl UnderReplicated {
    fn of(
        name: String,
        partition: &PartitionInfo,
        reassignment: Option<&Reassignment>,
        absent: &[i32],
    ) -> Option<Self> {
        partition.leader?;
        // Replicas that a reassignment is adding or removing do not count.
        let replicas = match reassignment {
            Some(reassignment) => reassignment.from().len().min(reassignment.to().len()),
            None => partition.replicas.len(),
        };
        let in_sync = partition.in_sync.len();
        let present = partition.replicas.iter().filter(|b| !absent.contains(b));
        (in_sync < replicas).then_some(UnderReplicated {
            name,
            in_sync,
            replicas,
            voters: present.count().min(replicas),
        })
    }

    /// Whether the partition rejects writes. `None` if that depends on an argument that is unknown.
    fn verdict(&self, minimum: Option<usize>, needs_majority: Option<bool>) -> Option<bool> {
        let least = self.rejects_writes(minimum.unwrap_or(1), needs_majority.unwrap_or(false));
        let most = self.rejects_writes(
            minimum.unwrap_or(self.replicas),
            needs_majority.unwrap_or(true),
        );
        (least == most).then_some(least)
    }

    /// Tidelog needs a majority regardless of `min.insync.replicas`, and caps that setting at the
    /// replica count.
    fn rejects_writes(&self, minimum: usize, needs_majority: bool) -> bool {
        let majority = if needs_majority {
            self.voters / 2 + 1
        } else {
            1
        };
        self.in_sync < minimum.min(self.replicas).max(majority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_client::ErrorCode;

    #[test]
    fn only_a_refusal_counts_as_a_cluster_without_recoveries() {
        let refusal = |code| Error::Broker {
            what: String::new(),
            code,
            message: None,
        };
        for code in [
            ErrorCode::UNSUPPORTED_VERSION,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ] {
            assert!(reported_findings(Err(refusal(code))).is_some_and(|all| all.is_empty()));
        }
        let unanswered = [
            refusal(ErrorCode::NOT_CONTROLLER),
            Error::connection("127.0.0.1:1", "closed", None),
            Error::Timeout {
                what: String::new(),
                waited_ms: 1,
                last: String::new(),
            },
        ];
        for error in unanswered {
            assert!(reported_findings(Err(error)).is_none());
        }
    }

    fn under_replicated(in_sync: usize, replicas: usize) -> UnderReplicated {
        UnderReplicated {
            name: "orders-0".to_owned(),
            in_sync,
            replicas,
            voters: replicas,
        }
    }

    #[test]
    fn a_partition_rejects_writes_below_min_isr_or_a_majority() {
        assert!(!under_replicated(2, 3).rejects_writes(1, true));
        assert!(!under_replicated(2, 3).rejects_writes(2, true));
        assert!(under_replicated(2, 3).rejects_writes(3, true));
        assert!(under_replicated(2, 3).rejects_writes(5, true));
        assert!(under_replicated(1, 3).rejects_writes(1, true));
        assert!(under_replicated(1, 2).rejects_writes(1, true));
        // Apache Kafka accepts writes on the last replica if `min.insync.replicas` allows it.
        assert!(!under_replicated(1, 3).rejects_writes(1, false));
        assert!(under_replicated(1, 3).rejects_writes(2, false));
    }

    #[test]
    fn a_partition_whose_settings_cannot_be_read_is_not_taken_for_writable() {
        assert_eq!(under_replicated(2, 3).verdict(None, Some(true)), None);
        assert_eq!(under_replicated(1, 3).verdict(Some(1), None), None);
        assert_eq!(under_replicated(1, 3).verdict(None, Some(true)), Some(true));
        assert_eq!(under_replicated(2, 3).verdict(Some(2), None), Some(false));
    }

    #[test]
    fn a_partition_needs_a_leader_with_space_and_a_majority_that_can_write() {
        let partition = (Some(1), &[1, 2, 3][..], 3);
        assert!(lacks_disks(partition, &[1], &[]));
        assert!(!lacks_disks(partition, &[2], &[]));
        assert!(lacks_disks(partition, &[2, 3], &[]));
        assert!(!lacks_disks(partition, &[], &[1]));
        assert!(lacks_disks(partition, &[], &[2, 3]));
        assert!(lacks_disks((Some(1), &[1], 1), &[], &[1]));
    }

    #[test]
    fn the_broker_message_is_preferred_for_quorum_errors() {
        let text = |message: &str| {
            quorum_error_text(Error::Broker {
                what: "ask".to_owned(),
                code: tidelog_client::ErrorCode::NOT_LEADER_OR_FOLLOWER,
                message: Some(message.to_owned()),
            })
        };
        assert_eq!(text("waits for broker 2"), "waits for broker 2");
        assert!(text("").starts_with("the metadata quorum has no leader"));
    }
}
