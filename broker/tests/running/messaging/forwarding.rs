//! Forwarders and dead letters.

use super::*;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_messaging::catalog::{Forwarding, Queue};
use tidelog_messaging::{
    Delivery, ForwardResult, Forwarder, Forwarders as _, MessageState, PeekOptions, Position,
};

/// Copies messages to `jobs` in capitals. The first delivery of `b` fails.
struct Capitals;

impl Forwarder for Capitals {
    fn target(
        &self,
        _: &tidelog_messaging::catalog::Forwarding,
        _: &tidelog_messaging::Table,
    ) -> Option<String> {
        None
    }

    fn forward(&self, _: Arc<Queue>, delivery: Delivery) -> BoxFuture<'_, ForwardResult> {
        let body = delivery.message.body.to_ascii_uppercase().into();
        let forward_result = match body == "B" && delivery.failures == 0 {
            true => ForwardResult::Retry {
                after: Duration::from_millis(30),
                reason: "busy".to_owned(),
            },
            false => ForwardResult::Copy {
                queue: "jobs".to_owned(),
                message: Box::new(Message {
                    body,
                    ..Message::default()
                }),
            },
        };
        Box::pin(async { forward_result })
    }
}

async fn source_once(core: &Core, holds: impl Fn(Option<&Forwarding>) -> bool) -> Arc<Queue> {
    let cluster = &core.broker.cluster;
    let source = || {
        cluster
            .metadata
            .load()
            .catalog
            .queue("/", "source")
            .cloned()
            .unwrap()
    };
    let mut changes = cluster.metadata_changes.clone();
    let reached = changes.wait_for(|_| holds(source().settings.forwarding.as_deref()));
    assert!(tokio::time::timeout(LONG, reached).await.is_ok());
    source()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarder_pauses_without_its_target_keeps_the_order_and_ends() {
    let directory = tempfile::tempdir().expect("a directory");
    let running = start(directory.path(), 1, &[]).await.remove(0);
    let (core, ann) = (&running.messaging, &client("ann"));
    core.register_forwarder("capitals", Arc::new(Capitals));
    let mut definition = queue("source");
    let mut forwarding = Box::new(Forwarding {
        handler: "capitals".to_owned(),
        parallelism: 8,
        rate: Some(200),
        ..Forwarding::default()
    });
    definition.settings.forwarding = Some(forwarding.clone());
    definition.settings.is_sequential = true;
    let declared = core.declare_queue(ann, definition).await.unwrap().entry;
    publish(core, "source", &["a", "b", "c"].map(String::from)).await;
    let paused = source_once(core, |f| f.is_some_and(|f| f.pause.is_some())).await;

    core.declare_queue(ann, queue("jobs")).await.unwrap();
    let mut settings = paused.settings.clone();
    forwarding.until_ms = Some(i64::MAX);
    settings.forwarding = Some(forwarding);
    for (current, is_current) in [(&declared, false), (&paused, true)] {
        let updated = core
            .update_queue(ann, current, settings.clone(), Vec::new())
            .await;
        assert_eq!(updated, Ok(is_current));
    }
    let ended = source_once(core, |forwarding| forwarding.is_none()).await;
    assert_eq!(core.count(&ended, false).await.unwrap().acknowledged, 3);
    let options = PeekOptions {
        from: Position {
            partition: 0,
            offset: 0,
        },
        messages: 9,
        key: None,
    };
    let copies = core.peek(ann, "jobs", options).await.unwrap().into_iter();
    let copies = Vec::from_iter(copies.map(|(copy, state)| (copy.message.body, state)));
    assert_eq!(
        copies,
        ["A", "B", "C"].map(|body| (body.into(), MessageState::Ready))
    );
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_that_its_target_rejects_is_kept_and_blocks_no_other() {
    let directory = tempfile::tempdir().expect("a directory");
    let running = start(directory.path(), 1, &[]).await.remove(0);
    let (core, ann) = (&running.messaging, &client("ann"));
    create_small_topic(core).await;
    core.declare_queue(ann, queue("jobs")).await.unwrap();
    let mut definition = queue("source");
    definition.settings.message_ttl_ms = Some(0);
    definition.settings.dead_letter_exchange = Some(String::new());
    definition.settings.dead_letter_routing_key = Some("jobs".to_owned());
    let source = core.declare_queue(ann, definition).await.unwrap().entry;
    publish(core, "source", &["x".repeat(2000)]).await;
    for _ in 0..2 {
        publish(core, "source", &["x".to_owned()]).await;
        assert_eq!(receive(core, LONG, None).await.len(), 1);
    }
    let counts = core.count(&source, false).await.unwrap();
    assert!(counts.waiting_dead_letters > 0 && counts.discarded.total() == 0);
    let if_empty = tidelog_messaging::DeleteConditions {
        if_empty: true,
        if_unused: false,
    };
    assert_eq!(
        core.delete_queue(ann, "source", if_empty).await,
        Err(Error::NotEmpty("source".to_owned()))
    );
    running.stop().await;
}
