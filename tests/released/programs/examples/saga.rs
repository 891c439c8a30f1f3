//! A choreographed saga. An order is paid, then stock is reserved; if there is none, the payment is
//! refunded. No service calls another: each reacts to events and writes its own, in one transaction
//! with its offsets, so that every step happens exactly once.
//!
//! Write the value `ordered`, with the order's name as the key, to the topic `orders-saga`. Orders
//! whose name contains `rare` are out of stock. The program runs until Ctrl-C. Start several instances
//! with different names, and restart each under its own name.
//!
//! `cargo run -p tidelog-client --example saga -- localhost:9092 first`

use futures_util::FutureExt;
use std::error::Error;
use std::time::Duration;
use tidelog_client::{
    ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, GroupConfig, Isolation, Producer,
    ProducerConfig, Record,
};

/// A service, as a function from an event to the event that it emits in response.
type React = fn(event: &str, order: &str) -> Option<&'static str>;

fn payment(event: &str, _: &str) -> Option<&'static str> {
    match event {
        "ordered" => Some("paid"),
        "out-of-stock" => Some("refunded"),
        _ => None,
    }
}

fn stock(event: &str, order: &str) -> Option<&'static str> {
    match event {
        "paid" if order.contains("rare") => Some("out-of-stock"),
        "paid" => Some("reserved"),
        _ => None,
    }
}

/// Runs one instance of a service until `stop` completes.
async fn serve(
    client: ClientConfig,
    topic: &str,
    (service, react): (&str, React),
    instance: &str,
    mut stop: impl Future + Unpin,
) -> tidelog_client::Result<()> {
    let config = ProducerConfig::default()
        .with_transactional_id(format!("{topic}-{service}-{instance}"))
        .with_transaction_timeout(Duration::from_secs(30));
    let producer = Producer::new(client.clone(), config).await?;
    let group = GroupConfig::new(format!("{topic}-{service}"))
        .with_auto_commit(None)
        .with_session_timeout(Duration::from_secs(6));
    let config = ConsumerConfig::group(group).with_isolation(Isolation::ReadCommitted);
    let mut consumer = Consumer::new(client, config).await?;
    consumer.subscribe([topic]).await?;
    loop {
        let events = tokio::select! {
            _ = &mut stop => return consumer.close().await,
            fetched = consumer.next() => fetched?.records,
        };
        // A transaction without events would only write markers that cause the next one.
        if events.is_empty() {
            continue;
        }
        match transact(&producer, &mut consumer, &events, react).await {
            Ok(()) => println!("{service} committed {}", events.len()),
            Err(error @ tidelog_client::Error::Fenced { .. }) => return Err(error),
            Err(error) => {
                eprintln!("{service} is rewinding: {error}");
                consumer.rewind().await?;
            }
        }
    }
}

/// Writes the reactions to the events, and commits them together with the consumer's offsets.
async fn transact(
    producer: &Producer,
    consumer: &mut Consumer,
    events: &[ConsumerRecord],
    react: React,
) -> tidelog_client::Result<()> {
    let transaction = producer.begin().await?;
    for record in events {
        let event = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
        let order = record.key.clone().unwrap_or_default();
        if let Some(reaction) = react(&event, &String::from_utf8_lossy(&order)) {
            transaction
                .send(Record::new(record.topic.clone(), reaction).with_key(order))
                .await?;
        }
    }
    transaction
        .send_offsets(&consumer.committer()?, &consumer.positions())
        .await?;
    transaction.commit().await
}

/// Runs both services until `stop` completes.
pub async fn run(
    bootstrap: &str,
    topic: &str,
    instance: &str,
    stop: impl Future,
) -> Result<(), Box<dyn Error>> {
    let (client, stop) = (ClientConfig::new(bootstrap), stop.map(drop).shared());
    tokio::try_join!(
        serve(
            client.clone(),
            topic,
            ("payment", payment),
            instance,
            stop.clone()
        ),
        serve(client, topic, ("stock", stock), instance, stop),
    )?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "localhost:9092".to_owned());
    let instance = args.next().unwrap_or_else(|| "first".to_owned());
    run(
        &bootstrap,
        "orders-saga",
        &instance,
        tokio::signal::ctrl_c(),
    )
    .await
}
