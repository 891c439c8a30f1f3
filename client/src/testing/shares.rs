//! The jobs of share groups.

use super::log::Log;
use super::state::{Outcome, Shared, State, code, millis};
use crate::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_proto_kafka::share_acknowledge::{self, ShareAcknowledgeTopicResponse};
use tidelog_proto_kafka::share_fetch::{
    AcknowledgementBatch, AcquiredRecords, PartitionData, ShareFetchableTopicResponse,
};
use tidelog_proto_kafka::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use tokio::time::Instant;
use uuid::Uuid;

const LOCK_MS: i32 = 30_000;
const DELIVERIES_MAX: i16 = 5;
/// The epochs of a request that opens a session, and of one that closes it.
const OPEN: i32 = 0;
const CLOSE: i32 = -1;
/// The types of acknowledgements that do not finish a job.
const RELEASE: i8 = 2;
const RENEW: i8 = 4;

#[derive(Default)]
pub(super) struct ShareSessions {
    /// The topics of each member.
    pub subscriptions: BTreeMap<String, Vec<String>>,
    /// The partitions that each member fetches from each broker.
    partitions: BTreeMap<(String, i32), BTreeSet<(Uuid, i32)>>,
}

/// One group's jobs in one partition.
#[derive(Default)]
pub(super) struct Queue {
    /// The first offset that was never delivered.
    next: i64,
    unfinished: BTreeMap<i64, Job>,
}

#[derive(Default)]
struct Job {
    deliveries: i16,
    /// The member that has the job, and the end of its lock.
    lock: Option<(String, Instant)>,
}

impl Job {
    fn holder(&self) -> Option<&str> {
        let (member, until) = self.lock.as_ref()?;
        (*until > Instant::now()).then_some(member)
    }

    fn lock(&mut self, member: &str) {
        self.lock = Some((member.to_owned(), Instant::now() + millis(LOCK_MS)));
    }
}

impl Log {
    /// Locks at most `count` jobs, the released ones first.
    fn acquire(&mut self, group: &str, member: &str, count: usize) -> PartitionData {
        let mut queue = self.queues.remove(group).unwrap_or_default();
        queue
            .unfinished
            .retain(|_, job| job.holder().is_some() || job.deliveries < DELIVERIES_MAX);
        let released = queue
            .unfinished
            .iter()
            .filter(|(_, job)| job.holder().is_none())
            .map(|(offset, _)| *offset);
        let batches = self
            .batches_from(queue.next)
            .iter()
            .filter(|(header, _)| !header.is_control());
        let new = batches
            .flat_map(|(header, _)| header.base_offset.max(queue.next)..=header.last_offset());
        let offsets = Vec::from_iter(released.chain(new).take(count));
        let (mut acquired_records, mut records, mut read_to) = (Vec::new(), Vec::new(), 0);
        for offset in offsets {
            let job = queue.unfinished.entry(offset).or_default();
            job.deliveries += 1;
            job.lock(member);
            acquired_records.push(AcquiredRecords {
                first_offset: offset,
                last_offset: offset,
                delivery_count: job.deliveries,
            });
            queue.next = queue.next.max(offset + 1);
            if let Some((header, batch)) = self
                .batches_from(offset)
                .first()
                .filter(|_| offset >= read_to)
            {
                records.extend_from_slice(batch);
                read_to = header.last_offset() + 1;
            }
        }
        self.queues.insert(group.to_owned(), queue);
        PartitionData {
            acquired_records,
            records: Some(records.into()),
            ..PartitionData::default()
        }
    }
}

impl Queue {
    /// Applies all acknowledgements, or none.
    fn acknowledge(&mut self, member: &str, batches: &[AcknowledgementBatch]) -> Outcome {
        let acks = || {
            batches.iter().flat_map(|it| {
                (it.first_offset..=it.last_offset).zip(it.acknowledge_types.iter().cycle())
            })
        };
        if !acks()
            .all(|(offset, _)| self.unfinished.get(&offset).and_then(Job::holder) == Some(member))
        {
            return Err(ErrorCode::INVALID_RECORD_STATE);
        }
        for (offset, kind) in acks() {
            match (*kind, self.unfinished.get_mut(&offset)) {
                (RELEASE, Some(job)) => job.lock = None,
                (RENEW, Some(job)) => job.lock(member),
                _ => drop(self.unfinished.remove(&offset)),
            }
        }
        Ok(())
    }
}

impl State {
    fn queue(&mut self, group: &str, (topic, index): (Uuid, i32)) -> Outcome<&mut Queue> {
        Ok(self
            .log(&self.name_of(topic)?, index)?
            .queues
            .entry(group.to_owned())
            .or_default())
    }

    /// Ends a session, and releases its jobs.
    fn close_session(&mut self, group: &str, member: &str, broker: i32) {
        for partition in self
            .share_sessions
            .partitions
            .remove(&(member.to_owned(), broker))
            .unwrap_or_default()
        {
            let jobs = self
                .queue(group, partition)
                .into_iter()
                .flat_map(|queue| queue.unfinished.values_mut());
            jobs.filter(|job| job.holder() == Some(member))
                .for_each(|job| job.lock = None);
        }
    }

    pub(super) fn share_acknowledge(
        &mut self,
        request: ShareAcknowledgeRequest,
        broker: i32,
        injected: Outcome,
    ) -> ShareAcknowledgeResponse {
        let (group, member) = (
            request.group_id.unwrap_or_default(),
            request.member_id.unwrap_or_default(),
        );
        let mut response = ShareAcknowledgeResponse {
            acquisition_lock_timeout_ms: LOCK_MS,
            ..Default::default()
        };
        for topic in request.topics {
            let partitions = topic.partitions.iter().map(|partition| {
                let partition_index = partition.partition_index;
                let queue = injected.and(self.queue(&group, (topic.topic_id, partition_index)));
                let done = queue.and_then(|queue| {
                    queue.acknowledge(&member, &partition.acknowledgement_batches)
                });
                share_acknowledge::PartitionData {
                    partition_index,
                    error_code: code(&done),
                    ..Default::default()
                }
            });
            response.responses.push(ShareAcknowledgeTopicResponse {
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            });
        }
        if request.share_session_epoch == CLOSE {
            self.close_session(&group, &member, broker);
        }
        response
    }
}

pub(super) async fn fetch(
    shared: &Shared,
    broker: i32,
    request: ShareFetchRequest,
    injected: Outcome,
    injected_for_acks: Outcome,
) -> ShareFetchResponse {
    let (group, member) = (
        request.group_id.unwrap_or_default(),
        request.member_id.unwrap_or_default(),
    );
    let mut acknowledged = BTreeMap::new();
    let partitions = shared.change(|state| {
        if request.share_session_epoch == OPEN {
            state.close_session(&group, &member, broker);
        }
        let key = (member.to_string(), broker);
        let mut session = state
            .share_sessions
            .partitions
            .remove(&key)
            .unwrap_or_default();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let (at, acks) = (
                    (topic.topic_id, partition.partition_index),
                    &partition.acknowledgement_batches,
                );
                session.insert(at);
                if !acks.is_empty() {
                    let queue = injected_for_acks.and(state.queue(&group, at));
                    acknowledged
                        .insert(at, queue.and_then(|queue| queue.acknowledge(&member, acks)));
                }
            }
        }
        let named = session.clone();
        for topic in &request.forgotten_topics_data {
            session
                .retain(|(id, index)| *id != topic.topic_id || !topic.partitions.contains(index));
        }
        let partitions = Vec::from_iter(named.into_iter().map(|at| (at, session.contains(&at))));
        state.share_sessions.partitions.insert(key, session);
        partitions
    });
    let respond = |state: &mut State, is_late: bool| {
        let (mut left, mut is_ready) = (request.max_records as usize, is_late);
        let mut response = ShareFetchResponse {
            acquisition_lock_timeout_ms: LOCK_MS,
            ..Default::default()
        };
        for &((topic_id, partition_index), is_fetched) in &partitions {
            let log = injected
                .and(state.name_of(topic_id))
                .and_then(|name| state.log(&name, partition_index));
            let acquired =
                log.map(|log| log.acquire(&group, &member, if is_fetched { left } else { 0 }));
            let (error_code, acknowledge_error_code) = (
                code(&acquired),
                acknowledged
                    .get(&(topic_id, partition_index))
                    .map_or(0, code),
            );
            let data = PartitionData {
                partition_index,
                error_code,
                acknowledge_error_code,
                ..acquired.unwrap_or_default()
            };
            left -= data.acquired_records.len();
            is_ready |= error_code != 0 || !data.acquired_records.is_empty();
            response.responses.push(ShareFetchableTopicResponse {
                topic_id,
                partitions: vec![data],
            });
        }
        is_ready.then_some(response)
    };
    shared.until(request.max_wait_ms, respond).await
}
