//! Redis Streams, and through it the streams and named leases of the messaging core.
//! `tests/differential/redis` compares the replies to single commands with those of Redis.

mod access;
pub mod client;
mod deletions;
mod failover;
mod refusals;
mod streams;
mod times;

use anyhow::Result;
use tidelog_tests::{Cluster, ClusterOptions};

/// Runs a command of the binary, whose arguments have no spaces.
fn run(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.command(&command.split(' ').collect::<Vec<_>>())
}

#[tokio::test(flavor = "multi_thread")]
async fn three_brokers_serve_redis_streams_while_one_dies() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        listeners: &["redis.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    Box::pin(streams::ids_increase_across_brokers(&cluster)).await?;
    Box::pin(streams::blocked_reads_wake(&cluster)).await?;
    Box::pin(streams::transactions_add_before_they_acknowledge(&cluster)).await?;
    Box::pin(streams::databases_have_their_own_keys(&cluster)).await?;
    Box::pin(deletions::entries_are_hidden_and_then_trimmed(&cluster)).await?;
    Box::pin(streams::kafka_topics_are_streams(&cluster)).await?;
    Box::pin(times::overtaken_batches_lower_no_time(&cluster)).await?;
    Box::pin(streams::operators_move_groups(&cluster)).await?;
    Box::pin(streams::bad_input_is_refused(&cluster)).await?;
    Box::pin(failover::pending_entries_survive(&mut cluster)).await?;
    Box::pin(deletions::entries_stay_deleted_after_a_crash(&cluster)).await
}
