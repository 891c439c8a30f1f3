//! RabbitMQ's stream filters.

use super::client::{Client, WIDE};
use crate::amqp::{client::Client as Amqp091, client::headers, same};
use anyhow::Result;
use tidelog_amqp10::codec::Item;
use tidelog_amqp10::codec::descriptor::{ATTACH, SOURCE};
use tidelog_amqp10::message::Sections;
use tidelog_tests::{Cluster, ClusterOptions};

const VALUE: &str = "x-stream-filter-value";

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_filter_reads_the_annotation_and_the_header() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: &["amqp.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    let address = cluster.broker(1).listener("amqp.listeners")?;
    let (mut older, mut client) = (
        Amqp091::connect(address).await?,
        Client::connect(address).await?,
    );
    older.declare("log", &[("x-queue-type", "stream")]).await?;
    client.attach(0, false, "/queues/log");
    for value in ["us", "eu"] {
        let mut message = Sections {
            body: value.into(),
            ..Sections::default()
        };
        message.annotate(VALUE, value.into());
        client.publish(0, &message.encode()).await?;
    }
    for value in ["europe", "asia"] {
        older
            .publish_to("", "log", &headers(&[(VALUE, value)]), value)
            .await?;
    }
    let filters = [
        ("rabbitmq:stream-offset-spec", "first".into()),
        (
            "rabbitmq:stream-filter",
            Item::List(vec!["eu".into(), "asia".into()]),
        ),
    ];
    let filters =
        filters.map(|(name, value)| (name, Item::Described(Box::new((Item::symbol(name), value)))));
    let mut source = vec![Item::Null; 8];
    (source[0], source[7]) = ("/queues/log".into(), Item::fields(filters.into()));
    let mut fields = vec![
        "reader".into(),
        Item::U32(1),
        true.into(),
        Item::Null,
        Item::Null,
    ];
    fields.push(Item::composite(SOURCE, source));
    client.send(ATTACH, fields, &[]);
    client.flow(WIDE, (1, 2), false);
    same(client.receive(&[]).await?.body, "eu")?;
    same(client.receive(&[]).await?.body, "asia")
}
