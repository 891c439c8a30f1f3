//! Details of responses that Apache Kafka's own tests (`tests/upstream`) assert.

use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::*;
use tidelog_tests::read::topic_name;
use tidelog_tests::topics;
use tidelog_tests::wire::Wire;

use super::tool_requests::{BROKER_RESOURCE, SET, TOPIC_RESOURCE, alter, start};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn new_partitions_need_the_replication_factor_of_their_topic() -> Result<()> {
    let cluster = start(2).await?;
    topics::create(&cluster, "grown", 1, 2).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let rejected = ResponseError::InvalidReplicaAssignment.code();
    for (replicas, expected) in [(1, rejected), (2, 0)] {
        let brokers = (1..=replicas).map(BrokerId).collect();
        let assignment = CreatePartitionsAssignment::default().with_broker_ids(brokers);
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name("grown"))
            .with_count(2)
            .with_assignments(Some(vec![assignment]));
        let request = CreatePartitionsRequest::default()
            .with_timeout_ms(10_000)
            .with_topics(vec![topic]);
        let response = wire.call(&request, 3).await?;
        ensure!(response.results[0].error_code == expected, "{response:?}");
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn producer_ids_start_at_0_on_one_broker_only() -> Result<()> {
    let cluster = start(2).await?;
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    for (broker, expected) in [(1, 0), (2, 2_000), (1, 1)] {
        let mut wire = Wire::connect(cluster.broker(broker).kafka).await?;
        let response = wire.call(&request, 4).await?;
        ensure!(response.producer_id.0 == expected, "{response:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn synonyms_list_every_source_in_order_of_precedence() -> Result<()> {
    let cluster = start(1).await?;
    topics::create(&cluster, "layered", 1, 1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    for broker in ["", "1"] {
        let changes = [("log.retention.bytes", SET, Some("1000000000"))];
        ensure!(alter(&mut wire, BROKER_RESOURCE, broker, &changes).await?.0 == 0);
    }
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name("layered".into())
        .with_configuration_keys(Some(vec!["retention.bytes".into()]));
    let request = DescribeConfigsRequest::default()
        .with_include_synonyms(true)
        .with_resources(vec![resource]);
    let response = wire.call(&request, 4).await?;
    let synonyms = &response.results[0].configs[0].synonyms;
    let sources: Vec<i8> = synonyms.iter().map(|synonym| synonym.source).collect();
    ensure!(sources == [2, 3, 5], "{synonyms:?}");
    Ok(())
}
