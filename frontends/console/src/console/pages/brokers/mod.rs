//! The brokers: all of them in a list, each with pages of its own ([`broker`], [`settings`],
//! [`setting`], [`maintenance`]), and what moves between them ([`moves`]).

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

/// The part of a broker's pages that is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tab {
    Figures,
    Settings,
}

impl Tab {
    /// Tab, end of the address behind the broker's own, word.
    const ALL: [(Tab, &'static str, &'static str); 2] = [
        (Tab::Figures, "", "Figures"),
        (Tab::Settings, "/settings", "Settings"),
    ];
}

/// What stands above each of a broker's pages: their field `about`, beside `frame`.
struct About {
    broker: Broker,
    tab: Tab,
    /// It decides about topics and settings.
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
/// When whoever looks may not see it.
async fn cluster(visit: &Visit) -> Result<Cluster> {
    let seen = visit.console.house.cluster(&visit.person).await;
    let reason = "Brokers are for those who may describe the cluster.";
    seen.ok_or_else(|| Trouble::Refused(reason.to_owned()))
}

fn may(visit: &Visit, what: Operation) -> bool {
    visit.may(what, (ResourceType::Cluster, crate::CLUSTER))
}

/// In what state a broker is: classes of tags, and words.
fn states(broker: &Broker) -> Vec<(&'static str, &'static str)> {
    let mut states = Vec::new();
    let serves = broker
        .told
        .as_ref()
        .is_none_or(|told| told.reasons.is_empty());
    if broker.trouble.is_some() {
        states.push(("bad", "away"));
    } else if !serves {
        states.push(("warn", "does not serve yet"));
    }
    if broker.in_maintenance {
        states.push(("warn", "maintenance"));
    }
    if broker.is_leaving {
        states.push(("warn", "is being emptied"));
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
        assert_eq!(words(&broker), ["does not serve yet"]);
        broker.trouble = Some("connection refused".to_owned());
        broker.in_maintenance = true;
        assert_eq!(words(&broker), ["away", "maintenance"]);
    }
}
