//! Reads the topic `numbers` and writes their doubles to `doubles` exactly once, despite crashes and
//! rebalances, by committing results and offsets in one transaction. It runs until Ctrl-C. Start
//! several instances with different names, and restart each under its own name.
//!
//! `cargo run -p tidelog-client --example exactly_once -- localhost:9092 first`

use std::error::Error;
use std::pin::pin;
use std::time::Duration;
use tidelog_client::{
    ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, GroupConfig, Isolation, Producer,
    ProducerConfig, Record,
};
use tokio::time::{Instant, timeout_at};

/// How long a transaction collects records.
const TRANSACTION_TIME: Duration = Duration::from_millis(100);

/// Doubles the numbers of `input` into `output` until `stop` completes.
pub async fn run(
    bootstrap: &str,
    (input, output): (&str, &str),
    instance: &str,
    stop: impl Future,
) -> Result<(), Box<dyn Error>> {
    let client = ClientConfig::new(bootstrap);
    // This ends the transaction that the instance left open when it crashed. If the instance does
    // not return, the others wait for the transaction's timeout.
    let config = ProducerConfig::default()
        .with_transactional_id(format!("{input}-{instance}"))
        .with_transaction_timeout(Duration::from_secs(30));
    let producer = Producer::new(client.clone(), config).await?;
    // Only transactions commit offsets.
    let group = GroupConfig::new(format!("{input}-doublers"))
        .with_auto_commit(None)
        .with_session_timeout(Duration::from_secs(6));
    let config = ConsumerConfig::group(group).with_isolation(Isolation::ReadCommitted);
    let mut consumer = Consumer::new(client, config).await?;
    consumer.subscribe([input]).await?;

    let mut stop = pin!(stop);
    loop {
        let first = tokio::select! {
            _ = &mut stop => return Ok(consumer.close().await?),
            record = consumer.next_record() => record?,
        };
        match transact(&producer, &mut consumer, first, output).await {
            Ok(count) => println!("committed {count}"),
            Err(error @ tidelog_client::Error::Fenced { .. }) => return Err(error.into()),
            Err(error) => {
                // The records are read again, here or by the partition's next owner, unless the
                // transaction has committed after all.
                eprintln!("rewinding: {error}");
                consumer.rewind().await?;
            }
        }
    }
}

/// Processes `first` and the records that follow it in one transaction, and returns their number.
/// An error drops the transaction, which aborts it.
async fn transact(
    producer: &Producer,
    consumer: &mut Consumer,
    first: ConsumerRecord,
    output: &str,
) -> tidelog_client::Result<usize> {
    let transaction = producer.begin().await?;
    let deadline = Instant::now() + TRANSACTION_TIME;
    let (mut next, mut count) = (Some(first), 0);
    while let Some(record) = next.take() {
        let text = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
        match text.parse::<u64>() {
            Ok(number) => {
                let double = (2 * u128::from(number)).to_string();
                transaction.send(Record::new(output, double)).await?;
            }
            Err(_) => eprintln!("skipping {text:?}, which is not a number"),
        }
        count += 1;
        if Instant::now() < deadline {
            next = timeout_at(deadline, consumer.next_record())
                .await
                .ok()
                .transpose()?;
        }
    }
    // This fails if a rebalance has taken away a partition whose records are in the transaction.
    transaction
        .send_offsets(&consumer.committer()?, &consumer.positions())
        .await?;
    transaction.commit().await?;
    Ok(count)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "localhost:9092".to_owned());
    let instance = args.next().unwrap_or_else(|| "first".to_owned());
    run(
        &bootstrap,
        ("numbers", "doubles"),
        &instance,
        tokio::signal::ctrl_c(),
    )
    .await
}
