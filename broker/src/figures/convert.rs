//! Converts the statistics that brokers send each other to the types of `tidelog-broker-api`.

use crate::peer_calls::{ToldFigures, ToldSeries, TopicIndex};
use tidelog_broker_api::figures::{Busy, Figure, Late, Series, Stuck, Told};
use tidelog_proto_kafka::TopicPartition;

impl From<ToldFigures> for Told {
    fn from(report: ToldFigures) -> Told {
        // A newer broker may report series that this build does not know.
        let known = |one: ToldSeries| Some((Figure::try_from(one.figure).ok()?, one.into()));
        let busiest = report.busiest.into_iter().map(|one| Busy {
            topic: one.topic,
            records_per_second: one.records.into(),
            bytes_per_second: one.bytes.into(),
        });
        let latest = report.latest.into_iter().map(|one| Late {
            group: one.group,
            lag_records: one.records,
        });
        let stuck = report.stuck.into_iter().map(|one| Stuck {
            group: one.group,
            partition: one.at.unwrap_or_default().into(),
            records: signed(one.records),
            trouble: one.trouble,
        });
        let first_behind = report.first_behind.into_iter().map(TopicPartition::from);
        Told {
            version: report.version,
            started_ms: report.started_ms,
            stored_bytes: signed(report.stored_bytes),
            disk_total_bytes: signed(report.disk_total_bytes),
            disk_free_bytes: signed(report.disk_free_bytes),
            reasons: report.reasons,
            notes: report.notes,
            behind: (report.behind as usize, first_behind.collect()),
            alone: report.alone as usize,
            series: report.series.into_iter().filter_map(known).collect(),
            busiest: busiest.collect(),
            latest: latest.collect(),
            stuck: stuck.collect(),
        }
    }
}

impl From<ToldSeries> for Series {
    fn from(series: ToldSeries) -> Series {
        let finite = |value| Some(f64::from(value)).filter(|value| value.is_finite());
        Series {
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

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
