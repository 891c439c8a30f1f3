//! Finds the topics in which MQTT confines each user to a subtree.
//!
//! The routes are read from the metadata too, because a broker without MQTT listeners may lack the
//! setting, and because a topic keeps its records when its route is removed.

use prost::Message;
use std::collections::BTreeSet;
use tidelog_values::mqtt_routes::targets;

/// The document in which the MQTT adapter records the values of `mqtt.routes`.
pub const LAYOUT_DOCUMENT: &str = "mqtt-layout";

/// The part of that document's format that has the routes, oldest first.
#[derive(Clone, PartialEq, Message)]
struct Layout {
    #[prost(message, repeated, tag = "1")]
    generations: Vec<Generation>,
}

#[derive(Clone, PartialEq, Message)]
struct Generation {
    #[prost(string, tag = "2")]
    routes: String,
}

/// Returns the topics that have subtrees in this broker's routes, or in the newest recorded routes
/// that lead to them.
pub fn topics(configured: &str, layout: &[u8]) -> BTreeSet<String> {
    let with_subtrees = |routes: &str| {
        let confined = targets(routes).filter(|target| target.has_subtrees);
        Vec::from_iter(confined.map(|target| target.topic.to_owned()))
    };
    let mut topics = BTreeSet::new();
    for Generation { routes } in Layout::decode(layout).unwrap_or_default().generations {
        for target in targets(&routes) {
            topics.remove(target.topic);
        }
        topics.extend(with_subtrees(&routes));
    }
    topics.extend(with_subtrees(configured));
    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_routes_to_a_topic_decide() {
        let recorded = ["a/{user}/#=a, b/{user}=b:2", "b/+=b,{user}/#=c,#=c"];
        let generations = recorded.map(|routes| Generation {
            routes: routes.to_owned(),
        });
        let layout = Layout {
            generations: generations.into(),
        }
        .encode_to_vec();
        assert_eq!(
            Vec::from_iter(topics(" {user} = d ,#=mqtt", &layout)),
            ["a", "c", "d"]
        );
    }
}
