//! Converts the statistics that brokers send each other to the types of `tidelog-broker-api`.

use super::{StatSeries, StatsResponse, TopicIndex};
use tidelog_broker_api::health::{HealthCode, HealthLine};
use tidelog_broker_api::stats::{
    BlockedDeadLetters, BrokerReport, BusyTopic, LaggingGroup, Metric, Series,
};
use tidelog_proto_kafka::TopicPartition;

impl From<StatsResponse> for BrokerReport {
    fn from(report: StatsResponse) -> BrokerReport {
        // A newer broker may report series that this build does not know.
        let known = |one: StatSeries| Some((Metric::try_from(one.stat).ok()?, one.into()));
        let busiest = report.busiest.into_iter().map(|one| BusyTopic {
            topic: one.topic,
            records_per_second: one.records.into(),
            bytes_per_second: one.bytes.into(),
        });
        let latest = report.most_lagging.into_iter().map(|one| LaggingGroup {
            group: one.group,
            lag_records: one.records,
        });
        let stuck = report.stuck.into_iter().map(|one| BlockedDeadLetters {
            group: one.group,
            partition: one.at.unwrap_or_default().into(),
            records: signed(one.records),
            error: one.error,
        });
        let first_behind = report
            .first_under_replicated
            .into_iter()
            .map(TopicPartition::from);
        BrokerReport {
            version: report.version,
            started_ms: report.started_ms,
            stored_bytes: signed(report.stored_bytes),
            disk_total_bytes: signed(report.disk_total_bytes),
            disk_free_bytes: signed(report.disk_free_bytes),
            reasons: with_codes(report.reasons, report.reason_texts),
            notes: with_codes(report.notes, report.note_texts),
            under_replicated: (report.under_replicated as usize, first_behind.collect()),
            sole_in_sync: report.single_in_sync as usize,
            series: report.series.into_iter().filter_map(known).collect(),
            busiest: busiest.collect(),
            most_lagging: latest.collect(),
            blocked_dead_letters: stuck.collect(),
            client_memory: report.client_memory,
            copies: report.copies,
        }
    }
}

impl From<StatSeries> for Series {
    fn from(series: StatSeries) -> Series {
        let finite = |value| Some(f64::from(value)).filter(|value| value.is_finite());
        Series {
            complete_from_ms: 0,
            end_ms: series.end_ms,
            step_ms: series.step_ms,
            values: series.values.into_iter().map(finite).collect(),
        }
    }
}

impl From<TopicIndex> for TopicPartition {
    fn from(index: TopicIndex) -> TopicPartition {
        TopicPartition::new(index.topic, index.partition)
    }
}

fn with_codes(lines: Vec<HealthLine>, texts: Vec<String>) -> Vec<HealthLine> {
    match lines.is_empty() {
        true => HealthCode::Other.lines(texts),
        false => lines,
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
