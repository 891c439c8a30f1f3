//! Finds the properties of queues that RabbitMQ's definitions file cannot express.

use crate::management::queues;
use crate::management::request::Call;
use tidelog_messaging::Client;
use tidelog_messaging::catalog::{QueueDefinition, Role};

pub fn warnings(call: &Call, clients: &[Client]) -> Vec<String> {
    let visible = queues::visible(call, clients);
    visible
        .iter()
        .filter_map(|queue| warning(&queue.definition))
        .collect()
}

fn warning(queue: &QueueDefinition) -> Option<String> {
    let (settings, subscription) = (&queue.settings, queue.subscription.as_ref());
    let properties = [
        ("partitions", queue.partitions > 1),
        ("ordered", settings.is_ordered),
        ("delay.ms", settings.delay_ms.is_some()),
        ("dead.letter.discard", settings.discards_dead_letters),
        ("retention.ms", settings.retention_ms.is_some()),
        ("dedup.window.ms", settings.dedup_window_ms.is_some()),
        ("its subscription to a topic", subscription.is_some()),
        (
            "its filter",
            subscription.is_some_and(|it| it.filter.is_some()),
        ),
        ("its forwarding", settings.forwarding.is_some()),
        ("its role in another protocol", queue.role != Role::General),
    ];
    let lost = Vec::from_iter(
        properties
            .into_iter()
            .filter_map(|(name, is_set)| is_set.then_some(name)),
    )
    .join(", ");
    let (name, vhost) = (&queue.name, &queue.namespace);
    (!lost.is_empty() && !queue.is_temporary)
        .then(|| format!("in this format, queue {name:?} in {vhost:?} loses: {lost}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_queue_that_loses_something_gets_a_warning() {
        let mut queue = QueueDefinition::default();
        assert_eq!(warning(&queue), None);
        queue.partitions = 3;
        queue.settings.is_ordered = true;
        assert!(
            warning(&queue)
                .unwrap()
                .ends_with("loses: partitions, ordered")
        );
    }
}
