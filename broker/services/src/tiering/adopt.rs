//! Finds the objects of a recovered partition, and makes them the beginning of its log.

use super::cut::{Found, Limits};
use super::replica::{Replica, TaskError};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::ops::Range;
use tidelog_broker_cluster::remote::{Activity, Bucket, PartitionKey, RemoteError};
use tidelog_remote::ObjectInfo;
use tidelog_storage::log::{Adoption, CutTransaction, RemoteChange, RemoteRange};

const CONCURRENT_FOOTERS: usize = 16;

/// The records of a partition that the store has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    pub start_offset: i64,
    /// By ascending end. `bytes` is the size of the whole object, and `retention_timestamp` the time
    /// of its upload.
    pub ranges: Vec<RemoteRange>,
    /// The log start offset at the last upload. Records from here up to `start_offset` have expired
    /// since, or are lost.
    pub uploaded_start: i64,
    /// The transactions that are cut at the end, once they are searched for.
    pub cut: Found,
    /// The latest time by which retention judges any object that [`Contents::verify`] has read.
    pub newest_ms: Option<i64>,
    /// The offsets of the objects that [`Contents::verify`] has found corrupt.
    corrupt: Vec<Range<i64>>,
}

impl Contents {
    pub async fn read(bucket: &Bucket, partition: PartitionKey) -> Result<Contents, RemoteError> {
        let mut ranges = cover(&bucket.list(&partition.prefix()).await?.objects);
        let Some(&last) = ranges.last() else {
            return Ok(Contents::default());
        };
        let uploaded_start = match bucket.inspect(partition, last).await {
            Ok((_, footer)) => footer.log_start_offset.clamp(0, last.end - 1),
            Err(error) if error.is_loss() => ranges[0].base,
            Err(error) => return Err(error),
        };
        ranges.retain(|range| range.end > uploaded_start);
        let first = ranges.first().map_or(0, |range| range.base);
        Ok(Contents {
            start_offset: first.max(uploaded_start),
            ranges,
            uploaded_start,
            ..Contents::default()
        })
    }

    pub fn end_offset(&self) -> i64 {
        self.ranges.last().map_or(0, |range| range.end)
    }

    /// Reads the footers of the newest `count` objects, and notes those that are corrupt.
    pub async fn verify(
        &mut self,
        bucket: &Bucket,
        partition: PartitionKey,
        count: usize,
    ) -> Result<(), RemoteError> {
        let newest = self.ranges[self.ranges.len().saturating_sub(count)..].to_vec();
        let inspect = |range| async move { (range, bucket.inspect(partition, range).await) };
        let mut inspected = stream::iter(newest)
            .map(inspect)
            .buffered(CONCURRENT_FOOTERS);
        while let Some((range, result)) = inspected.next().await {
            match result {
                Err(error) if error.is_loss() => {
                    self.corrupt
                        .push(range.base.max(self.start_offset)..range.end);
                }
                other => self.newest_ms = self.newest_ms.max(Some(other?.0.retention_timestamp)),
            }
        }
        Ok(())
    }

    /// The offsets after the start that no object holds, or only a corrupt one.
    pub fn gaps(&self) -> Vec<Range<i64>> {
        let between = self.ranges.windows(2).map(|pair| pair[0].end..pair[1].base);
        let all = between.chain(self.corrupt.iter().cloned());
        let mut gaps: Vec<_> = all.filter(|gap| !gap.is_empty()).collect();
        gaps.sort_unstable_by_key(|gap| gap.start);
        gaps
    }
}

/// Selects objects that hold every offset that any of them holds.
///
/// It goes backwards, because each upload began where a listed object ended. Unless objects are
/// lost, that leaves the orphans out, and no two ranges overlap.
fn cover(objects: &[ObjectInfo]) -> Vec<RemoteRange> {
    let parse = |object: &ObjectInfo| {
        Some(RemoteRange {
            bytes: object.bytes,
            retention_timestamp: object.modified_ms,
            ..RemoteRange::from_object_name(&object.name)?
        })
    };
    let mut all: Vec<RemoteRange> = objects.iter().filter_map(parse).collect();
    // Of equal ranges the newest comes last: it may replace a corrupt one.
    all.sort_unstable_by_key(|r| (r.end, -r.base, r.retention_timestamp));
    let mut chosen: Vec<RemoteRange> = Vec::new();
    // Of the objects that end after the cover begins, the one that begins first.
    let mut overlapping: Option<RemoteRange> = None;
    loop {
        let begin = chosen.last().map_or(i64::MAX, |range| range.base);
        while let Some(range) = all.pop_if(|range| range.end > begin) {
            overlapping = overlapping.filter(|o| o.base <= range.base).or(Some(range));
        }
        let overlap = overlapping.filter(|range| range.base < begin);
        let adjacent = all.pop_if(|range| range.end == begin || overlap.is_none());
        let Some(range) = adjacent.or(overlap) else {
            break;
        };
        while chosen.pop_if(|later| later.end <= range.end).is_some() {}
        chosen.push(range);
    }
    chosen.reverse();
    chosen
}

/// Proposes the objects of the partition as the first entry of its log.
pub async fn adopt(replica: &Replica) -> Result<(), TaskError> {
    // Without this check, a broker with a wrong URL would adopt nothing.
    let described =
        super::description::Description::read(&replica.bucket, replica.topic.id).await?;
    let key = super::description::key(replica.topic.id);
    described.ok_or(RemoteError::Missing { key })?;
    let adoption = find_objects(replica).await?;
    let (start, end) = (adoption.start_offset, adoption.end_offset());
    replica.propose(RemoteChange::Adopted(adoption)).await?;
    tracing::info!(
        "{}: recovered from remote storage, with start offset {start} and end offset {end}",
        replica.name()
    );
    Ok(())
}

/// The objects with which the partition's log can begin.
pub async fn find_objects(replica: &Replica) -> Result<Adoption, RemoteError> {
    let contents = Contents::read(&replica.bucket, replica.key()).await?;
    let described = stream::iter(contents.ranges).map(|range| describe(replica, range));
    let described: Vec<_> = described.buffered(CONCURRENT_FOOTERS).try_collect().await?;
    let (ranges, earlier_cuts): (Vec<_>, Vec<_>) = described.into_iter().unzip();
    let mut adoption = Adoption {
        start_offset: contents.start_offset,
        ranges,
        ..Adoption::default()
    };
    let image = replica.cluster.metadata.load_full();
    // A mirror gets the markers from its source.
    let found = match image.following_mirror(&replica.topic.name) {
        Some(_) => Found::default(),
        None => {
            let searcher = replica.searcher(Limits::quick(replica.topic.partitions.len()));
            searcher.find(&adoption.ranges, true).await?
        }
    };
    adoption.cut = earlier_cuts.concat();
    adoption.cut.extend(found.transactions);
    adoption.is_searched = !found.is_partial;
    Ok(adoption)
}

/// Completes a range from its footer, and returns the cut transactions whose markers it has. A corrupt
/// object is listed too, so that reading or searching it fails instead of skipping its records.
async fn describe(
    replica: &Replica,
    range: RemoteRange,
) -> Result<(RemoteRange, Vec<CutTransaction>), RemoteError> {
    let mut cut = Vec::new();
    let range = match replica.bucket.inspect(replica.key(), range).await {
        Ok((range, footer)) => {
            cut = footer.transactions.unwrap_or_default().cut;
            range
        }
        Err(error) if error.is_loss() => {
            replica
                .bucket
                .status
                .record_failure(Activity::Maintenance, &error);
            RemoteRange {
                first_timestamp: -1,
                max_timestamp: i64::MAX,
                ..range
            }
        }
        Err(error) => return Err(error),
    };
    let range = RemoteRange {
        is_adopted: true,
        ..range
    };
    Ok((range, cut))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn cover_of(offsets: &[(i64, i64)]) -> Vec<(i64, i64)> {
        let object = |&(base, end): &(i64, i64)| ObjectInfo {
            name: RemoteRange {
                base,
                end,
                ..RemoteRange::default()
            }
            .object_name(),
            bytes: 1,
            modified_ms: 0,
        };
        let objects: Vec<ObjectInfo> = offsets.iter().map(object).collect();
        cover(&objects)
            .iter()
            .map(|range| (range.base, range.end))
            .collect()
    }

    #[test]
    fn orphans_are_used_only_in_place_of_lost_objects() {
        let listed = [(0, 10), (10, 20), (20, 30)];
        let orphans = [(0, 12), (10, 15), (10, 25)];
        assert_eq!(cover_of(&[listed, orphans].concat()), listed);
        assert_eq!(
            cover_of(&[(0, 10), (10, 25), (20, 30)]),
            [(0, 10), (10, 25), (20, 30)]
        );
        assert_eq!(
            cover_of(&[(0, 10), (10, 15), (20, 30)]),
            [(0, 10), (10, 15), (20, 30)]
        );
    }

    proptest! {
        #[test]
        fn the_cover_holds_every_stored_offset_in_order(
            objects in prop::collection::vec((0..40_i64, 1..15_i64), 0..12),
        ) {
            let all: Vec<_> = objects.iter().map(|(base, length)| (*base, base + length)).collect();
            let offsets = |ranges: &[(i64, i64)]| -> BTreeSet<i64> {
                ranges.iter().flat_map(|(base, end)| *base..*end).collect()
            };
            let cover = cover_of(&all);
            prop_assert_eq!(offsets(&cover), offsets(&all));
            prop_assert!(cover.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1), "{:?}", cover);
        }
    }
}
