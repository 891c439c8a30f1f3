//! Sends one ShareFetch or ShareAcknowledge request to a leader and decodes the response.

use super::config::ShareConfig;
use super::ledger::{Lot, Place};
use super::records::{self, Handed};
use super::words::{Said, ranges};
use crate::TopicPartition;
use crate::cluster::{Cluster, Lane};
use crate::connection::Connection;
use crate::error::{Error, Result};
use kafka_protocol::protocol::{Request, StrBytes};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_kafka::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use tidelog_proto_kafka::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic, PartitionData,
};
use tidelog_proto_kafka::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use uuid::Uuid;

/// The first version that supports lock renewals and a strict record limit.
const FIRST_VERSION_WITH_RENEWALS: i16 = 2;
const RECORD_LIMIT: i8 = 1;
pub(super) const CLOSE: i32 = -1;

/// The sender of a request and its share session epoch.
#[derive(Debug, Clone)]
pub(super) struct Caller {
    pub group: StrBytes,
    pub member: StrBytes,
    pub leader: i32,
    pub epoch: i32,
}

#[derive(Debug)]
pub(super) enum Ask {
    Fetch(Fetch),
    Acknowledge,
    Renew,
    /// Closes the session.
    Close,
}

#[derive(Debug)]
pub(super) struct Fetch {
    /// The session's partitions after this request, with their topic names.
    pub places: BTreeMap<Place, Arc<str>>,
    pub added: BTreeSet<Place>,
    pub forgotten: BTreeSet<Place>,
    pub records: usize,
    pub strict: bool,
    pub wait: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Told {
    /// The acquisition lock duration.
    pub lock: Duration,
    /// The errors of partitions whose acknowledgements were rejected.
    pub refused: BTreeMap<Place, Error>,
    pub handed: Vec<(Place, Result<Handed>)>,
}

#[derive(Debug)]
pub(super) struct Done {
    pub leader: i32,
    pub ask: Ask,
    pub lot: Lot,
    pub told: Result<Told>,
}

pub(super) async fn exchange(
    cluster: Cluster,
    config: Arc<ShareConfig>,
    caller: Caller,
    ask: Ask,
    lot: Lot,
) -> Done {
    let told = match cluster.broker(caller.leader, Lane::Fetch).await {
        Ok(connection) => match &ask {
            Ask::Fetch(what) => fetch(&cluster, &connection, &config, &caller, what, &lot).await,
            Ask::Acknowledge | Ask::Close => {
                acknowledge(&cluster, &connection, &caller, &lot, false).await
            }
            Ask::Renew => acknowledge(&cluster, &connection, &caller, &lot, true).await,
        },
        Err(error) => Err(error),
    };
    Done {
        leader: caller.leader,
        ask,
        lot,
        told,
    }
}

/// # Errors
/// [`Error::Config`] if the broker is too old for `setting`.
fn check_version<R: Request>(
    connection: &Connection,
    wanted: bool,
    setting: &'static str,
) -> Result<i16> {
    let version = connection.version::<R>(i16::MAX)?;
    if wanted && version < FIRST_VERSION_WITH_RENEWALS {
        return Err(Error::Config {
            setting,
            reason: format!(
                "the broker at {} does not support this; it requires Apache Kafka 4.2 or later",
                connection.address()
            ),
        });
    }
    Ok(version)
}

async fn fetch(
    cluster: &Cluster,
    connection: &Connection,
    config: &ShareConfig,
    caller: &Caller,
    what: &Fetch,
    lot: &Lot,
) -> Result<Told> {
    let version = check_version::<ShareFetchRequest>(connection, config.strict, "strict")?;
    let mut topics: BTreeMap<Uuid, Vec<FetchPartition>> = BTreeMap::new();
    let named: BTreeSet<&Place> = what.added.iter().chain(lot.keys()).collect();
    for place @ (topic, partition_index) in named {
        topics.entry(*topic).or_default().push(FetchPartition {
            partition_index: *partition_index,
            acknowledgement_batches: said_of(lot, place),
        });
    }
    let mut forgotten: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in &what.forgotten {
        forgotten.entry(*topic).or_default().push(*partition);
    }
    let strict = what.strict && version >= FIRST_VERSION_WITH_RENEWALS;
    let request = ShareFetchRequest {
        group_id: Some(caller.group.clone()),
        member_id: Some(caller.member.clone()),
        share_session_epoch: caller.epoch,
        max_wait_ms: what.wait.as_millis().try_into().unwrap_or(i32::MAX),
        min_bytes: 1,
        max_bytes: config.bytes_max.try_into().unwrap_or(i32::MAX),
        max_records: what.records.try_into().unwrap_or(i32::MAX),
        batch_size: what.records.try_into().unwrap_or(i32::MAX),
        share_acquire_mode: if strict { RECORD_LIMIT } else { 0 },
        topics: topics
            .into_iter()
            .map(|(topic_id, partitions)| FetchTopic {
                topic_id,
                partitions,
            })
            .collect(),
        forgotten_topics_data: forgotten
            .into_iter()
            .map(|(topic_id, partitions)| ForgottenTopic {
                topic_id,
                partitions,
            })
            .collect(),
        ..ShareFetchRequest::default()
    };
    let limit = what.wait + cluster.config().request_timeout;
    let response: ShareFetchResponse = connection.send(version, &request, limit).await?;
    let message = response.error_message.as_deref();
    Error::check("share fetch", response.error_code, message)?;
    let mut told = Told {
        lock: to_duration(response.acquisition_lock_timeout_ms),
        ..Told::default()
    };
    for topic in response.responses {
        for data in topic.partitions {
            let place = (topic.topic_id, data.partition_index);
            if let Some(name) = what.places.get(&place) {
                let named = TopicPartition::new(name.clone(), place.1);
                told.take(place, named, data, config).await;
            } else if let Err(error) = acknowledged(&place, &data) {
                told.refused.insert(place, error);
            }
        }
    }
    Ok(told)
}

fn acknowledged(place: &Place, data: &PartitionData) -> Result<()> {
    let message = data.acknowledge_error_message.as_deref();
    Error::check(what_of(place), data.acknowledge_error_code, message)
}

fn what_of((topic, partition): &Place) -> String {
    format!("acknowledge records of partition {partition} of topic {topic}")
}

impl Told {
    async fn take(
        &mut self,
        place: Place,
        named: TopicPartition,
        data: PartitionData,
        config: &ShareConfig,
    ) {
        if let Err(error) = acknowledged(&place, &data) {
            self.refused.insert(place, error);
        }
        let what = format!("share fetch {named}");
        let handed = match Error::check(what, data.error_code, data.error_message.as_deref()) {
            Ok(()) => {
                let bytes = data.records.unwrap_or_default();
                let max = config.decompressed_batch_bytes_max;
                records::read(named, data.acquired_records, bytes, max).await
            }
            Err(error) => Err(error),
        };
        self.handed.push((place, handed));
    }
}

async fn acknowledge(
    cluster: &Cluster,
    connection: &Connection,
    caller: &Caller,
    lot: &Lot,
    renews: bool,
) -> Result<Told> {
    let version = check_version::<ShareAcknowledgeRequest>(connection, renews, "extend")?;
    let mut topics: BTreeMap<Uuid, Vec<AcknowledgePartition>> = BTreeMap::new();
    for place in lot.keys() {
        topics
            .entry(place.0)
            .or_default()
            .push(AcknowledgePartition {
                partition_index: place.1,
                acknowledgement_batches: said_of(lot, place),
            });
    }
    let request = ShareAcknowledgeRequest {
        group_id: Some(caller.group.clone()),
        member_id: Some(caller.member.clone()),
        share_session_epoch: caller.epoch,
        is_renew_ack: renews,
        topics: topics
            .into_iter()
            .map(|(topic_id, partitions)| AcknowledgeTopic {
                topic_id,
                partitions,
            })
            .collect(),
    };
    let limit = cluster.config().request_timeout;
    let response: ShareAcknowledgeResponse = connection.send(version, &request, limit).await?;
    let message = response.error_message.as_deref();
    Error::check("acknowledge records", response.error_code, message)?;
    let mut told = Told {
        lock: to_duration(response.acquisition_lock_timeout_ms),
        ..Told::default()
    };
    for topic in response.responses {
        for data in topic.partitions {
            let place = (topic.topic_id, data.partition_index);
            let message = data.error_message.as_deref();
            if let Err(error) = Error::check(what_of(&place), data.error_code, message) {
                told.refused.insert(place, error);
            }
        }
    }
    Ok(told)
}

fn said_of(lot: &Lot, place: &Place) -> Vec<AcknowledgementBatch> {
    let said: &[Said] = lot.get(place).map_or(&[], Vec::as_slice);
    ranges(said)
}

fn to_duration(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
