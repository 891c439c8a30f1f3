//! An application outside the repository, which uses the client with its test cluster.

use tidelog_client::testing::{Api, Fault, TestCluster};
use tidelog_client::{Consumer, Dialect, Producer, Properties, Record};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestCluster::start().await?;
    let properties = Properties::new(Dialect::Librdkafka)
        .with("bootstrap.servers", cluster.bootstrap())
        .with("group.id", "readers")
        .with("auto.offset.reset", "earliest");
    let producer = Producer::new(properties.client()?, properties.producer()?).await?;
    cluster.inject(Api::Produce, Fault::LostResponse, 1);
    producer.send(Record::new("orders", "one")).await?.await?;

    let mut consumer = Consumer::new(properties.client()?, properties.consumer()?).await?;
    consumer.subscribe_pattern("ord.*").await?;
    let record = consumer.next_stream().await?.next_record().await;
    assert_eq!(Vec::from_iter(record), cluster.records("orders"));
    assert_eq!(cluster.pending_faults(), 0);
    Ok(consumer.close().await?)
}
