//! Handles positions that are no longer valid: the partition was truncated (KIP-320), its topic was
//! recreated (KIP-516), or the offset is out of range.

use super::{Event, Fetcher};
use crate::attempt::FETCH;
use crate::consumer::OffsetReset;
use crate::consumer::epoch_ends::{self, EpochEnd, EpochQuery};
use crate::consumer::partition::{Position, Start};
use crate::error::{Error, ErrorCode, Result};
use crate::group::commit::Commit;
use crate::offsets::StartPosition;
use uuid::Uuid;

impl Fetcher {
    /// Asks a new leader whether it has the records before the positions.
    pub(super) fn validate(&mut self, leader: i32, queries: Vec<EpochQuery>) {
        let number = self.new_id();
        for query in &queries {
            if let Some(partition) = self.partitions.get_mut(&query.id) {
                partition.lookup_id = Some(number);
            }
        }
        let cluster = self.cluster.clone();
        self.events.push(Box::pin(async move {
            Event::Validated(number, epoch_ends::find(&cluster, leader, queries).await)
        }));
    }

    pub(super) fn on_validated(
        &mut self,
        number: u64,
        ends: Vec<(EpochQuery, Result<EpochEnd>)>,
    ) -> Result<()> {
        let mut result = Ok(());
        for (query, end) in ends {
            if self.end_lookup(query.id, number) {
                result = result.and(match end {
                    Ok(end) => self.on_epoch_end(&query, end),
                    Err(error) => self.on_partition_error(query.id, error),
                });
            }
        }
        result
    }

    fn on_epoch_end(&mut self, query: &EpochQuery, end: EpochEnd) -> Result<()> {
        let Some(partition) = self.partitions.get_mut(&query.id) else {
            return Ok(());
        };
        let (Some(from), Some(position)) = (partition.fetch_from, partition.position) else {
            return Ok(());
        };
        match end {
            EpochEnd::At(end) if end.offset < position.offset => {
                self.on_truncation(query.id, position.offset, end)
            }
            // Only prefetched records are lost. The position is validated next.
            EpochEnd::At(end) if end.offset < from.offset => {
                self.discard_prefetched(query.id);
                Ok(())
            }
            EpochEnd::At(_) | EpochEnd::Unsupported => {
                partition.validated_epoch = query.leader_epoch;
                Ok(())
            }
            EpochEnd::Unknown => {
                let operation = format!(
                    "fetch {} from offset {} of leader epoch {}, which its leader has not reached",
                    query.topic_partition, from.offset, from.epoch
                );
                // The metadata may name a leader that has been replaced.
                if partition.has_doubted_for(self.cluster.config().metadata_timeout) {
                    let error = Error::broker(operation, ErrorCode::OFFSET_OUT_OF_RANGE);
                    self.reset_position(query.id, error)
                } else {
                    let error = Error::broker(operation, ErrorCode::UNKNOWN_LEADER_EPOCH);
                    self.on_partition_error(query.id, error)
                }
            }
        }
    }

    /// The leader's log diverges at `end` from the records that were returned up to `position`.
    fn on_truncation(&mut self, id: u64, position: i64, end: Position) -> Result<()> {
        self.discard_prefetched(id);
        let Some(partition) = self.partitions.get_mut(&id) else {
            return Ok(());
        };
        let topic_partition = &partition.topic_partition;
        if self.config.offset_reset == OffsetReset::Fail {
            let error = Error::Truncated {
                topic: topic_partition.topic.to_string(),
                partition: topic_partition.partition,
                position,
                divergent_offset: end.offset,
            };
            return self.report_later_again(id, error);
        }
        tracing::warn!(
            "{topic_partition} was truncated: the records from offset {} to {} are lost; continuing \
             at offset {0}",
            end.offset,
            position - 1
        );
        let start = Commit {
            offset: end.offset,
            leader_epoch: end.epoch,
            topic_id: partition.topic_id,
        };
        self.history.record_read(topic_partition, end.offset, start);
        partition.limit_progress(end.offset);
        partition.start_at(end);
        Ok(())
    }

    /// Handles a partition whose topic has another ID in the metadata. Afterwards the partition has
    /// either started over or waits for a refresh.
    pub(super) fn on_other_topic(&mut self, id: u64) -> Result<()> {
        let Some(partition) = self.partitions.get_mut(&id) else {
            return Ok(());
        };
        let topic_partition = partition.topic_partition.clone();
        if !partition.has_fetched {
            partition.discard_topic();
            partition.topic_id = Uuid::nil();
            let is_reset_to_latest = partition.is_reset_to_latest;
            partition.start_over(partition.start.clone());
            partition.is_reset_to_latest = is_reset_to_latest;
            return Ok(());
        }
        // Unless the leader has rejected the old ID, the metadata may be older than the position.
        let grace = self.cluster.config().unknown_topic_timeout;
        if !partition.was_topic_rejected && !partition.has_doubted_for(grace) {
            let operation = format!("{FETCH} {topic_partition}");
            let error = Error::broker(operation, ErrorCode::INCONSISTENT_TOPIC_ID);
            return self.on_partition_error(id, error);
        }
        partition.discard_topic();
        partition.is_recreated = true;
        let error = Error::TopicRecreated {
            topic: topic_partition.topic.to_string(),
            partition: topic_partition.partition,
        };
        self.reset_position(id, error)
    }

    /// Applies `offset_reset` to a partition whose position is invalid for this reason.
    pub(super) fn reset_position(&mut self, id: u64, reason: Error) -> Result<()> {
        self.discard_prefetched(id);
        // A rewind to an invalid committed offset must not skip what was read since the first reset.
        if let Some(partition) = self.partitions.get_mut(&id)
            && !partition.has_fetched
            && matches!(partition.start, Start::Committed(_))
            && let Some(first) = partition.first_offset.map(Position::at)
            && partition.position != Some(first)
        {
            partition.start_at(first);
            return Ok(());
        }
        let is_successor = matches!(&reason, Error::TopicRecreated { topic, .. } if self.first_topic_ids.contains_key(topic));
        let (start, name) = match self.config.offset_reset {
            OffsetReset::Fail => return self.report_later_again(id, reason),
            OffsetReset::Earliest => (StartPosition::Earliest, "start"),
            OffsetReset::Latest if is_successor => (StartPosition::Earliest, "start"),
            OffsetReset::Latest => (StartPosition::Latest, "end"),
        };
        if let Some(partition) = self.partitions.get_mut(&id) {
            let topic_partition = &partition.topic_partition;
            let reason = match reason {
                Error::TopicRecreated { topic, .. } => {
                    format!("topic {topic:?} was deleted and created again")
                }
                reason => reason.to_string(),
            };
            tracing::warn!("{reason}; continuing at the {name} of {topic_partition}");
            partition.discard_progress();
            partition.start_over(Start::At(start));
            partition.is_reset_to_latest = start == StartPosition::Latest;
            partition.first_offset = None;
        }
        Ok(())
    }
}
