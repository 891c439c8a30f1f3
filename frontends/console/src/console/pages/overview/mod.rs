//! The overview page: cluster health, metrics and first steps.

mod diagnosis;
mod queues;
mod summary;

use super::brokers::charts;
use super::queues::counts::Counts;
use crate::console::chart::{Chart, Unit};
use crate::console::format::{at_least, count, size};
use crate::console::{Console, Frame, PageRequest, Result, Section, encoded, render};
use crate::stats::{BrokerReport, BusyTopic, Cluster, Finding, LaggingGroup};
use askama::Template;
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use diagnosis::Problem;
use queues::Backlogs;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_values::cold::ColdSort as _;

/// The number of topics and groups listed.
const TOP_COUNT: usize = 5;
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
    overview: Option<ClusterOverview>,
    /// Set if there are no topics yet: the options for the example commands, with a leading space.
    getting_started: Option<String>,
    needs_login: bool,
    /// The topics that the list of topics shows, and their partitions.
    topics: usize,
    partitions: usize,
    /// What an operator must know before production.
    findings: Vec<Finding>,
}

impl Page {
    fn manual_page(finding: &Finding) -> &'static str {
        tidelog_proto_kafka::cluster_check::page(&finding.check)
    }

    /// The brokers and the first topics of a finding, as a sentence; empty if it names neither.
    fn affected(finding: &Finding) -> String {
        let mut topics = finding.topics[..finding.topics.len().min(TOP_COUNT)].join(", ");
        if finding.topics.len() > TOP_COUNT {
            topics += &format!(" and {} more", finding.topics.len() - TOP_COUNT);
        }
        match (&finding.brokers[..], &*topics) {
            ([], "") => String::new(),
            ([], topics) => format!("Topics: {topics}."),
            (brokers, _) => format!("{}.", diagnosis::broker_names(brokers)),
        }
    }
}

struct ClusterOverview {
    cluster: Cluster,
    problems: Vec<Problem>,
    /// The number of live brokers.
    alive: usize,
    /// Brokers whose statistics are included.
    reporting: usize,
    /// Those of them that have taken a sample since their start.
    sampled: usize,
    is_lag_partial: bool,
    stored_bytes: i64,
    charts: Vec<Chart>,
    busiest: Vec<BusyTopic>,
    most_lagging: Vec<LaggingGroup>,
    backlogs: Backlogs,
}

async fn show(request: PageRequest) -> Result<Response> {
    let broker = &request.console.broker;
    let mut topics = super::topics::visible(&request);
    topics.retain(|topic| !topic.is_internal);
    let address = broker.address();
    let (cluster, findings, backlogs, mut of_queues) = tokio::join!(
        broker.cluster(&request.user),
        broker.findings(&request.user),
        Backlogs::find(&request),
        queues::stuck(&request)
    );
    of_queues.extend(findings.iter().filter_map(queues::missing_target));
    let page = Page {
        frame: request.frame(Section::Overview, "Overview"),
        overview: cluster.map(|cluster| ClusterOverview::of(cluster, backlogs, of_queues)),
        getting_started: topics.is_empty().then(|| match &*address {
            DEFAULT_ADDRESS => String::new(),
            address => format!(" --bootstrap {address}"),
        }),
        needs_login: broker.needs_login(request.user.address.ip()),
        topics: topics.len(),
        partitions: topics.iter().map(|topic| topic.partitions).sum(),
        findings,
    };
    render(&request, &page)
}

impl ClusterOverview {
    fn of(cluster: Cluster, mut backlogs: Backlogs, of_queues: Vec<Problem>) -> ClusterOverview {
        let reported: Vec<&BrokerReport> = cluster
            .brokers
            .iter()
            .filter_map(|b| b.report.as_ref())
            .collect();
        let alive = cluster.brokers.iter().filter(|b| b.error.is_none());
        let alive = alive.count();
        let mut problems = diagnosis::find(&cluster);
        problems.extend(of_queues);
        problems.extend(backlogs.unattended());
        backlogs.queues.truncate(TOP_COUNT);
        ClusterOverview {
            problems,
            backlogs,
            alive,
            reporting: reported.len(),
            stored_bytes: reported.iter().map(|reported| reported.stored_bytes).sum(),
            charts: charts::main(&reported, cluster.brokers.len()),
            sampled: reported.iter().filter(|it| !it.series.is_empty()).count(),
            is_lag_partial: !charts::has_complete_lag(&reported, cluster.brokers.len()),
            busiest: busiest(&reported),
            most_lagging: most_lagging(&reported),
            cluster,
        }
    }

    /// The CSS class and text of the health summary.
    fn summary(&self) -> (&'static str, String) {
        summary::of(&self.cluster, &self.problems)
    }
}

/// The busiest topics, summed over the brokers that lead their partitions.
fn busiest(reported: &[&BrokerReport]) -> Vec<BusyTopic> {
    let mut topics: BTreeMap<&str, BusyTopic> = BTreeMap::new();
    for busy in reported.iter().flat_map(|reported| &reported.busiest) {
        let all = topics.entry(&busy.topic).or_insert_with(|| BusyTopic {
            topic: busy.topic.clone(),
            records_per_second: 0.0,
            bytes_per_second: 0.0,
        });
        all.records_per_second += busy.records_per_second;
        all.bytes_per_second += busy.bytes_per_second;
    }
    let mut busiest: Vec<_> = topics.into_values().collect();
    busiest.cold_sort_by(|a, b| b.bytes_per_second.total_cmp(&a.bytes_per_second));
    busiest.truncate(TOP_COUNT);
    busiest
}

fn most_lagging(reported: &[&BrokerReport]) -> Vec<LaggingGroup> {
    let mut most_lagging: Vec<_> = reported
        .iter()
        .flat_map(|reported| reported.most_lagging.clone())
        .collect();
    most_lagging.cold_sort_by_key(|late| std::cmp::Reverse(late.lag_records));
    most_lagging.truncate(TOP_COUNT);
    most_lagging
}
