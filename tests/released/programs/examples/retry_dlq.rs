//! Handles the records of the topic `tasks` until Ctrl-C. A failed record is retried, first in place
//! and then through `tasks.retry.1`. If it still fails, it goes to `tasks.dlq` with the reason and its
//! original position. Every record is handled or becomes a dead letter, also if an instance crashes.
//!
//! A task such as `resize 2` fails twice in each process before it succeeds. With 3 it needs the retry
//! topic, and with 6 it becomes a dead letter.
//!
//! `cargo run -p tidelog-client --example retry_dlq -- localhost:9092`

use std::collections::HashMap;
use std::error::Error;
use std::time::Duration;
use tidelog_client::{
    ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, DeadLetters, GroupConfig, Producer,
    ProducerConfig, RetryPolicy,
};

/// Handles tasks until `stop` completes, and passes those that succeed to `done` with their number
/// of attempts. The three topics must exist.
pub async fn run(
    bootstrap: &str,
    topic: &str,
    mut done: impl FnMut(&str, u32),
    stop: impl Future,
) -> Result<(), Box<dyn Error>> {
    let client = ClientConfig::new(bootstrap);
    let producer = Producer::new(client.clone(), ProducerConfig::default()).await?;
    let group =
        GroupConfig::new(format!("{topic}-handlers")).with_session_timeout(Duration::from_secs(6));
    let consumer = Consumer::new(client, ConsumerConfig::group(group)).await?;
    let policy = RetryPolicy::fixed(Duration::from_millis(10)).with_tries(3);
    let mut dead_letters = DeadLetters::new(consumer, producer, policy)
        .with_retry_topics([Duration::from_millis(300)]);
    dead_letters.subscribe([topic]).await?;

    let mut attempts: HashMap<String, u32> = HashMap::new();
    let handle = async |record: &ConsumerRecord| {
        let task = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
        let failures = task.rsplit(' ').next().and_then(|word| word.parse().ok());
        let attempt = attempts.entry(task.to_string()).or_default();
        *attempt += 1;
        if *attempt <= failures.unwrap_or(0) {
            return Err(format!("attempt {attempt} failed"));
        }
        done(&task, *attempt);
        Ok(())
    };
    // A task that is interrupted is not committed, and is handled again.
    tokio::select! {
        _ = stop => {}
        failed = dead_letters.run(handle) => failed?,
    }
    Ok(dead_letters.close().await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "localhost:9092".to_owned());
    let print = |task: &str, _| println!("{task}");
    run(&bootstrap, "tasks", print, tokio::signal::ctrl_c()).await
}
