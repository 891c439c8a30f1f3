//! Share group metrics for the partitions that this broker leads. There is one series per group and
//! topic, regardless of the number of members and partitions.

use super::quotas::escaped;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use tidelog_broker_queues::discards_of;
use tidelog_broker_services::broker::Broker;
use tidelog_broker_services::shares::SharePartitionStatus;
use tidelog_messaging::{DiscardReason, Discards};
use tidelog_values::clock::now_ms;
use uuid::Uuid;

/// The totals of one group over all partitions of one topic.
#[derive(Debug, Default, PartialEq)]
pub struct QueueTotals {
    lag: i64,
    in_flight: usize,
    awaiting_redelivery: usize,
    /// The age of the oldest acquisition lock.
    oldest_lock_ms: i64,
    redelivered: u64,
    acknowledged: u64,
    rejected: u64,
    exhausted: u64,
    lost: u64,
    dead_letters: u64,
    pending_dead_letters: usize,
    discarded: Discards,
}

impl QueueTotals {
    fn add(&mut self, status: &SharePartitionStatus, (now_ms, lock_ms): (i64, i64)) {
        self.lag += status.lag;
        self.in_flight += status.in_flight;
        self.awaiting_redelivery += status.released;
        let locked_ms = status.lock_end_ms.map_or(0, |end| now_ms - (end - lock_ms));
        self.oldest_lock_ms = self.oldest_lock_ms.max(locked_ms);
        self.redelivered += status.totals.redelivered;
        self.acknowledged += status.totals.acknowledged;
        self.rejected += status.totals.rejected;
        self.exhausted += status.totals.exhausted;
        self.lost += status.totals.lost;
        self.dead_letters += status.totals.dead_letters;
        self.pending_dead_letters += status.dead;
        self.discarded += discards_of(&status.totals);
    }
}

type Read = fn(&QueueTotals) -> Vec<(String, String)>;

/// Name, type, help text, and the values with their labels in addition to group and topic.
pub const METRICS: [(&str, &str, &str, Read); 9] = [
    (
        "share_group_lag",
        "gauge",
        "Records that a share group has not yet acknowledged or archived",
        |totals| vec![(String::new(), totals.lag.to_string())],
    ),
    (
        "share_group_in_flight",
        "gauge",
        "Records acquired by members of a share group",
        |totals| vec![(String::new(), totals.in_flight.to_string())],
    ),
    (
        "share_group_released",
        "gauge",
        "Released records waiting for redelivery",
        |totals| vec![(String::new(), totals.awaiting_redelivery.to_string())],
    ),
    (
        "share_group_oldest_lock_seconds",
        "gauge",
        "Age of the oldest acquisition lock",
        |totals| {
            vec![(
                String::new(),
                format!("{:.3}", totals.oldest_lock_ms as f64 / 1000.0),
            )]
        },
    ),
    (
        "share_group_dead_letters_waiting",
        "gauge",
        "Archived records whose dead letters are not written yet",
        |totals| vec![(String::new(), totals.pending_dead_letters.to_string())],
    ),
    (
        "share_group_redeliveries",
        "counter",
        "Records redelivered",
        |totals| vec![(String::new(), totals.redelivered.to_string())],
    ),
    (
        "share_group_completed",
        "counter",
        "Records that a share group has finished, by outcome: rejected and exhausted records \
         were archived, lost records were deleted before they were acknowledged",
        |totals| {
            vec![
                (
                    ",how=\"acknowledged\"".to_owned(),
                    totals.acknowledged.to_string(),
                ),
                (",how=\"rejected\"".to_owned(), totals.rejected.to_string()),
                (
                    ",how=\"exhausted\"".to_owned(),
                    totals.exhausted.to_string(),
                ),
                (",how=\"lost\"".to_owned(), totals.lost.to_string()),
            ]
        },
    ),
    (
        "share_group_discarded",
        "counter",
        "Confirmed messages that a declared queue has discarded, by reason",
        |totals| {
            let label = |reason: DiscardReason| format!(",reason=\"{}\"", reason.name());
            let all = totals.discarded.iter();
            Vec::from_iter(all.map(|(reason, count)| (label(reason), count.to_string())))
        },
    ),
    (
        "share_group_dead_letters",
        "counter",
        "Dead letters written",
        |totals| vec![(String::new(), totals.dead_letters.to_string())],
    ),
];

pub fn render(text: &mut String, broker: &Broker) {
    let (shares, cluster) = (&broker.shares, &broker.cluster);
    let (image, settings, now_ms) = (cluster.metadata.load(), cluster.settings(), now_ms());
    let mut all: BTreeMap<(String, Uuid), QueueTotals> = BTreeMap::new();
    for (source, status) in shares.statuses() {
        let lock_ms = settings.group(&source.group).share_record_lock_duration_ms;
        let totals = all.entry((source.group, source.topic)).or_default();
        totals.add(&status, (now_ms, lock_ms.into()));
    }
    let named = all.into_iter().filter_map(|((group, topic), totals)| {
        let topic = image.topic_by_id(topic)?;
        let labels = format!(
            "group=\"{}\",topic=\"{}\"",
            escaped(&group),
            escaped(&topic.name)
        );
        Some((labels, totals))
    });
    write(text, &named.collect::<Vec<_>>());
}

fn write(text: &mut String, all: &[(String, QueueTotals)]) {
    if all.is_empty() {
        return;
    }
    for (name, kind, help, read) in METRICS {
        let _ = writeln!(
            text,
            "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} {kind}"
        );
        let end = if kind == "counter" { "_total" } else { "" };
        for (labels, totals) in all {
            for (more, value) in read(totals) {
                let _ = writeln!(text, "tidelog_{name}{end}{{{labels}{more}}} {value}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_storage::log::ShareTotals;

    #[test]
    fn partitions_of_a_topic_are_one_series() {
        let status = |lag, lock_end_ms, rejected| SharePartitionStatus {
            lag,
            in_flight: 2,
            lock_end_ms,
            totals: ShareTotals {
                rejected,
                ..ShareTotals::default()
            },
            ..SharePartitionStatus::default()
        };
        let mut totals = QueueTotals::default();
        let now = (100_000, 30_000);
        totals.add(&status(5, Some(110_000), 1), now);
        totals.add(&status(7, Some(129_000), 2), now);
        totals.add(&status(0, None, 0), now);
        let mut text = String::new();
        write(&mut text, &[]);
        assert_eq!(text, "");
        write(&mut text, &[("group=\"g\"".to_owned(), totals)]);
        for line in [
            "tidelog_share_group_lag{group=\"g\"} 12\n",
            "tidelog_share_group_in_flight{group=\"g\"} 6\n",
            "tidelog_share_group_oldest_lock_seconds{group=\"g\"} 20.000\n",
            "tidelog_share_group_completed_total{group=\"g\",how=\"rejected\"} 3\n",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }
}
