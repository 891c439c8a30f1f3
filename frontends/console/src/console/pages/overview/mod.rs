//! The overview page: cluster health, metrics and first steps.

mod queues;
mod trouble;

use super::brokers::charts;
use super::queues::counts::Counts;
use crate::console::amounts::{count, size};
use crate::console::chart::{Chart, Unit};
use crate::console::{Console, Frame, Result, Section, Visit, render};
use crate::figures::{Busy, Cluster, Late, Told};
use askama::Template;
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use queues::Backlogs;
use std::collections::BTreeMap;
use std::sync::Arc;
use trouble::{Trouble, Weight};

/// The number of topics and groups listed.
const FIRST: usize = 5;
/// The default bootstrap address of the command-line tools.
const DEFAULT_ADDRESS: &str = "127.0.0.1:9092";

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/", get(show))
}

#[derive(Template)]
#[template(path = "overview.html")]
struct Page {
    frame: Frame,
    /// `None` if the user may not describe the cluster.
    seen: Option<Seen>,
    /// Set if there are no topics yet: the options for the example commands, with a leading space.
    begin: Option<String>,
    needs_login: bool,
}

struct Seen {
    cluster: Cluster,
    trouble: Vec<Trouble>,
    /// The number of live brokers.
    alive: usize,
    /// Brokers whose statistics are included.
    reporting: usize,
    stored_bytes: i64,
    charts: Vec<Chart>,
    busiest: Vec<Busy>,
    latest: Vec<Late>,
    backlogs: Backlogs,
}

async fn show(visit: Visit) -> Result<Response> {
    let house = &visit.console.house;
    let topics = house.topics(&visit.person);
    let has_topics = topics.iter().any(|topic| !topic.is_internal);
    let address = house.address();
    let (cluster, backlogs) = tokio::join!(house.cluster(&visit.person), Backlogs::find(&visit));
    let page = Page {
        frame: visit.frame(Section::Overview, "Overview"),
        seen: cluster.map(|cluster| Seen::of(cluster, backlogs)),
        begin: (!has_topics).then(|| match &*address {
            DEFAULT_ADDRESS => String::new(),
            address => format!(" --bootstrap {address}"),
        }),
        needs_login: house.needs_login(visit.person.address.ip()),
    };
    render(&visit, &page)
}

impl Seen {
    fn of(cluster: Cluster, mut backlogs: Backlogs) -> Seen {
        let told: Vec<&Told> = cluster
            .brokers
            .iter()
            .filter_map(|b| b.told.as_ref())
            .collect();
        let alive = cluster.brokers.iter().filter(|b| b.trouble.is_none());
        let alive = alive.count();
        let mut trouble = trouble::find(&cluster);
        trouble.extend(backlogs.unattended());
        backlogs.queues.truncate(FIRST);
        Seen {
            trouble,
            backlogs,
            alive,
            reporting: told.len(),
            stored_bytes: told.iter().map(|told| told.stored_bytes).sum(),
            charts: charts::main(&told),
            busiest: busiest(&told),
            latest: latest(&told),
            cluster,
        }
    }

    /// The CSS class and text of the health summary.
    fn summary(&self) -> (&'static str, &'static str) {
        match self.trouble.first().map(|trouble| trouble.weight) {
            None => (
                "good",
                "The cluster is healthy: every partition has a leader and all replicas are in sync.",
            ),
            Some(Weight::Warning) => ("warn", "The cluster is available, with warnings:"),
            Some(Weight::Failure) => ("bad", "Part of the cluster is unavailable:"),
        }
    }
}

/// The busiest topics, summed over the brokers that lead their partitions.
fn busiest(told: &[&Told]) -> Vec<Busy> {
    let mut topics: BTreeMap<&str, Busy> = BTreeMap::new();
    for busy in told.iter().flat_map(|told| &told.busiest) {
        let all = topics.entry(&busy.topic).or_insert_with(|| Busy {
            topic: busy.topic.clone(),
            records_per_second: 0.0,
            bytes_per_second: 0.0,
        });
        all.records_per_second += busy.records_per_second;
        all.bytes_per_second += busy.bytes_per_second;
    }
    let mut busiest: Vec<_> = topics.into_values().collect();
    busiest.sort_by(|a, b| b.bytes_per_second.total_cmp(&a.bytes_per_second));
    busiest.truncate(FIRST);
    busiest
}

fn latest(told: &[&Told]) -> Vec<Late> {
    let mut latest: Vec<_> = told.iter().flat_map(|told| told.latest.clone()).collect();
    latest.sort_by_key(|late| std::cmp::Reverse(late.lag_records));
    latest.truncate(FIRST);
    latest
}
