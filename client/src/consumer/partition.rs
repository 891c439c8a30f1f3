//! The state of one assigned partition: where it is read, and what the caller has received.

use super::fetch_errors::PartitionFailure;
use super::nearest::Source;
use super::stream::Feeder;
use crate::TopicPartition;
use crate::batch::NO_EPOCH;
use crate::group::Group;
use crate::offsets::StartPosition;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// An offset, and the leader epoch of the record before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub offset: i64,
    /// [`NO_EPOCH`] if that record was not read.
    pub epoch: i32,
}

impl Position {
    pub(super) fn at(offset: i64) -> Position {
        Position {
            offset,
            epoch: NO_EPOCH,
        }
    }
}

/// Where to begin reading.
#[derive(Debug, Clone)]
pub(super) enum Start {
    At(StartPosition),
    /// At the group's committed offset.
    Committed(Group),
}

#[derive(Debug)]
pub(super) struct Partition {
    pub topic_partition: TopicPartition,
    /// The ID of the topic to which the positions refer; nil until it is known.
    pub topic_id: Uuid,
    /// Whether a leader has served this topic ID since `start` was chosen. Until then, the ID may
    /// come from stale metadata.
    pub has_fetched: bool,
    /// Whether a leader has denied knowing the topic since the last successful fetch.
    pub was_topic_rejected: bool,
    /// Whether the topic was recreated, and the caller has yet to seek.
    pub is_recreated: bool,
    /// Since when the metadata has contradicted the position.
    doubted_since: Option<Instant>,
    pub start: Start,
    /// Whether `start` is the end of the partition because `offset_reset` says so.
    pub is_reset_to_latest: bool,
    /// The end that was found for that reason. A rewind returns to it, instead of skipping records.
    pub first_offset: Option<i64>,
    /// The ID of the request in flight that resolves `start` or validates `fetch_from`.
    pub lookup_id: Option<u64>,
    /// Where the next fetch begins; `None` until `start` is resolved.
    pub fetch_from: Option<Position>,
    /// The epoch of the leader whose log is known to contain the records before `fetch_from`.
    pub validated_epoch: i32,
    /// Set while fetches of this partition fail.
    pub failure: Option<PartitionFailure>,
    pub source: Source,
    pub paused: bool,
    pub end_reported: bool,
    /// The end offset as last reported by the leader.
    pub end: Option<i64>,
    /// The next record to return; `None` until `start` is resolved.
    pub position: Option<Position>,
    /// The offset after the last returned record. Unlike `position`, it does not pass markers.
    pub returned_end: Option<i64>,
    /// The position after the records that were returned last, until they count as processed.
    pub processing: Option<i64>,
    /// The offset after the last processed record, which may be committed.
    pub processed: Option<i64>,
    /// With a stream, the four fields above lag until [`Partition::follow_stream`] is called.
    pub stream: Option<Feeder>,
    /// Whether the caller has moved the partition since its stream's last record.
    was_moved: bool,
}

impl Partition {
    pub(super) fn new(topic_partition: TopicPartition, start: Start) -> Partition {
        Partition {
            topic_partition,
            topic_id: Uuid::nil(),
            has_fetched: false,
            was_topic_rejected: false,
            is_recreated: false,
            doubted_since: None,
            start,
            is_reset_to_latest: false,
            first_offset: None,
            lookup_id: None,
            fetch_from: None,
            validated_epoch: NO_EPOCH,
            failure: None,
            source: Source::Leader,
            paused: false,
            end_reported: false,
            end: None,
            position: None,
            returned_end: None,
            processing: None,
            processed: None,
            stream: None,
            was_moved: false,
        }
    }

    /// The next record to return, also with a stream.
    pub(super) fn next_position(&self) -> Option<Position> {
        self.stream
            .as_ref()
            .and_then(Feeder::position)
            .or(self.position)
    }

    /// Records what the stream has returned, and what the application has processed.
    pub(super) fn follow_stream(&mut self) {
        let Some((returned, is_busy)) = self.stream.as_ref().map(Feeder::take_report) else {
            return;
        };
        if let Some(returned) = returned {
            self.was_moved = false;
            self.position = Some(returned.position);
            self.processing = Some(returned.position.offset);
            self.processed = Some(returned.processed);
            self.returned_end = returned.last_record.map(|it| it + 1).or(self.returned_end);
        }
        if !is_busy {
            self.processed = self.processing.take().or(self.processed);
        }
    }

    /// Takes back the records that the stream has not returned, so that the position stays where it is.
    pub(super) fn recall_stream(&mut self) {
        if let Some(stream) = &self.stream {
            stream.clear();
        }
        self.follow_stream();
    }

    /// Removes a recalled stream, and moves back to its unprocessed record unless a seek has left that.
    pub(super) fn remove_stream(&mut self) {
        self.stream = None;
        if let Some(after) = self.processing.take()
            && !self.was_moved
            && self
                .position
                .is_some_and(|position| position.offset == after)
            && let Some(record) = self.processed
        {
            self.limit_progress(record);
            self.start_at(Position::at(record));
        }
    }

    /// Discards the position, so that `start` is resolved next.
    pub(super) fn start_over(&mut self, start: Start) {
        // An offset that the caller chooses refers to the topic that it has been reading.
        let is_offset = matches!(start, Start::At(StartPosition::Offset(_)));
        self.has_fetched &= is_offset && !self.is_recreated;
        self.is_recreated = false;
        self.doubted_since = None;
        self.start = start;
        self.is_reset_to_latest = false;
        self.lookup_id = None;
        self.fetch_from = None;
        self.position = None;
        self.end_reported = false;
    }

    pub(super) fn start_at(&mut self, position: Position) {
        self.position = Some(position);
        self.fetch_from = Some(position);
        self.validated_epoch = NO_EPOCH;
    }

    /// Moves to `start`. Records that will be returned again no longer count as processed.
    pub(super) fn seek(&mut self, start: StartPosition) {
        self.recall_stream();
        self.was_moved = true;
        match start {
            StartPosition::Offset(offset) => self.limit_progress(offset),
            StartPosition::Earliest => self.discard_progress(),
            // The progress is limited once the offset is known.
            StartPosition::Timestamp(_) | StartPosition::Latest => {}
        }
        self.start_over(Start::At(start));
    }

    /// Treats the records from `offset` on as not yet returned.
    pub(super) fn limit_progress(&mut self, offset: i64) {
        for end in [
            &mut self.returned_end,
            &mut self.processing,
            &mut self.processed,
        ] {
            *end = end.map(|end| end.min(offset));
        }
    }

    /// Leaves nothing to commit.
    pub(super) fn discard_progress(&mut self) {
        self.recall_stream();
        self.processing = None;
        self.processed = None;
        self.returned_end = None;
    }

    /// Discards all that refers to the topic with the known ID.
    pub(super) fn discard_topic(&mut self) {
        self.discard_progress();
        self.first_offset = None;
        self.end = None;
    }

    /// Records a successful fetch from the leader of `leader_epoch`.
    pub(super) fn record_fetch(&mut self, leader_epoch: i32, next: Position) {
        self.has_fetched = true;
        self.was_topic_rejected = false;
        self.doubted_since = None;
        self.fetch_from = Some(next);
        self.validated_epoch = leader_epoch;
        // A validation in flight is for the previous position.
        self.lookup_id = None;
    }

    /// Whether the leader of `leader_epoch` must confirm `fetch_from` before it is used (KIP-320).
    pub(super) fn needs_validation(&self, leader_epoch: i32) -> bool {
        let has_epoch = self.fetch_from.is_some_and(|from| from.epoch >= 0);
        has_epoch && leader_epoch >= 0 && leader_epoch != self.validated_epoch
    }

    /// Whether the metadata names a topic other than the one to which the positions refer.
    pub(super) fn is_other_topic(&self, topic_id: Uuid) -> bool {
        !self.topic_id.is_nil() && !topic_id.is_nil() && topic_id != self.topic_id
    }

    /// Records that the metadata contradicts the position, and returns whether it has done so for
    /// `grace`. Until then, it may come from a broker that lags.
    pub(super) fn has_doubted_for(&mut self, grace: Duration) -> bool {
        self.doubted_since
            .get_or_insert_with(Instant::now)
            .elapsed()
            >= grace
    }
}
