//! Prints each record of the topic `numbers` at least once, as a member of a consumer group, until
//! Ctrl-C. Start it twice, and each process reads some of the partitions. After a crash, the records
//! since the last commit are printed again.
//!
//! `cargo run -p tidelog-client --example group -- localhost:9092`

use futures_util::StreamExt;
use std::error::Error;
use std::pin::pin;
use std::time::Duration;
use tidelog_client::{ClientConfig, Consumer, ConsumerConfig, GroupConfig};

/// Passes the values of `topic` to `process` until `stop` completes.
pub async fn run(
    bootstrap: &str,
    topic: &str,
    mut process: impl FnMut(&str),
    stop: impl Future,
) -> Result<(), Box<dyn Error>> {
    // The partitions of a crashed member move after the session timeout.
    // `.assigned_by_broker()` would use server-side assignment (KIP-848).
    let group =
        GroupConfig::new(format!("{topic}-readers")).with_session_timeout(Duration::from_secs(6));
    let config = ConsumerConfig::group(group);
    let mut consumer = Consumer::new(ClientConfig::new(bootstrap), config).await?;
    consumer.subscribe([topic]).await?;

    {
        // A record is committed only after the next one has been requested.
        let mut records = pin!(consumer.records().take_until(stop));
        while let Some(record) = records.next().await {
            process(&String::from_utf8_lossy(&record?.value.unwrap_or_default()));
        }
    }
    // Commits the last record too, and releases the partitions to the other members at once.
    Ok(consumer.close().await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "localhost:9092".to_owned());
    let print = |value: &str| println!("{value}");
    run(&bootstrap, "numbers", print, tokio::signal::ctrl_c()).await
}
