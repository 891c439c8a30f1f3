//! Runs the Rust client suite against three Tidelog brokers.

use anyhow::{Context, Result, ensure};
use tidelog_client::testing::TestCluster;
use tidelog_client::{
    Admin, Consumer, ConsumerConfig, ErrorCode, NewTopic, Producer, ProducerConfig, Record,
    StartPosition,
};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{Cluster, ClusterOptions, client_suite};

/// The features to check. `security` needs listeners that this cluster does not have.
const NEEDS: [&str; 4] = ["core", "groups", "nextgen", "transactions"];

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_passes_its_suite() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        settings: vec![("group.initial.rebalance.delay.ms".into(), "0".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let failed = client_suite::run(&cluster.bootstrap(), &NEEDS, &[]).await;
    ensure!(failed == 0, "{failed} checks failed; see the output above");
    Ok(())
}

/// The checks that Tidelog and Apache Kafka pass also judge the cluster that applications test with.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_test_cluster_passes_the_clients_suite() -> Result<()> {
    const NEED_OTHER_ADMIN_APIS: [&str; 11] = [
        "topics_are_administered",
        "records_are_deleted_and_replicas_described",
        "committed_offsets_are_deleted",
        "example_admin",
        "released_admin",
        "config_resources_are_listed",
        "leader_election_reports_a_result_per_partition",
        "partitions_are_reassigned",
        "members_are_removed_from_a_group",
        "a_producer_is_fenced_by_an_operator",
        "a_hanging_transaction_is_aborted",
    ];
    let cluster = TestCluster::start().await?;
    let names = client_suite::all().into_iter().map(|check| check.name);
    let names = Vec::from_iter(
        names
            .filter(|name| !NEED_OTHER_ADMIN_APIS.contains(name))
            .map(str::to_owned),
    );
    let needs = [&NEEDS[..], &["shares"]].concat();
    let failed = client_suite::run(&cluster.bootstrap(), &needs, &names).await;
    ensure!(failed == 0, "{failed} checks failed; see the output above");
    let stop = async || {
        cluster.stop_broker(client_suite::failover::NEAR_BROKER);
        Ok(())
    };
    client_suite::failover::run(&cluster.bootstrap(), false, stop).await
}

/// The default batch size is five times the topic's limit.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_a_small_batch_limit_gets_every_record_in_order() -> Result<()> {
    const TOO_LARGE: usize = 600;
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let client = client(&cluster.bootstrap());
    let topic = NewTopic {
        name: "small".to_owned(),
        partitions: Some(1),
        replication_factor: Some(1),
        configs: vec![("max.message.bytes".to_owned(), "100000".to_owned())],
        ..NewTopic::default()
    };
    let admin = Admin::new(client.clone()).await?;
    admin.create_topic(&topic, false).await?;

    let producer = Producer::new(client.clone(), ProducerConfig::default()).await?;
    let mut deliveries = Vec::new();
    for number in 0..1_000 {
        let bytes = if number == TOO_LARGE { 100_000 } else { 1_024 };
        let record = Record::new("small", format!("{number}{}", " ".repeat(bytes)));
        deliveries.push(producer.send(record).await?);
    }
    for (number, delivery) in deliveries.into_iter().enumerate() {
        match delivery.await {
            Ok(_) => ensure!(number != TOO_LARGE, "the oversized record was accepted"),
            Err(error) => {
                let too_large = error.code() == Some(ErrorCode::MESSAGE_TOO_LARGE);
                ensure!(number == TOO_LARGE && too_large, "{number}: {error}");
            }
        }
    }

    // Each batch exceeds the fetch size limit and is returned anyway.
    let config = ConsumerConfig::default().with_bytes_max(1_000);
    let mut consumer = Consumer::new(client, config).await?;
    consumer
        .assign([("small", 0, StartPosition::Earliest)])
        .await?;
    for number in (0..1_000).filter(|&number| number != TOO_LARGE) {
        let value = consumer.next_record().await?.value.context("a value")?;
        let read: usize = std::str::from_utf8(&value)?.trim().parse()?;
        ensure!(read == number, "{read} instead of {number}");
    }
    Ok(())
}
