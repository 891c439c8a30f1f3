//! The broker list, the pages of each broker ([`broker`], [`settings`], [`setting`],
//! [`maintenance`]) and partition reassignments ([`reassignments`]).

mod broker;
pub mod charts;
mod list;
mod maintenance;
mod reassignments;
mod setting;
mod settings;

use crate::console::{Console, PageError, PageRequest, Result};
use crate::stats::{Broker, Cluster};
use axum::Router;
use std::sync::Arc;
use tidelog_client::{Operation, ResourceType};

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(list::routes())
        .merge(broker::routes())
        .merge(maintenance::routes())
        .merge(reassignments::routes())
        .merge(setting::routes())
        .merge(settings::routes())
}

/// The selected tab of a broker's pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tab {
    Metrics,
    Settings,
}

impl Tab {
    /// Each tab with its URL suffix and label.
    const ALL: [(Tab, &'static str, &'static str); 2] = [
        (Tab::Metrics, "", "Metrics"),
        (Tab::Settings, "/settings", "Settings"),
    ];
}

/// The header of each broker page, held in its `header` field next to `frame`.
struct BrokerHeader {
    broker: Broker,
    tab: Tab,
    /// Whether the broker is the controller.
    is_controller: bool,
    /// Whether another broker is up and may lead partitions.
    has_successors: bool,
}

impl BrokerHeader {
    async fn of(request: &PageRequest, id: i32, tab: Tab) -> Result<BrokerHeader> {
        let cluster = cluster(request).await?;
        let is_controller = cluster.controller == Some(id);
        let may_lead = |it: &Broker| it.id != id && it.error.is_none() && !it.in_maintenance;
        let has_successors = cluster.brokers.iter().any(may_lead);
        let mut brokers = cluster.brokers.into_iter();
        let broker = brokers.find(|broker| broker.id == id);
        Ok(BrokerHeader {
            broker: broker.ok_or_else(|| PageError::NotFound(format!("broker {id}")))?,
            tab,
            is_controller,
            has_successors,
        })
    }

    fn url(&self) -> String {
        format!("/ui/brokers/{}", self.broker.id)
    }
}

/// # Errors
/// Fails if the user may not describe the cluster.
async fn cluster(request: &PageRequest) -> Result<Cluster> {
    let found = request.console.broker.cluster(&request.user).await;
    let reason = "Viewing brokers requires the Describe permission on the cluster.";
    found.ok_or_else(|| PageError::Rejected(reason.to_owned()))
}

fn may(request: &PageRequest, operation: Operation) -> bool {
    request.may(operation, (ResourceType::Cluster, crate::CLUSTER))
}

/// A broker's states, each as a CSS class and a label.
fn states(broker: &Broker) -> Vec<(&'static str, &'static str)> {
    let mut states = Vec::new();
    let is_ready = broker
        .report
        .as_ref()
        .is_none_or(|report| report.reasons.is_empty());
    if broker.error.is_some() {
        states.push(("bad", "unreachable"));
    } else if !is_ready {
        states.push(("warn", "not ready"));
    }
    if broker.in_maintenance {
        states.push(("warn", "maintenance"));
    }
    if broker.is_decommissioning {
        states.push(("warn", "decommissioning"));
    }
    if states.is_empty() {
        states.push(("good", "up"));
    }
    states
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::BrokerReport;

    #[test]
    fn a_broker_has_all_states_that_matter() {
        let words = |broker: &Broker| -> Vec<_> {
            let states = states(broker).into_iter();
            states.map(|(_, word)| word).collect()
        };
        let mut broker = Broker::default();
        assert_eq!(words(&broker), ["up"]);
        broker.report = Some(BrokerReport {
            reasons: vec![tidelog_broker_api::health::HealthCode::Other.line("waits")],
            ..BrokerReport::default()
        });
        assert_eq!(words(&broker), ["not ready"]);
        broker.error = Some("connection refused".to_owned());
        broker.in_maintenance = true;
        assert_eq!(words(&broker), ["unreachable", "maintenance"]);
    }
}
