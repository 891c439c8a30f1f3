//! Finds what an operator must know before the cluster is used in production.
//!
//! `redundancy` and the feature levels come from the local metadata. Each broker reports on its own
//! settings and machine, and `clocks` compares the times in those reports. `recovery` reports on lost
//! data directories.

mod clocks;
mod conflicts;
mod damage;
mod dead_letters;
mod erasures;
pub(super) mod network;
mod principals;
mod queue_settings;
pub mod recovery;
mod redundancy;
mod reserved_names;
mod write_faults;

use super::Collector;
use super::cluster::query;
use clocks::ClockReading;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_api::stats::Finding;
use tidelog_broker_cluster::rpc::{BrokerFinding, StatsQuery};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::features::FEATURES;
use tidelog_replication::BrokerId;
use tidelog_values::clock::now_ms;

/// Runs all checks. A finding names a topic only if it `is_visible` to the user.
pub async fn run(
    collector: &Collector,
    is_visible: &(dyn Fn(&str) -> bool + Sync),
) -> Vec<Finding> {
    let cluster = &collector.cluster;
    let image = cluster.metadata.load_full();
    // Slow with thousands of partitions.
    let mut findings = blocking(|| redundancy::check(cluster, &image, is_visible));
    findings.extend(blocking(|| {
        queue_settings::check(cluster, &image, is_visible)
    }));
    findings.extend(blocking(|| dead_letters::check(&image, is_visible)));
    findings.extend(blocking(|| principals::check(&image)));
    findings.extend(erasures::check(&image, is_visible));
    findings.extend(principals::check_unconfirmed(&image));
    findings.extend(reserved_names::check(cluster, &image, is_visible));
    let of_recovery = recovery::check(cluster, is_visible);
    let (of_brokers, of_recovery, of_damage, shortage) = tokio::join!(
        ask_brokers(collector, &image),
        of_recovery,
        damage::check(cluster, is_visible),
        collector.balancer.shortage()
    );
    findings.extend(of_brokers.into_iter().chain(of_recovery).chain(of_damage));
    findings.extend(redundancy::overlapping_maintenance(&image));
    shortage.add_to_check(&mut findings);
    findings.extend(old_feature_levels(&image));
    findings.sort_by(|a, b| a.check.cmp(&b.check));
    findings
}

/// Runs only the checks whose findings `cluster status` shows.
pub async fn status(
    collector: &Collector,
    is_visible: &(dyn Fn(&str) -> bool + Sync),
) -> Vec<Finding> {
    let of_recovery = recovery::check(&collector.cluster, is_visible);
    let of_damage = damage::check(&collector.cluster, is_visible);
    let (mut findings, of_damage, shortage) =
        tokio::join!(of_recovery, of_damage, collector.balancer.shortage());
    findings.extend(
        of_damage
            .into_iter()
            .filter(|it| it.check == damage::UNREPAIRED),
    );
    findings.extend(redundancy::overlapping_maintenance(
        &collector.cluster.metadata.load(),
    ));
    shortage.add_to_status(&mut findings);
    findings
}

async fn ask_brokers(collector: &Collector, image: &MetadataImage) -> Vec<Finding> {
    let ask = async |id: BrokerId| {
        let sent_ms = now_ms();
        let response = query(collector, id, StatsQuery::Check(())).await;
        // A broker that is connected in only one direction responds, although it is down.
        let is_up = collector.cluster.node.alive_brokers().contains(&id);
        let check = response
            .and_then(|response| response.check)
            .filter(|_| is_up);
        (id.0, check, sent_ms..=now_ms())
    };
    // Until the cluster has formed, the metadata lists no broker.
    let cluster = &collector.cluster;
    let seeds = cluster.config.seeds().into_iter().map(|seed| seed.broker);
    let mut brokers: BTreeSet<BrokerId> = seeds.filter(|id| !image.retired.contains(id)).collect();
    brokers.extend(image.brokers.keys().chain([&cluster.id]));
    let mut merged: BTreeMap<BrokerFinding, Vec<i32>> = BTreeMap::new();
    let (mut readings, mut unchecked) = (Vec::new(), Vec::new());
    for (broker, check, round_trip_ms) in join_all(brokers.into_iter().map(ask)).await {
        let Some(check) = check else {
            unchecked.push(broker);
            continue;
        };
        readings.push(ClockReading {
            broker,
            time_ms: check.now_ms,
            round_trip_ms,
        });
        for finding in check.findings {
            merged.entry(finding).or_default().push(broker);
        }
    }
    let merged = merged.into_iter().map(|(finding, brokers)| Finding {
        check: finding.check,
        problem: finding.problem,
        remedy: finding.remedy,
        brokers,
        topics: Vec::new(),
    });
    let unchecked = (!unchecked.is_empty()).then(|| Finding {
        check: "unchecked".to_owned(),
        problem: "A broker was not checked, because it is down or did not respond in time."
            .to_owned(),
        remedy: "Start the broker, and check again. `tidelog cluster status` shows whether \
                 the cluster is available meanwhile."
            .to_owned(),
        brokers: unchecked,
        topics: Vec::new(),
    });
    let clocks = clocks::check(&readings);
    merged.chain(clocks).chain(unchecked).collect()
}

/// The features whose level is below one that every broker supports.
fn old_feature_levels(image: &MetadataImage) -> impl Iterator<Item = Finding> {
    FEATURES.iter().filter_map(|feature| {
        let (name, level) = (feature.name, image.feature_level(feature.name));
        let supported = |id: &BrokerId| Some(image.broker_features.get(id)?.get(name)?.1);
        let newest = image.brokers.keys().map(supported).min()??;
        (level < newest).then(|| Finding {
            check: "features".to_owned(),
            problem: format!("{name} is at level {level}, although all brokers support {newest}."),
            remedy: format!(
                "Once you will not roll back to an older build, run `tidelog cluster feature set \
                 {name} {newest}`, and check again."
            ),
            ..Finding::default()
        })
    })
}
