//! Builds a broker's statistics report.

use super::Collector;
use crate::blocking::blocking;
use crate::cluster::Cluster;
use crate::health::Health;
use crate::peer_calls::{
    AskFigures, FiguresAsked, ReplicasAsked, ToldFigures, ToldReplica, ToldStuck, TopicIndex,
};
use std::collections::BTreeMap;
use tidelog_replication::GroupId;

/// The most partitions that a report lists by name.
pub const NAMED_MAX: usize = 20;

/// Handles a statistics request from this broker or another one.
pub fn answer(collector: &Collector, asked: AskFigures) -> ToldFigures {
    match asked.asked {
        Some(FiguresAsked::Broker(())) => of_broker(collector),
        Some(FiguresAsked::Topic(name)) => {
            let image = collector.cluster.metadata.load();
            let id = image.topic(&name).map(|topic| topic.id);
            ToldFigures {
                series: id.map_or_else(Vec::new, |id| collector.history.of_topic(id)),
                ..ToldFigures::default()
            }
        }
        Some(FiguresAsked::Group(name)) => ToldFigures {
            series: collector.history.of_group(&name),
            ..ToldFigures::default()
        },
        Some(FiguresAsked::Replicas(asked)) => ToldFigures {
            replicas: replicas(&collector.cluster, &asked),
            ..ToldFigures::default()
        },
        None => ToldFigures::default(),
    }
}

fn of_broker(collector: &Collector) -> ToldFigures {
    let cluster = &collector.cluster;
    // Slow with thousands of partitions.
    let health = blocking(|| Health::of(cluster));
    let partitions = health.partitions;
    let (disk_total_bytes, disk_free_bytes) = cluster.disk_space();
    let (busiest, latest) = collector.history.first(&cluster.metadata.load());
    ToldFigures {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started_ms: collector.history.started_ms,
        stored_bytes: cluster
            .node
            .partitions()
            .iter()
            .map(|p| p.log().size_bytes())
            .sum(),
        disk_total_bytes,
        disk_free_bytes,
        reasons: health.reasons,
        notes: health.notes,
        behind: partitions.behind,
        first_behind: partitions.first_behind,
        alone: partitions.alone,
        series: collector.history.series(),
        busiest,
        latest,
        stuck: stuck(collector),
        replicas: Vec::new(),
    }
}

fn stuck(collector: &Collector) -> Vec<ToldStuck> {
    let image = collector.cluster.metadata.load();
    let stuck = collector.shares.dead_letters.stuck().into_iter();
    let stuck = stuck.filter_map(|(source, stuck)| {
        Some(ToldStuck {
            at: Some(TopicIndex {
                topic: image.topic_by_id(source.topic)?.name.clone(),
                partition: source.partition,
            }),
            group: source.group,
            records: stuck.count as u64,
            trouble: stuck.trouble,
        })
    });
    // One entry for each queue and cause, so that a queue's partitions do not crowd out others.
    let mut merged: BTreeMap<(String, String), ToldStuck> = BTreeMap::new();
    for one in stuck {
        let entry = merged.entry((one.group.clone(), one.trouble.clone()));
        entry
            .and_modify(|all| all.records += one.records)
            .or_insert(one);
    }
    merged.into_values().take(NAMED_MAX).collect()
}

fn replicas(cluster: &Cluster, asked: &ReplicasAsked) -> Vec<ToldReplica> {
    let replicas = asked.groups.iter().filter_map(|group| {
        let replica = cluster.node.partition(GroupId(*group))?;
        Some(ToldReplica {
            group: *group,
            bytes: replica.log().size_bytes(),
            start: replica.log().log_start_offset(),
            end: replica.log().log_end_offset(),
        })
    });
    replicas.collect()
}
