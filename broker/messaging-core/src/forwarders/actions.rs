//! Publishes a message of a Service Bus topic, and the copies that rules with actions ask for.

use crate::Core;
use crate::publish::stored_in;
use crate::route::within_steps;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tidelog_messaging::routing::Steps;
use tidelog_messaging::{Client, Message, Publication, Queues as _, Result, Value, record};
use uuid::Uuid;

/// The property in which a copy names the rule that has made it.
const RULE_NAME: &str = "RuleName";

pub async fn publish(core: &Core, client: &Client, message: Message) -> Result<Publication> {
    let image = core.image().await?;
    let exchange = message.exchange.as_deref().unwrap_or_default();
    let rules = match image.catalog.router(&client.namespace, exchange) {
        Some(router) => {
            let select = |steps| router.matching_actions(&message, Steps::new(steps));
            within_steps(&client.account, select).await?
        }
        None => Vec::new(),
    };
    if rules.is_empty() {
        return core.publish(client, message, &[]).await;
    }
    // This publish also authorizes the client for the exchange, and so for the copies.
    let publication = core.publish(client, message.clone(), &[]).await?;
    let (mut commits, mut throttle) = (vec![publication.committed], publication.throttle);
    for (id, rule) in rules {
        let queue = image.catalog.queue_by_id(id);
        let Some(queue) = queue.filter(|queue| queue.definition.subscription.is_none()) else {
            continue;
        };
        let mut copy = message.clone();
        rule.action.apply(&mut copy, || Uuid::new_v4().to_string());
        copy.properties.retain(|(name, _)| name != RULE_NAME);
        copy.properties
            .push((RULE_NAME.to_owned(), Value::text(&rule.name)));
        // The queue must detect a repeated copy, but not confuse the copies of different rules.
        copy.dedup_id = copy.dedup_id.map(|id| format!("{id}/{}", rule.name));
        let fields = record::encode(&copy);
        throttle = throttle.max(core.charge_publish(client, fields.len()));
        let fields = stored_in(queue, &copy, &fields);
        let committed = core.enqueue(queue, (&copy, &fields), &client.account).await;
        commits.push(committed.boxed());
        tokio::task::consume_budget().await;
    }
    Ok(Publication {
        is_routed: true,
        throttle,
        committed: Box::pin(async { join_all(commits).await.into_iter().collect() }),
    })
}
