//! The broker list, the pages of each broker ([`broker`], [`settings`], [`setting`],
//! [`maintenance`]) and partition reassignments ([`moves`]).

mod broker;
pub mod charts;
mod list;
mod maintenance;
mod moves;
mod setting;
mod settings;

use crate::console::{Console, Result, Trouble, Visit};
use crate::figures::{Broker, Cluster};
use axum::Router;
use std::sync::Arc;
use tidelog_client::{Operation, ResourceType};

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(list::routes())
        .merge(broker::routes())
        .merge(maintenance::routes())
        .merge(moves::routes())
        .merge(setting::routes())
        .merge(settings::routes())
}

/// The selected tab of a broker's pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tab {
    Figures,
    Settings,
}

impl Tab {
    /// Each tab with its URL suffix and label.
    const ALL: [(Tab, &'static str, &'static str); 2] = [
        (Tab::Figures, "", "Metrics"),
        (Tab::Settings, "/settings", "Settings"),
    ];
}

/// The header of each broker page, held in its `header` field next to `frame`.
struct About {
    broker: Broker,
    tab: Tab,
    /// Whether the broker is the controller.
    is_controller: bool,
}

impl About {
    async fn of(visit: &Visit, id: i32, tab: Tab) -> Result<About> {
        let cluster = cluster(visit).await?;
        let is_controller = cluster.controller == Some(id);
        let mut brokers = cluster.brokers.into_iter();
        let broker = brokers.find(|broker| broker.id == id);
        Ok(About {
            broker: broker.ok_or_else(|| Trouble::Missing(format!("broker {id}")))?,
            tab,
            is_controller,
        })
    }

    fn address(&self) -> String {
        format!("/ui/brokers/{}", self.broker.id)
    }
}

/// # Errors
/// Fails if the user may not describe the cluster.
async fn cluster(visit: &Visit) -> Result<Cluster> {
    let seen = visit.console.house.cluster(&visit.person).await;
    let reason = "Viewing brokers requires the Describe permission on the cluster.";
    seen.ok_or_else(|| Trouble::Refused(reason.to_owned()))
}

fn may(visit: &Visit, what: Operation) -> bool {
    visit.may(what, (ResourceType::Cluster, crate::CLUSTER))
}

/// A broker's states, each as a CSS class and a label.
fn states(broker: &Broker) -> Vec<(&'static str, &'static str)> {
    let mut states = Vec::new();
    let serves = broker
        .told
        .as_ref()
        .is_none_or(|told| told.reasons.is_empty());
    if broker.trouble.is_some() {
        states.push(("bad", "unreachable"));
    } else if !serves {
        states.push(("warn", "not ready"));
    }
    if broker.in_maintenance {
        states.push(("warn", "maintenance"));
    }
    if broker.is_leaving {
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
    use crate::figures::Told;

    #[test]
    fn a_broker_has_all_states_that_matter() {
        let words = |broker: &Broker| -> Vec<_> {
            let states = states(broker).into_iter();
            states.map(|(_, word)| word).collect()
        };
        let mut broker = Broker::default();
        assert_eq!(words(&broker), ["up"]);
        broker.told = Some(Told {
            reasons: vec!["waits".to_owned()],
            ..Told::default()
        });
        assert_eq!(words(&broker), ["not ready"]);
        broker.trouble = Some("connection refused".to_owned());
        broker.in_maintenance = true;
        assert_eq!(words(&broker), ["unreachable", "maintenance"]);
    }
}
