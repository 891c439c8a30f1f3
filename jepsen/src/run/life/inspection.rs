//! The checks after each event.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::StartPosition;

use super::observer::unix_ms;
use super::operator::{Operator, within};
use super::probe::{COMPACTED, EXPIRING, KEPT, PARTITIONS};
use super::schedule::EventKind;
use super::usage;
use crate::check::life::age::{Cleanup, overdue};
use crate::check::life::growth::{Resource, Usage, grown};
use crate::check::life::status::{Condition, Source};
use crate::run::logs::{error_lines, is_explained, without_digits};
use crate::run::schedule::OLDER_COPY;
use crate::run::{key_of, replicas};
use crate::{History, check};

/// A read is repeated for this long, because the balancer may move its partition meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The most anomalies of the history that one event reports.
const ANOMALIES_MAX: usize = 20;

/// What earlier inspections have seen.
#[derive(Default)]
pub struct Inspector {
    measurements: Vec<Usage>,
    grown: BTreeSet<Resource>,
    untruths: BTreeSet<(Source, u64)>,
    /// The anomalies of the last inspection, with the time at which each was first seen. The time
    /// is `None` once the anomaly is reported.
    anomalies: BTreeMap<String, Option<u64>>,
    /// The offset up to which the replicas of each partition have been compared.
    compared: BTreeMap<String, i64>,
    /// The bytes of each broker's log that have been searched.
    log_bytes: BTreeMap<String, usize>,
}

impl Inspector {
    /// Waits for the cluster to settle, and runs every check.
    ///
    /// # Errors
    /// Fails if the cluster does not settle.
    pub async fn inspect(&mut self, operator: &mut Operator) -> Result<()> {
        operator.settle().await?;
        check_ages(operator).await;
        operator.await_true_status(Condition::Sound).await;
        self.check_growth(operator);
        self.compare_replicas(operator).await;
        self.check_history(operator, false).await
    }

    /// The checks that need no working cluster. `kind` is the event since the last call.
    pub async fn review(&mut self, operator: &mut Operator, kind: Option<EventKind>) -> Result<()> {
        operator.evaluate_alerts().await;
        let untruths = operator.observer.timeline().untruths();
        for untruth in untruths {
            if self.untruths.insert((untruth.source, untruth.at_ms)) {
                operator.log(&format!("FAILED status: {}", untruth.text));
                operator
                    .report
                    .add_finding(untruth.at_ms, "status", untruth.text);
            }
        }
        self.check_logs(operator, kind)
    }

    fn check_growth(&mut self, operator: &mut Operator) {
        let usage = usage::highest(operator.site.brokers.values().map(|broker| &broker.process));
        operator
            .report
            .set_usage(operator.site.brokers.len(), usage.clone());
        self.measurements.push(usage);
        for (resource, text) in grown(&self.measurements) {
            if self.grown.insert(resource) {
                operator.fail("growth", text);
            }
        }
    }

    /// Runs the checkers of the clients' history. While the clients run, a reader may simply not
    /// have come far enough, so an anomaly counts only if the next inspection finds it too.
    pub async fn check_history(
        &mut self,
        operator: &mut Operator,
        is_complete: bool,
    ) -> Result<()> {
        let recorder = &operator.observer.recorder;
        let now_ms = recorder.now_ms();
        let history: History = recorder.observed().history.clone();
        let report = tokio::task::spawn_blocking(move || check::all(&history)).await?;
        let earlier = std::mem::take(&mut self.anomalies);
        let mut confirmed = Vec::new();
        for text in report
            .anomalies
            .iter()
            .map(|anomaly| format!("{anomaly:?}"))
        {
            let mut seen_ms = earlier.get(&text).copied().unwrap_or(Some(now_ms));
            if is_complete || earlier.contains_key(&text) {
                confirmed.extend(seen_ms.take().map(|seen_ms| (seen_ms, text.clone())));
            }
            self.anomalies.insert(text, seen_ms);
        }
        for (seen_ms, text) in confirmed.into_iter().take(ANOMALIES_MAX) {
            operator.log(&format!("FAILED history: {text}"));
            operator.report.add_finding(seen_ms, "history", text);
        }
        operator.report.history = is_complete.then_some(report);
        Ok(())
    }

    /// Makes the next comparison of the replicas cover all their records.
    pub fn forget_comparisons(&mut self) {
        self.compared.clear();
    }

    /// Compares the replicas of the records that were appended since the last comparison.
    pub async fn compare_replicas(&mut self, operator: &mut Operator) {
        for topic in KEPT {
            for partition in 0..PARTITIONS {
                let from = self.compared.entry(key_of(topic, partition)).or_default();
                let compare = async || compare(operator, topic, partition, *from).await;
                match within(READ_TIMEOUT, compare).await {
                    Ok(end) => *from = end,
                    Err(error) => operator.fail("replicas", format!("{error:#}")),
                }
            }
        }
    }

    /// Reports each panic and unexplained error once, also those of removed brokers.
    fn check_logs(&mut self, operator: &mut Operator, kind: Option<EventKind>) -> Result<()> {
        let faults = BTreeSet::from_iter(match kind {
            Some(EventKind::OlderCopy) => Some(OLDER_COPY.to_owned()),
            Some(EventKind::FillDisk) => Some("disk-full".to_owned()),
            _ => None,
        });
        let is_expected = |line: &str| is_explained(line, &faults);
        let mut distinct = BTreeSet::new();
        for entry in fs::read_dir(operator.site.dir())?.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.starts_with("broker-") || !name.ends_with(".log") {
                continue;
            }
            let log = fs::read(entry.path())?;
            let from = self.log_bytes.insert(name.clone(), log.len()).unwrap_or(0);
            for (_, line) in error_lines(&String::from_utf8_lossy(&log[from..])) {
                if !is_expected(&line) && distinct.insert(without_digits(&line)) {
                    operator.fail("log", format!("{name}: {line}"));
                }
            }
        }
        Ok(())
    }
}

/// Compares the replicas of a partition from an offset to its end, which it returns.
async fn compare(operator: &Operator, topic: &str, partition: i32, from: i64) -> Result<i64> {
    let admin = operator.admin().await?;
    let end = admin
        .offsets([(topic.to_owned(), partition, StartPosition::Latest)])
        .await?[0]
        .2;
    let described = admin.describe_topic(topic).await?;
    let mut copies = Vec::new();
    for id in &described
        .partition(partition)
        .context("no such partition")?
        .replicas
    {
        let broker = operator
            .site
            .brokers
            .get(id)
            .context("a replica is on no member")?;
        copies.push(replicas::read(&broker.process.address, topic, partition, from..end).await?);
    }
    // A later read also returns the batches that were appended meanwhile.
    let common = copies
        .iter()
        .map(|copy| copy.bytes.len())
        .min()
        .unwrap_or(0);
    ensure!(
        copies
            .iter()
            .all(|copy| copy.bytes[..common] == copies[0].bytes[..common]),
        "the replicas of {topic}-{partition} differ between the offsets {from} and {end}"
    );
    Ok(end)
}

async fn check_ages(operator: &mut Operator) {
    for (topic, cleanup) in [
        (EXPIRING, Cleanup::Retention),
        (COMPACTED, Cleanup::Compaction),
    ] {
        for partition in 0..PARTITIONS {
            let read = async || Ok((unix_ms(), oldest(operator, topic, partition).await?));
            let found = match within(READ_TIMEOUT, read).await {
                Ok((now_ms, oldest)) => overdue(cleanup, &oldest, operator.clocks_right_ms, now_ms),
                Err(error) => Some(format!("cannot be read: {error:#}")),
            };
            if let Some(text) = found {
                operator.fail("age", format!("{topic}-{partition}: {text}"));
            }
        }
    }
}

/// The timestamps of the first two records of a partition, or of more.
async fn oldest(operator: &Operator, topic: &str, partition: i32) -> Result<Vec<i64>> {
    let admin = operator.admin().await?;
    let start = [(topic.to_owned(), partition, StartPosition::Earliest)];
    let mut offset = admin.offsets(start).await?[0].2;
    let mut timestamps = Vec::new();
    while timestamps.len() < 2 {
        let page = admin
            .read(topic, &[(partition, offset)], 4 << 10)
            .await?
            .pop();
        let page = page.context("the response has no partition")?.1?;
        let records = page.batches.iter().flat_map(|batch| &batch.records);
        timestamps.extend(
            records
                .filter(|record| record.offset >= offset)
                .map(|record| record.timestamp_ms),
        );
        if page.batches.is_empty() {
            break;
        }
        offset = page.next_offset;
    }
    Ok(timestamps)
}
