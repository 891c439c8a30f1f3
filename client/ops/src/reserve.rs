//! Finds the partitions that reject writes while one broker is stopped.
//!
//! A partition's *reserve* is the number of replicas that it can lose. Some partitions never have one,
//! and others have used it up because replicas are down, out of sync, or cut from each other.

use crate::boxed;
use futures_util::{StreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidelog_client::{Admin, ConfigResource, ErrorCode, Result, TopicPartition};
use tidelog_values::cold::ColdSort as _;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_REQUESTS: usize = 16;
const NAMES_SHOWN: usize = 5;
/// The finding whose brokers are the two ends of a tunnel, and then the only one that can carry it, if any.
pub const TUNNEL_CHECK: &str = "network-tunnel";

/// The topics whose `min.insync.replicas` is read, which takes a request for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Minimums {
    OfAll,
    /// Enough for [`Impact::outage`], but [`Impact::warning`] may omit partitions.
    OfUnderReplicated,
}

/// A partition, or the metadata quorum.
struct Group {
    name: String,
    replicas: Vec<i32>,
    /// The replicas that are up and in sync.
    available: Vec<i32>,
}

/// What stopping one broker would interrupt.
#[derive(Debug, Default)]
pub struct Impact {
    broker: i32,
    /// The groups whose reserve the `absent` brokers have used up.
    exhausted: Vec<String>,
    absent: BTreeSet<i32>,
    without_reserve: Vec<String>,
    /// The pairs of brokers that do not reach each other without this broker.
    cuts: Vec<[i32; 2]>,
    is_carrier: bool,
    /// The groups that have enough replicas left, but not enough that reach each other.
    divided: Vec<String>,
    /// What the cluster did not report in time.
    unreported: Option<&'static str>,
    /// The topics whose `min.insync.replicas` the user may not read.
    hidden_minimums: Vec<String>,
    /// Whether all absent brokers are up, so that waiting may restore the reserve.
    pub is_catching_up: bool,
}

impl Impact {
    /// Considers the topics and settings that the user may describe.
    ///
    /// # Errors
    /// Fails if the brokers or the topics cannot be listed.
    #[boxed]
    pub async fn of(admin: &Admin, broker: i32, minimums: Minimums) -> Result<Impact> {
        let brokers = admin.describe_cluster().await?.brokers;
        let live = BTreeSet::from_iter(brokers.iter().map(|broker| broker.id));
        let of_live =
            |ids: &[i32]| Vec::from_iter(ids.iter().copied().filter(|id| live.contains(id)));
        let mut impact = Impact {
            broker,
            ..Impact::default()
        };
        let findings = timeout(REQUEST_TIMEOUT, admin.check_recovery()).await;
        if let Some(findings) = impact.reported("the state of its network", findings) {
            for tunnel in findings.iter().filter(|it| it.check == TUNNEL_CHECK) {
                impact.add_tunnel(&tunnel.brokers);
            }
        }
        let quorum = timeout(REQUEST_TIMEOUT, admin.describe_quorum()).await;
        if let Some(quorum) = impact.reported("its metadata quorum", quorum) {
            let replicas = Vec::from_iter(quorum.voters.iter().map(|voter| voter.id));
            let name = "the metadata quorum".to_owned();
            impact.add(
                Group {
                    name,
                    available: of_live(&replicas),
                    replicas,
                },
                1,
            );
        }
        // The replicas that a reassignment is adding count in no majority yet.
        let mut moving = BTreeMap::new();
        let reassignments = timeout(REQUEST_TIMEOUT, admin.list_reassignments(None)).await;
        if let Some(all) = impact.reported("its reassignments", reassignments) {
            moving.extend(all.iter().map(|it| (it.partition.clone(), it.from())));
        }
        let mut topics = admin.list_topics().await?;
        topics.cold_sort_by_key(|topic| topic.internal);
        let mut requests = Vec::new();
        for topic in topics {
            let mut groups = Vec::new();
            for partition in &topic.partitions {
                let key = TopicPartition::new(&*topic.name, partition.index);
                groups.push(Group {
                    name: key.to_string(),
                    replicas: moving
                        .remove(&key)
                        .unwrap_or_else(|| partition.replicas.clone()),
                    available: of_live(&partition.in_sync),
                });
            }
            groups.retain(|group| impact.concerns(group));
            let needs_minimum = groups.iter().any(|group| {
                minimums == Minimums::OfAll
                    || !impact.cuts.is_empty()
                    || group.available.len() < group.replicas.len()
            });
            requests.push(async move {
                let minimum = match needs_minimum {
                    true => timeout(REQUEST_TIMEOUT, min_in_sync(admin, &topic.name)).await,
                    false => Ok(Ok(1)),
                };
                (topic.name.clone(), groups, minimum)
            });
        }
        let found: Vec<_> = stream::iter(requests)
            .buffered(CONCURRENT_REQUESTS)
            .collect()
            .await;
        for (topic, groups, minimum) in found {
            if let Ok(Err(error)) = &minimum
                && error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
            {
                impact.hidden_minimums.push(topic);
            }
            let minimum = impact.reported("the settings of its topics", minimum);
            for group in groups {
                impact.add(group, minimum.unwrap_or(1));
            }
        }
        impact.is_catching_up = impact.absent.is_subset(&live) && impact.divided.is_empty();
        Ok(impact)
    }

    /// Records a request that was not answered. A request that the cluster refuses, as Apache Kafka does
    /// with Tidelog's own, says nothing about an outage.
    fn reported<T>(&mut self, what: &'static str, result: Result<Result<T>, Elapsed>) -> Option<T> {
        match result {
            Ok(Ok(response)) => return Some(response),
            Ok(Err(error)) if !error.is_transient() && !error.is_outcome_unknown() => {}
            _ => self.unreported = self.unreported.or(Some(what)),
        }
        None
    }

    fn add_tunnel(&mut self, brokers: &[i32]) {
        if let [a, b, carriers @ ..] = brokers
            && ![a, b].contains(&&self.broker)
            && carriers.iter().all(|id| *id == self.broker)
        {
            self.cuts.push([*a, *b]);
            self.is_carrier |= !carriers.is_empty();
        }
    }

    /// A tunnel also serves the groups that have no replica on its carrier.
    fn concerns(&self, group: &Group) -> bool {
        self.is_carrier || group.replicas.contains(&self.broker)
    }

    fn add(&mut self, group: Group, min_in_sync: usize) {
        if !self.concerns(&group) {
            return;
        }
        let needed = min_in_sync.max(group.replicas.len() / 2 + 1);
        let others = group
            .replicas
            .iter()
            .copied()
            .filter(|id| *id != self.broker);
        let (present, absent): (Vec<i32>, Vec<i32>) =
            others.partition(|id| group.available.contains(id));
        let is_cut = |a: i32, b: i32| self.cuts.contains(&[a, b]) || self.cuts.contains(&[b, a]);
        let can_lead =
            |leader: &i32| present.iter().filter(|id| !is_cut(*leader, **id)).count() >= needed;
        if present.len() >= needed {
            if !present.iter().any(can_lead) {
                self.divided.push(group.name);
            }
        } else if !group.replicas.contains(&self.broker) {
            // The group rejects writes already.
        } else if group.replicas.len() <= needed {
            self.without_reserve.push(group.name);
        } else {
            self.exhausted.push(group.name);
            self.absent.extend(absent);
        }
    }

    /// Describes the outage that the absence of other brokers or a broken path would cause, unless that
    /// can be ruled out.
    #[must_use]
    pub fn outage(&self) -> Option<String> {
        if !self.divided.is_empty() {
            let pairs = self.cuts.iter().map(|[a, b]| format!("{a} and {b}"));
            return Some(format!(
                "brokers {} do not reach each other directly, so stopping broker {} would stop the writes to {}",
                names(&Vec::from_iter(pairs)),
                self.broker,
                names(&self.divided)
            ));
        }
        let absent = Vec::from_iter(self.absent.iter().map(i32::to_string));
        let absent = match &absent[..] {
            [] => {
                return self.unreported.map(|what| {
                    format!(
                        "the cluster did not report {what}, so it is unknown what depends on broker {}",
                        self.broker
                    )
                });
            }
            [one] => format!("broker {one} is"),
            several => format!("brokers {} are", several.join(", ")),
        };
        Some(format!(
            "{absent} down or out of sync, so stopping broker {} would stop the writes to {}",
            self.broker,
            names(&self.exhausted)
        ))
    }

    /// Describes the groups that can never spare the broker, or for which that is unknown.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let without_reserve = (!self.without_reserve.is_empty()).then(|| {
            format!(
                "while broker {} is stopped, too few replicas are left for writes to {}",
                self.broker,
                names(&self.without_reserve)
            )
        });
        let hidden = (!self.hidden_minimums.is_empty()).then(|| {
            format!(
                "you may not see the min.insync.replicas of {}, which can stop writes too",
                names(&self.hidden_minimums)
            )
        });
        let clauses = without_reserve.into_iter().chain(hidden);
        clauses.reduce(|one, other| format!("{one}; {other}"))
    }
}

async fn min_in_sync(admin: &Admin, topic: &str) -> Result<usize> {
    let resource = ConfigResource::Topic(topic.to_owned());
    let mut settings = admin.describe_configs(&resource).await?.into_iter();
    let setting = settings.find(|entry| entry.name == "min.insync.replicas");
    Ok(setting.and_then(|it| it.value?.parse().ok()).unwrap_or(1))
}

fn names(all: &[String]) -> String {
    let (shown, more) = all.split_at(all.len().min(NAMES_SHOWN));
    match more.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(digits: &str) -> Vec<i32> {
        digits
            .bytes()
            .map(|digit| i32::from(digit - b'0'))
            .collect()
    }

    #[test]
    fn a_majority_must_reach_each_other_without_the_broker() {
        for (replicas, available, tunnels, is_outage) in [
            ("123", "123", "231", true),
            ("123", "123", "23", true),
            ("123", "123", "234", false),
            ("123", "123", "123", false),
            ("234", "234", "231", false),
            ("234", "23", "231", true),
            ("234", "2", "231", false),
            ("12345", "12345", "231 241 251", false),
            ("12345", "12345", "241 251 341 351", true),
        ] {
            let mut impact = Impact {
                broker: 1,
                ..Impact::default()
            };
            tunnels
                .split(' ')
                .for_each(|tunnel| impact.add_tunnel(&ids(tunnel)));
            let group = Group {
                name: "orders-0".to_owned(),
                replicas: ids(replicas),
                available: ids(available),
            };
            impact.add(group, 1);
            assert_eq!(
                impact.outage().is_some(),
                is_outage,
                "{available} of {replicas} with {tunnels}"
            );
        }
    }

    #[test]
    fn an_unanswered_request_rules_out_no_outage() {
        let has_outage = |code| {
            let error = tidelog_client::Error::Broker {
                what: String::new(),
                code,
                message: None,
            };
            let mut impact = Impact::default();
            impact.reported::<()>("its metadata quorum", Ok(Err(error)));
            impact.outage().is_some()
        };
        assert!(has_outage(ErrorCode::REQUEST_TIMED_OUT));
        assert!(!has_outage(ErrorCode::UNSUPPORTED_VERSION));
    }

    #[test]
    fn only_the_absence_of_another_broker_is_an_outage() {
        for (replicas, available, minimum, is_outage, is_warning) in [
            ("123", "123", 2, false, false),
            ("123", "12", 1, true, false),
            ("123", "23", 2, false, false),
            ("234", "23", 2, false, false),
            ("12345", "1234", 1, false, false),
            ("12345", "1234", 4, true, false),
            ("123", "123", 3, false, true),
            ("12", "1", 1, false, true),
            ("1", "1", 1, false, true),
        ] {
            let mut impact = Impact {
                broker: 1,
                ..Impact::default()
            };
            let group = Group {
                name: "orders-0".to_owned(),
                replicas: ids(replicas),
                available: ids(available),
            };
            impact.add(group, minimum);
            assert_eq!(
                (impact.outage().is_some(), impact.warning().is_some()),
                (is_outage, is_warning),
                "{available} of {replicas}"
            );
        }
    }
}
