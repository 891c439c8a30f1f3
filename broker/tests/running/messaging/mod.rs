//! Timed leases and publishing, on brokers that run in this process.

mod forwarding;

use crate::definitions::{client, queue, start};
use futures_util::future::join_all;
use std::time::Duration;
use tidelog_broker::RunningBroker;
use tidelog_broker_cluster::controller::changes::{NewTopic, plan_topic, propose};
use tidelog_broker_messaging_core::Core;
use tidelog_broker_metadata::metadata::command::{Command, CreatePartitions};
use tidelog_broker_metadata::metadata::placement::PlannedReplicas;
use tidelog_messaging::catalog::QueueDefinition;
use tidelog_messaging::{
    ConsumerOptions, Definitions as _, Error, LeaseChange, LeaseError, LeaseToken, Leases as _,
    Message, Outcome, Queues as _, ReceiveOptions, Result, Strictness,
};

const LONG: Duration = Duration::from_secs(120);
const ACCEPT: LeaseChange = LeaseChange::Settle(Outcome::Accept);

/// Resolves when all are committed. They share batches.
async fn publish(core: &Core, queue: &str, bodies: &[String]) -> Vec<Result<()>> {
    let (ann, mut commits) = (client("ann"), Vec::new());
    for body in bodies {
        let message = Message {
            body: body.clone().into(),
            routing_key: Some(queue.to_owned()),
            ..Message::default()
        };
        commits.push(core.publish(&ann, message, &[]).await.unwrap().committed);
    }
    join_all(commits).await
}

/// Creates the topic `jobs`, which rejects batches above 1,000 bytes.
async fn create_small_topic(core: &Core) {
    let new = NewTopic {
        name: "jobs".to_owned(),
        partitions: Some(1),
        configs: [("max.message.bytes".to_owned(), "1000".to_owned())].into(),
        ..NewTopic::default()
    };
    let cluster = &core.broker.cluster;
    let topic = plan_topic(cluster, &new, &PlannedReplicas::default()).unwrap();
    propose(cluster, Command::CreateTopic(topic)).await.unwrap();
}

async fn receive(core: &Core, wait: Duration, attempt_id: Option<&str>) -> Vec<LeaseToken> {
    let options = ReceiveOptions {
        messages: 10,
        bytes: 1 << 20,
        lease: LONG,
        wait,
        attempt_id: attempt_id.map(str::to_owned),
        window: None,
    };
    let received = core.receive(&client("ann"), "jobs", options).await.unwrap();
    received.messages.iter().map(|(token, _)| *token).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn any_broker_serves_a_timed_lease_also_after_its_leader_has_stopped() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut brokers = start(directory.path(), 3, &[]).await;
    let cores: Vec<Core> = brokers.iter().map(|b| b.messaging.clone()).collect();
    let ann = &client("ann");
    let definition = QueueDefinition {
        partitions: 3,
        ..queue("jobs")
    };
    let jobs = cores[0].declare_queue(ann, definition).await.unwrap().entry;
    assert_eq!(receive(&cores[0], Duration::ZERO, None).await, []);
    assert_eq!(
        receive(&cores[1], Duration::from_millis(20), None).await,
        []
    );
    // A receive that is dropped takes nothing with it.
    let dropped = tokio::time::timeout(Duration::from_millis(20), receive(&cores[0], LONG, None));
    assert!(dropped.await.is_err());

    let bodies = ["a".to_owned()];
    let (tokens, _) = tokio::join!(
        receive(&cores[1], LONG, Some("first")),
        publish(&cores[2], "jobs", &bodies)
    );
    let [token] = tokens[..] else {
        panic!("{tokens:?}")
    };
    assert_eq!(token.delivery.count, 1);

    let leader = cores[0].leader_of(&jobs, token.delivery.partition);
    let is_leader = |b: &RunningBroker| Some(b.broker.cluster.id) == leader.map(|l| l.leader);
    let stopped = brokers.remove(brokers.iter().position(is_leader).unwrap_or(0));
    drop(cores);
    stopped.stop().await;
    let (one, other) = (&brokers[0].messaging, &brokers[1].messaging);
    assert_eq!(receive(one, Duration::ZERO, Some("second")).await, []);
    assert_eq!(receive(other, Duration::ZERO, Some("first")).await, [token]);

    let strict = |core: &Core, changes| {
        let core = core.clone();
        async move { (core.change_leases(ann, "jobs", changes, Strictness::Strict)).await }
    };
    let retried = strict(one, vec![(token, LeaseChange::RetryAfter(Duration::ZERO))]).await;
    assert_eq!(retried, Ok(vec![Ok(())]));
    let again = receive(one, LONG, None).await[0];
    let changes = vec![(token, ACCEPT), (again, ACCEPT), (again, ACCEPT)];
    let expected = vec![Err(LeaseError::Stale), Ok(()), Ok(())];
    assert_eq!(strict(other, changes).await, Ok(expected));
    let counts = one.count(&jobs, false).await.unwrap();
    assert_eq!(
        (counts.ready, counts.leased, counts.acknowledged),
        (0, 0, 1)
    );
    join_all(brokers.into_iter().map(RunningBroker::stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_the_topic_rejects_fails_no_other_of_its_batch() {
    let directory = tempfile::tempdir().expect("a directory");
    let running = start(directory.path(), 1, &[]).await.remove(0);
    let (core, ann) = (&running.messaging, &client("ann"));
    create_small_topic(core).await;
    let jobs = core.declare_queue(ann, queue("jobs")).await.unwrap().entry;

    let bodies = [300, 300, 300, 2000, 300, 300, 2000].map(|bytes| "x".repeat(bytes));
    for (outcome, body) in publish(core, "jobs", &bodies).await.iter().zip(&bodies) {
        match body.len() {
            300 => assert_eq!(outcome, &Ok(())),
            _ => assert!(matches!(outcome, Err(Error::Invalid(_))), "{outcome:?}"),
        }
    }
    // An atomic batch fails as a whole.
    let atomic = bodies[2..4].iter().map(|body| Message {
        body: body.clone().into(),
        ..Message::default()
    });
    let sent = core
        .append(ann, "jobs", None, atomic.collect())
        .await
        .unwrap();
    assert!(sent.positions.iter().all(Result::is_err));
    assert_eq!(core.count(&jobs, false).await.unwrap().ready, 5);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_gets_the_position_of_its_original() {
    let directory = tempfile::tempdir().expect("a directory");
    let running = start(directory.path(), 1, &[]).await.remove(0);
    let (core, ann) = (&running.messaging, &client("ann"));
    let mut definition = queue("jobs");
    definition.settings.dedup_window_ms = Some(LONG.as_millis() as u64);
    core.declare_queue(ann, definition).await.unwrap();
    for (ids, expected) in [("aba", [0, 1, 0]), ("cbc", [2, 1, 2]), ("cab", [2, 0, 1])] {
        let messages = ids.chars().map(|id| Message {
            dedup_id: Some(id.to_string()),
            ..Message::default()
        });
        let sent = core
            .append(ann, "jobs", None, messages.collect())
            .await
            .unwrap();
        let offsets = sent.positions.into_iter().map(|at| at.unwrap().offset);
        assert_eq!(offsets.collect::<Vec<_>>(), expected);
    }
    let missing = core
        .append(ann, "jobs", Some(1), vec![Message::default()])
        .await;
    assert!(matches!(missing, Err(Error::Invalid(_))));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_gets_the_messages_of_an_added_partition() {
    let directory = tempfile::tempdir().expect("a directory");
    let running = start(directory.path(), 1, &[]).await.remove(0);
    let (core, ann) = (&running.messaging, &client("ann"));
    let jobs = core.declare_queue(ann, queue("jobs")).await.unwrap().entry;
    let options = ConsumerOptions {
        is_pull: true,
        ..ConsumerOptions::default()
    };
    let (events, _events) = tokio::sync::mpsc::unbounded_channel();
    let consumer = core.consume(ann, "jobs", options, events).await.unwrap();
    assert!(consumer.get().await.unwrap().is_none());
    let cluster = &running.broker.cluster;
    let like = NewTopic {
        name: "like".to_owned(),
        partitions: Some(1),
        ..NewTopic::default()
    };
    let grow = CreatePartitions {
        topic_id: jobs.topic_id.to_vec(),
        from_count: 1,
        partitions: plan_topic(cluster, &like, &PlannedReplicas::default())
            .unwrap()
            .partitions,
    };
    propose(cluster, Command::CreatePartitions(grow))
        .await
        .unwrap();
    core.append(ann, "jobs", Some(1), vec![Message::default()])
        .await
        .unwrap();
    let (delivery, _) = consumer.get().await.unwrap().expect("a message");
    assert_eq!(delivery.id.partition, 1);
    consumer.close().await;
    running.stop().await;
}
