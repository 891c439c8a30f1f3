//! Decides which segments are uploaded and which are dropped, as pure functions.

use std::ops::Range;
use tidelog_broker_metadata::config::remote::{Limits, Tiering};
use tidelog_storage::log::LocalSegment;

/// Smaller uploads wait for more segments.
const OBJECT_BYTES_MIN: u64 = 16 << 20;
/// Segments are joined up to this size.
const OBJECT_BYTES_MAX: u64 = 1 << 30;

/// The offsets of a log that bound an upload.
#[derive(Debug, Clone, Copy)]
pub struct UploadBounds {
    /// The first offset that is not uploaded.
    pub pending: i64,
    pub last_stable: i64,
}

/// The end offset of the next upload, if one is due. A small upload waits up to `join_ms` for more
/// segments.
pub fn upload_end(
    segments: &[LocalSegment],
    bounds: UploadBounds,
    tiering: &Tiering,
    join_ms: i64,
    now_ms: i64,
) -> Option<i64> {
    let eligible = count_beyond(segments, tiering.copy_lag, now_ms);
    let first = segments.partition_point(|segment| segment.end <= bounds.pending);
    let (mut end, mut bytes) = (None, 0);
    for segment in segments.get(first..eligible)? {
        if end.is_some() && bytes + segment.bytes > OBJECT_BYTES_MAX {
            return end;
        }
        if !segment.is_closed || segment.end > bounds.last_stable {
            break;
        }
        end = Some(segment.end);
        bytes += segment.bytes;
    }
    // The clock may have been set back.
    let has_waited = now_ms.abs_diff(segments.get(first)?.written_ms) >= join_ms.unsigned_abs();
    end.filter(|_| bytes >= OBJECT_BYTES_MIN || has_waited)
}

/// Lowers the end of an upload to that of the last segment within `span_ms` of the first record, whose
/// timestamp is `first_ms`. Retention deletes whole objects, so it would keep the first record for as
/// long as the last. The first segment is always included.
pub fn end_within_span(
    segments: &[LocalSegment],
    offsets: Range<i64>,
    first_ms: i64,
    span_ms: i64,
) -> i64 {
    let mut joined = segments
        .iter()
        .skip_while(|segment| segment.end <= offsets.start);
    let Some(first) = joined.next() else {
        return offsets.end;
    };
    // A record may have no timestamp.
    let oldest_ms = if first_ms < 0 {
        first.retention_timestamp
    } else {
        first_ms
    };
    let is_within =
        |segment: &&LocalSegment| segment.retention_timestamp.saturating_sub(oldest_ms) <= span_ms;
    let last = joined.take_while(is_within).last().unwrap_or(first);
    last.end.min(offsets.end)
}

/// The offset below which closed segments are uploaded and beyond the local retention.
pub fn drop_end(
    segments: &[LocalSegment],
    uploaded_end: i64,
    retention: Limits,
    now_ms: i64,
) -> Option<i64> {
    let expired = &segments[..count_beyond(segments, retention, now_ms)];
    let is_droppable = |segment: &&LocalSegment| segment.is_closed && segment.end <= uploaded_end;
    expired
        .iter()
        .take_while(is_droppable)
        .last()
        .map(|s| s.end)
}

/// Counts the leading segments that are as old as the limit, or that as many bytes follow.
fn count_beyond(segments: &[LocalSegment], limits: Limits, now_ms: i64) -> usize {
    let mut later_bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
    let is_beyond = |segment: &&LocalSegment| {
        later_bytes -= segment.bytes;
        let age_ms = now_ms.saturating_sub(segment.timestamp).max(0);
        (0..=age_ms).contains(&limits.ms)
            || u64::try_from(limits.bytes).is_ok_and(|limit| later_bytes >= limit)
    };
    segments.iter().take_while(is_beyond).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_metadata::config::table::TopicValues;
    use tidelog_broker_metadata::config::value::Values as _;

    const MIB: u64 = 1 << 20;
    const NEVER: i64 = i64::MAX;

    /// Segments of ten offsets each, written at the times 10, 20, and so on. The last is active.
    fn segments(mebibytes: &[u64]) -> Vec<LocalSegment> {
        let segment = |(size, n): (&u64, i64)| LocalSegment {
            end: 10 * n,
            bytes: size * MIB,
            timestamp: 10 * n,
            retention_timestamp: 10 * n,
            written_ms: 10 * n,
            is_closed: n < mebibytes.len() as i64,
        };
        mebibytes.iter().zip(1..).map(segment).collect()
    }

    fn tiering(settings: &[(&str, &str)]) -> Tiering {
        let settings = settings
            .iter()
            .map(|(n, v)| ((*n).to_owned(), (*v).to_owned()));
        Tiering::from(&TopicValues::default().with(&settings.collect()))
    }

    #[test]
    fn closed_stable_segments_are_joined_within_the_size_limits() {
        let end = |sizes: &[u64], pending, last_stable, join_ms| {
            let bounds = UploadBounds {
                pending,
                last_stable,
            };
            upload_end(&segments(sizes), bounds, &tiering(&[]), join_ms, 100)
        };
        assert_eq!(end(&[8, 7, 100], 0, NEVER, NEVER), None);
        assert_eq!(end(&[8, 7, 100], 0, NEVER, 90), Some(20));
        assert_eq!(end(&[8, 8, 100], 0, NEVER, NEVER), Some(20));
        assert_eq!(end(&[20, 20, 1], 0, 19, NEVER), Some(10));
        assert_eq!(end(&[20, 20, 1], 0, 9, 0), None);
        assert_eq!(end(&[20, 20, 1], 15, NEVER, NEVER), Some(20));
        assert_eq!(end(&[20, 20, 1], 20, NEVER, 0), None);
        assert_eq!(end(&[600, 400, 100, 1], 0, NEVER, NEVER), Some(20));
        assert_eq!(end(&[2000, 1, 1], 0, NEVER, NEVER), Some(10));
        assert_eq!(end(&[], 0, NEVER, 0), None);
    }

    #[test]
    fn joined_segments_span_no_more_than_the_limit() {
        let end = |offsets, first_ms, span_ms| {
            end_within_span(&segments(&[1; 6]), offsets, first_ms, span_ms)
        };
        assert_eq!(end(0..50, 1, NEVER), 50);
        assert_eq!(end(0..50, 1, 29), 30);
        assert_eq!(end(0..50, 1, 28), 20);
        assert_eq!(end(0..50, 1, 0), 10);
        assert_eq!(end(15..50, 16, 20), 30);
        assert_eq!(end(0..50, -1, 20), 30);
    }

    #[test]
    fn either_copy_lag_makes_a_segment_eligible() {
        let end = |settings: &[(&str, &str)]| {
            let bounds = UploadBounds {
                pending: 0,
                last_stable: NEVER,
            };
            upload_end(&segments(&[1, 1, 1, 1]), bounds, &tiering(settings), 0, 100)
        };
        let (ms, bytes) = ("remote.copy.lag.ms", "remote.copy.lag.bytes");
        assert_eq!(end(&[]), Some(30));
        assert_eq!(end(&[(ms, "80")]), Some(20));
        assert_eq!(end(&[(ms, "-1")]), None);
        assert_eq!(end(&[(ms, "-1"), ("local.retention.ms", "90")]), Some(10));
        assert_eq!(end(&[(ms, "999"), (bytes, "2097152")]), Some(20));
        assert_eq!(
            end(&[(ms, "999"), ("local.retention.bytes", "3145728")]),
            Some(10)
        );
    }

    #[test]
    fn only_uploaded_segments_beyond_the_local_retention_are_dropped() {
        let end = |uploaded, ms, bytes| {
            drop_end(
                &segments(&[1, 1, 1, 1]),
                uploaded,
                Limits { ms, bytes },
                100,
            )
        };
        assert_eq!(end(NEVER, -1, -1), None);
        assert_eq!(end(NEVER, 80, -1), Some(20));
        assert_eq!(end(NEVER, -1, 2 * MIB as i64 + 1), Some(10));
        assert_eq!(end(NEVER, 0, 0), Some(30));
        assert_eq!(end(19, 0, 0), Some(10));
        assert_eq!(end(0, 0, 0), None);
    }
}
