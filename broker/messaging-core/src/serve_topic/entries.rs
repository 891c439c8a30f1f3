//! The leader's part of [`tidelog_messaging::Streams`]: append times, ids and trims.

use super::{Log, removals};
use crate::serve::{offset_at, produce_in_epoch};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::ops::Range;
use tidelog_broker_cluster::rpc::{QueueReply, QueueStatus};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_queues::{Source as _, gaps};
use tidelog_messaging::{EntryId, Trim};
use tidelog_storage::log::{DeletedRange, Deletion};

/// The name of the writer whose lock makes the trims of a partition run one at a time.
const TRIMMER: &str = "\0trim";

/// The most offsets that a trim reads only to report how many entries it has removed.
const COUNTED_MAX: i64 = 100_000;

impl Log {
    pub(super) fn has_append_time(&self) -> bool {
        self.broker
            .cluster
            .settings()
            .topic(&self.topic)
            .log_append_time
    }

    /// Appends the batch, and reports its time in the log.
    pub(super) fn append_in_time(
        &self,
        batch: Bytes,
        epoch: Option<i32>,
    ) -> BoxFuture<'static, QueueReply> {
        let Some(replica) = self.replica() else {
            return QueueReply::of(QueueStatus::Retry, "the broker does not lead the partition")
                .ready();
        };
        let reply = produce_in_epoch(&self.broker, &self.topic, (self.partition, epoch), batch);

        Box::pin(reply.map(move |mut reply| {
            if reply.status() == QueueStatus::Ok {
                // A repeated batch keeps the time of its first append.
                reply.append_time_ms = replica
                    .partition
                    .append_time_at(reply.next_offset)
                    .unwrap_or(reply.append_time_ms);
            }
            reply
        }))
    }

    pub(super) async fn locate(self, ids: Vec<EntryId>) -> Option<QueueReply> {
        let (replica, mut source) = self.open().await?;
        let ((start, end), mut reply) = (source.bounds(), QueueReply::ok());
        let (has_append_time, end) = (self.has_append_time(), end.max(start));
        for id in ids {
            let (offset, time_ms) = (id.offset(), i64::try_from(id.time_ms).unwrap_or(i64::MAX));
            let mut has_time = |at: i64| {
                (start..end).contains(&at)
                    && matches!(source.record(at), Ok(Some(record)) if record.timestamp_ms == time_ms)
            };
            let found = match (has_append_time, time_ms) {
                (false, 0) => offset,
                (false, _) | (true, i64::MAX) => end,
                (true, 0) => start,
                // A reader that continues from an entry misses nothing, even if times have
                // decreased.
                _ if has_time(offset - 1) || has_time(offset) => offset,
                _ => {
                    let first = offset_at(&self.broker, &replica.partition, time_ms)
                        .await
                        .ok()?;
                    let later = offset_at(&self.broker, &replica.partition, time_ms + 1)
                        .await
                        .ok()?;
                    offset.max(first.unwrap_or(end)).min(later.unwrap_or(end))
                }
            };
            reply.offsets.push(found.clamp(start, end));
        }
        Some(reply)
    }

    /// Returns the reason why the topic cannot be trimmed, if there is one. The rules are those of
    /// Kafka's DeleteRecords.
    pub(super) fn trim_refusal(&self) -> Option<String> {
        let cluster = &self.broker.cluster;
        if let Some(mirror) = cluster.metadata.load().following_mirror(&self.topic.name) {
            return mirror.read_only_reason();
        }
        let config = cluster.settings().topic(&self.topic);
        (!config.delete && config.retention_consumed_ms.is_none())
            .then(|| "entries cannot be removed from a compacted topic".to_owned())
    }

    pub(super) async fn trim(self, mut trim: Trim) -> Option<QueueReply> {
        if let Some(reason) = self.trim_refusal() {
            return Some(QueueReply::of(QueueStatus::Invalid, reason));
        }
        let (replica, mut source) = self.open().await?;
        let ((start, end), key) = (source.bounds(), (self.topic.id, self.partition));
        let log = replica.partition.log();
        let (streams, mut has_gaps) = (&self.broker.queues.streams, source.markers_end() > start);
        let counted = |gap: Range<i64>| {
            gap.end - gap.start - log.with_deleted(|deleted| deleted.count_within(gap))
        };
        if trim.kept > 0 {
            // The records of an open transaction may never become entries.
            let end = trim.before.saturating_add(trim.kept).min(end);
            let exists = |id| {
                self.broker
                    .cluster
                    .metadata
                    .load()
                    .topic_by_id(id)
                    .is_some()
            };
            let gaps = streams.gaps((key.0, key.1, replica.epoch), exists);
            let mut gaps = gaps.lock().await;
            let undeleted = |count| log.with_deleted(|deleted| deleted.start_keeping(count, end));
            trim.before = gaps
                .start_keeping(&mut source, (trim.kept, end), undeleted, counted)
                .ok()?;
            has_gaps |= !gaps.is_empty();
        }
        let target = trim.start_of(start..end);
        if let Some(mut call) = trim.call_id.map(removals::call) {
            call.trim_below = target;
            if has_gaps && target - start <= COUNTED_MAX {
                let gaps = blocking(|| gaps::find(&mut source, start..target)).unwrap_or_default();
                call.gaps = Vec::from_iter(gaps.into_iter().map(|gap| DeletedRange {
                    start: gap.start,
                    end: gap.end,
                }));
            }
            let deletion = Deletion {
                log_start: start,
                call: Some(call),
                ..Deletion::default()
            };
            return removals::commit(&replica.partition, deletion).await;
        }
        if target == start {
            return Some(QueueReply::ok());
        }
        let removed = streams.request_trim(key, target).max(start)..target;
        let mut absent = log.with_deleted(|deleted| deleted.count_within(removed.clone()));
        if has_gaps && removed.end - removed.start <= COUNTED_MAX {
            let gaps = blocking(|| gaps::find(&mut source, removed.clone())).unwrap_or_default();
            absent += gaps.into_iter().map(counted).sum::<i64>();
        }
        let _turn = self
            .broker
            .topic_logs
            .turn((key.0, key.1, TRIMMER.to_owned()))
            .await;
        let mut result = Ok(());
        let mut reached = source.bounds().0;
        if reached < target {
            reached = streams.request_trim(key, target).max(target);
            result = replica.partition.propose_log_start(reached).await.map(drop);
        }
        streams.end_trims(key, reached);
        result.ok()?;
        Some(QueueReply {
            next_offset: (removed.end - removed.start - absent).max(0),
            ..QueueReply::ok()
        })
    }
}
