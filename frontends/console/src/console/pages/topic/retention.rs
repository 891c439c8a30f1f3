//! Record retention: what three settings mean together, and which records a change to them deletes.

use super::TopicHeader;
use super::size::records;
use crate::console::format::{count, counted, duration, size};
use crate::console::{PageRequest, Result};
use tidelog_client::StartPosition;
use tidelog_values::clock::now_ms;

const POLICY: &str = "cleanup.policy";
const TIME: &str = "retention.ms";
const SIZE: &str = "retention.bytes";

/// `cleanup.policy`, `retention.ms` and `retention.bytes` of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retention {
    deletes: bool,
    compacts: bool,
    ms: Option<i64>,
    bytes: Option<i64>,
}

impl Retention {
    /// Reads the settings through a lookup by name.
    pub fn of<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Retention {
        let policies = || value(POLICY).unwrap_or_default().split(',').map(str::trim);
        let limit = |name| {
            let limit = value(name)?.trim().parse::<i64>().ok()?;
            Some(limit).filter(|&limit| (0..i64::MAX).contains(&limit))
        };
        Retention {
            deletes: policies().any(|policy| policy == "delete"),
            compacts: policies().any(|policy| policy == "compact"),
            ms: limit(TIME),
            bytes: limit(SIZE),
        }
    }

    /// Whether a setting is one of the three.
    pub fn is_retention_setting(setting: &str) -> bool {
        [POLICY, TIME, SIZE].contains(&setting)
    }

    /// Describes how long the topic keeps its records.
    pub fn describe(&self) -> String {
        let compacted =
            "Only the latest record of each key is kept, and records without a key are rejected.";
        let deleted = match (self.deletes, self.ms, self.bytes) {
            (false, ..) | (_, None, None) => None,
            (_, Some(ms), None) => Some(format!("{} after they were written", duration(ms))),
            (_, None, Some(bytes)) => Some(format!(
                "when their partition is larger than {}, the oldest first",
                size(bytes)
            )),
            (_, Some(ms), Some(bytes)) => Some(format!(
                "{} after they were written, or earlier when their partition is larger than {}",
                duration(ms),
                size(bytes)
            )),
        };
        match (self.compacts, deleted) {
            (false, None) => "Records are kept forever.".to_owned(),
            (false, Some(when)) => format!("Records are deleted {when}."),
            (true, None) => compacted.to_owned(),
            (true, Some(when)) => format!("{compacted} All are deleted {when}."),
        }
    }

    /// Describes the records that this policy deletes but `before` kept; `None` if there are none.
    ///
    /// # Errors
    /// Fails if the offsets cannot be fetched from the partition leaders.
    pub async fn losses(
        &self,
        before: &Retention,
        request: &PageRequest,
        topic: &TopicHeader,
    ) -> Result<Option<String>> {
        let sooner = self
            .time()
            .filter(|&ms| before.time().is_none_or(|old| ms < old));
        let smaller = self
            .size()
            .filter(|&bytes| before.size().is_none_or(|old| bytes < old));
        let begins_to_compact = self.compacts && !before.compacts;
        let mut losses = Vec::new();
        if let Some(ms) = sooner {
            losses.extend(too_old(request, topic, ms).await?);
        }
        losses.extend(smaller.and_then(|bytes| too_large(topic, bytes)));
        let stored: i64 = topic.contents.values().map(records).sum();
        if begins_to_compact && stored > 0 {
            let number = count(stored);
            losses.push(format!(
                "of the {number} records, those with a later record of the same key will be \
                 deleted"
            ));
        }
        let unreported = topic.unreported();
        if unreported > 0 && (sooner.is_some() || smaller.is_some() || begins_to_compact) {
            let partitions = counted(unreported, "partition");
            losses.push(format!(
                "records may be deleted from {partitions} whose leaders are not responding"
            ));
        }
        Ok((!losses.is_empty()).then(|| losses.join("; ")))
    }

    fn time(&self) -> Option<i64> {
        self.ms.filter(|_| self.deletes)
    }

    fn size(&self) -> Option<i64> {
        self.bytes.filter(|_| self.deletes)
    }
}

/// Describes the records that turning tiering off deletes. A follower may have dropped more
/// segments than the leader, so everything that was uploaded is at stake.
pub fn remote_losses(topic: &TopicHeader) -> Option<String> {
    let is_known = topic.tiered.len() == topic.info.partitions.len();
    let bytes: i64 = topic.tiered.values().map(|size| size.remote_bytes).sum();
    let lost = "will be deleted from remote storage, with all records that a replica no longer \
                has on its disk";
    match is_known {
        true => (bytes > 0).then(|| format!("{} {lost}", size(bytes))),
        false => Some(format!("the topic's objects {lost}")),
    }
}

/// Describes the records older than `ms`.
async fn too_old(request: &PageRequest, topic: &TopicHeader, ms: i64) -> Result<Option<String>> {
    let time = StartPosition::Timestamp((now_ms() - ms).max(0));
    let positions = topic.contents.keys();
    let positions =
        positions.map(|topic_partition| (topic.name().to_owned(), topic_partition.partition, time));
    let positions: Vec<_> = positions.collect();
    let kept = request.admin().await?.offsets(positions).await?.into_iter();
    let older = kept.filter_map(|(_, partition, first)| {
        let stored = topic.contents_of(partition)?;
        Some((first.min(stored.end_offset) - stored.start_offset).max(0))
    });
    let older: i64 = older.sum();
    let age = duration(ms);
    let message = || {
        format!(
            "{} older than {age} will be deleted",
            counted(older, "record")
        )
    };
    Ok((older > 0).then(message))
}

/// Describes the partitions larger than `bytes`.
fn too_large(topic: &TopicHeader, bytes: i64) -> Option<String> {
    // Uploaded segments that are still local count twice, so no deletion goes unannounced.
    let sizes = || {
        topic.contents.iter().map(|(key, stored)| {
            let remote = topic.tiered.get(key).map_or(0, |size| size.remote_bytes);
            Some(stored.bytes? + remote)
        })
    };
    let limit = size(bytes);
    if sizes().any(|size| size.is_none()) {
        return Some(format!(
            "the oldest records of partitions larger than {limit} will be deleted, if there are any"
        ));
    }
    let larger = sizes().flatten().filter(|&size| size > bytes).count();
    let partitions = counted(larger, "partition");
    let message =
        || format!("the oldest records of {partitions} larger than {limit} will be deleted");
    (larger > 0).then(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(policy: &str, ms: &str, bytes: &str) -> String {
        let value = |name: &str| match name {
            POLICY => Some(policy),
            TIME => Some(ms),
            SIZE => Some(bytes),
            _ => None,
        };
        Retention::of(value).describe()
    }

    #[test]
    fn retention_is_described_in_one_or_two_sentences() {
        for (policy, ms, bytes, expected) in [
            (
                "delete",
                "604800000",
                "-1",
                "deleted 7 days after they were written.",
            ),
            ("delete", "-1", "-1", "kept forever"),
            ("", "604800000", "1073741824", "kept forever"),
            (
                "delete",
                "-1",
                "1073741824",
                "larger than 1 GiB, the oldest first",
            ),
            (
                "delete",
                "3600000",
                "1048576",
                "1 hour after they were written, or earlier",
            ),
            (
                "compact",
                "604800000",
                "-1",
                "records without a key are rejected.",
            ),
            (
                "compact,delete",
                "86400000",
                "-1",
                "All are deleted 1 day after",
            ),
        ] {
            let text = words(policy, ms, bytes);
            assert!(text.contains(expected), "{policy} {ms} {bytes}: {text}");
        }
        assert!(!words("compact", "604800000", "-1").contains("7 days"));
    }
}
