//! Gives a dead-letter queue to a queue that was not created as an entity of Service Bus.

use super::{dead_letter_queue, set_fallback_target};
use std::sync::Arc;
use tidelog_messaging::catalog::{Kind, Parent, Queue, QueueDefinition, Role, Use};
use tidelog_messaging::{Client, Error, Messaging, Result};

/// The maximum number of attempts to update the queue while other clients change it.
const ATTEMPTS_MAX: usize = 5;

/// Returns the definition of the dead-letter queue that belongs to the queue `parent`.
pub fn dead_letter_definition(parent: &str) -> QueueDefinition {
    QueueDefinition {
        name: dead_letter_queue(parent),
        role: Role::ServiceBusDeadLetters,
        parent: Some(Parent::Queue(parent.to_owned())),
        ..QueueDefinition::default()
    }
}

/// Creates the queue's dead-letter queue with the client's permissions, and returns it. The new
/// queue becomes the target for dead letters, unless the queue already has a target.
pub async fn provide_dead_letter_queue(
    core: &dyn Messaging,
    client: &Client,
    queue: &Arc<Queue>,
) -> Result<Arc<Queue>> {
    let name = &queue.definition.name;
    if queue.is_service_bus_topic() || queue.definition.is_temporary {
        return Err(Error::Invalid(format!(
            "'{name}' is a topic or a temporary queue, and so has no dead-letter queue"
        )));
    }
    queue
        .check_use(client.protocol, Use::Change)
        .map_err(Error::Invalid)?;
    let definition = dead_letter_definition(name);
    let has_target = |queue: &Queue| queue.settings.dead_letter_exchange.is_some();
    // The permission is checked first, so that a client that may not change the queue leaves no
    // unused queue behind.
    if !has_target(&core.refreshed(queue)) && !core.may_alter(&client.user, &queue.resource) {
        let (access, kind, name) = ("configure", Kind::Queue, name.clone());
        return Err(Error::Forbidden { access, kind, name });
    }
    let target = core.declare_queue(client, definition).await?.entry;
    for _ in 0..ATTEMPTS_MAX {
        let current = core.refreshed(queue);
        let mut wanted = current.definition.clone();
        set_fallback_target(&mut wanted);
        if has_target(&current)
            || core
                .update_queue(client, &current, wanted.settings, wanted.attributes)
                .await?
        {
            return Ok(target);
        }
    }
    Err(Error::Unavailable(format!(
        "other clients keep changing queue '{name}'"
    )))
}
