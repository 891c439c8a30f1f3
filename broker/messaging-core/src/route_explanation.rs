//! Says where a message would go, by observing the code that routes a publish.

use super::Core;
use super::route::within_steps;
use std::collections::BTreeSet;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_messaging::catalog::Destination;
use tidelog_messaging::routing::{Origin, Passage, Target, end_delay};
use tidelog_messaging::{Client, Message, Result, RouteStep};

/// # Errors
/// Fails if routing takes too many steps.
pub async fn explain(core: &Core, client: &Client, message: &Message) -> Result<Vec<RouteStep>> {
    let image = core.broker.cluster.metadata.load_full();
    let (catalog, namespace) = (&image.catalog, &*client.namespace);
    let exchange = message.exchange.as_deref().unwrap_or_default();
    let keys = [message.routing_key.as_deref().unwrap_or_default()];
    // A delay decides only when a message arrives.
    let mut message = message.clone();
    end_delay(&mut message);
    let (route, observed) = within_steps(&client.account, |steps| {
        let mut observed = Vec::new();
        let from = (namespace, (exchange, Origin::Publisher));
        let observe = |source: &str, target: &Target, passage: Passage| {
            observed.push((source.to_owned(), target.clone(), passage));
        };
        let route = catalog.observe_route(from, (&keys[..], &message), steps, observe)?;
        Some((route, observed))
    })
    .await?;
    let reached = BTreeSet::from_iter(route.queues.iter().map(|queue| queue.id));
    let sees_exchange = |name: &str| {
        let found = catalog.exchange_with_resource(namespace, name);
        found.is_some_and(|(_, resource)| {
            name.is_empty() || core.may_describe(&client.user, resource)
        })
    };
    let visible = |(source, target, passage): (String, Target, Passage)| {
        let destination = match target {
            Target::Exchange(name) if sees_exchange(&name) => {
                Destination::Exchange(name.to_string())
            }
            Target::Exchange(_) => return None,
            Target::Queue(id) => {
                let queue = catalog.queue_by_id(id).filter(|queue| {
                    reached.contains(&id) && core.may_describe(&client.user, &queue.resource)
                })?;
                Destination::Queue(queue.definition.name.clone())
            }
        };
        sees_exchange(&source).then_some(RouteStep {
            source,
            destination,
            passage,
        })
    };
    Ok(blocking(|| {
        observed.into_iter().filter_map(visible).collect()
    }))
}
