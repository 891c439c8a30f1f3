//! Converts the statistics that brokers report into the console's types.

use std::collections::BTreeMap;
use tidelog_broker::figures::Figure as Told;
use tidelog_broker::figures::cluster::{BrokerState, ClusterState};
use tidelog_broker::peer_calls::{ToldFigures, ToldReplica, ToldSeries, TopicIndex};
use tidelog_client::TopicPartition;
use tidelog_http::figures::{
    Broker, Busy, Cluster, Figure, Late, Replica, Series, Stuck, TopicTraffic,
};

pub fn cluster(state: ClusterState) -> Cluster {
    Cluster {
        id: state.id,
        controller: state.controller.map(|id| id.0),
        topics: state.topics,
        partitions: state.partitions,
        leaderless: (state.leaderless, places(state.first_leaderless)),
        moving: state.moving,
        brokers: state.brokers.into_iter().map(broker).collect(),
    }
}

fn broker(state: BrokerState) -> Broker {
    let endpoint = state.meta.endpoints.first().map(|e| &e.address);
    let (host, port) = endpoint.map_or((&state.meta.host, state.meta.port), |a| (&a.host, a.port));
    Broker {
        id: state.meta.id.0,
        address: match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        },
        rack: state.meta.rack,
        trouble: state.trouble,
        in_maintenance: state.in_maintenance,
        is_leaving: state.is_leaving,
        leads: state.leads,
        replicas: state.replicas,
        told: state.told.map(told),
    }
}

fn told(told: ToldFigures) -> tidelog_http::figures::Told {
    let series = told.series.into_iter();
    let series = series.filter_map(|one| Some((figure(one.figure)?, self::series(one))));
    let busiest = told.busiest.into_iter().map(|one| Busy {
        topic: one.topic,
        records_per_second: one.records.into(),
        bytes_per_second: one.bytes.into(),
    });
    let latest = told.latest.into_iter().map(|one| Late {
        group: one.group,
        lag_records: one.records,
    });
    let stuck = told.stuck.into_iter().map(|one| Stuck {
        group: one.group,
        partition: place(one.at.unwrap_or_default()),
        records: count(one.records),
        trouble: one.trouble,
    });
    tidelog_http::figures::Told {
        version: told.version,
        started_ms: told.started_ms,
        stored_bytes: count(told.stored_bytes),
        disk_total_bytes: count(told.disk_total_bytes),
        disk_free_bytes: count(told.disk_free_bytes),
        reasons: told.reasons,
        notes: told.notes,
        behind: (told.behind as usize, places(told.first_behind)),
        alone: told.alone as usize,
        series: series.collect(),
        busiest: busiest.collect(),
        latest: latest.collect(),
        stuck: stuck.collect(),
    }
}

/// `None` for a metric that this build does not know.
fn figure(number: i32) -> Option<Figure> {
    Some(match Told::try_from(number).ok()? {
        Told::RecordsWritten => Figure::RecordsWritten,
        Told::BytesWritten => Figure::BytesWritten,
        Told::RecordsRead => Figure::RecordsRead,
        Told::BytesRead => Figure::BytesRead,
        Told::Requests => Figure::Requests,
        Told::ProduceP50 => Figure::ProduceP50,
        Told::ProduceP99 => Figure::ProduceP99,
        Told::FetchP50 => Figure::FetchP50,
        Told::FetchP99 => Figure::FetchP99,
        Told::Stored => Figure::Stored,
        Told::Led => Figure::Led,
        Told::Lag => Figure::Lag,
    })
}

fn series(told: ToldSeries) -> Series {
    let values = told.values.into_iter();
    let values = values.map(|value| Some(f64::from(value)).filter(|value| value.is_finite()));
    Series {
        end_ms: told.end_ms,
        step_ms: told.step_ms,
        values: values.collect(),
    }
}

/// A topic's traffic, summed over the leaders of its partitions.
pub fn traffic(told: BTreeMap<i32, Vec<ToldSeries>>) -> Option<TopicTraffic> {
    let mut all = told.into_values().map(sum);
    let (records, bytes) = (all.next()?, all.next()?);
    Some(TopicTraffic { records, bytes })
}

/// A group's lag over time. Former coordinators report the period in which they held the group.
pub fn lag(told: BTreeMap<i32, Vec<ToldSeries>>) -> Option<Series> {
    told.into_values().next().map(sum)
}

fn sum(told: Vec<ToldSeries>) -> Series {
    let all: Vec<Series> = told.into_iter().map(series).collect();
    Series::sum(&all.iter().collect::<Vec<_>>())
}

pub fn replica((broker, at, replica): (i32, TopicIndex, ToldReplica)) -> Replica {
    Replica {
        broker,
        partition: place(at),
        bytes: count(replica.bytes),
    }
}

fn place(place: TopicIndex) -> TopicPartition {
    TopicPartition::new(place.topic, place.partition)
}

fn places(all: Vec<TopicIndex>) -> Vec<TopicPartition> {
    all.into_iter().map(place).collect()
}

pub fn index(place: &TopicPartition) -> TopicIndex {
    TopicIndex {
        topic: place.topic.to_string(),
        partition: place.partition,
    }
}

fn count(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
