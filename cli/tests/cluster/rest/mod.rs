//! The REST API, server-sent events, webhooks and Event Grid.

mod access;
pub mod client;
mod consumers;
mod event_grid;
mod events;
mod failover;
mod produce;
pub mod receiver;
mod restore;
mod tools;
mod webhooks;

use anyhow::{Context, Result};
use client::Rest;
use serde_json::Value;
use tidelog_tests::{Cluster, ClusterOptions};

async fn cluster(brokers: i32, settings: &[(&str, &str)]) -> Result<Cluster> {
    let usual = [
        ("rest.enable", "true"),
        ("schema.registry.enable", "true"),
        ("webhook.targets", "'127.0.0.1:*'"),
        ("auto.create.topics.enable", "false"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "1"),
    ];
    let settings = usual
        .iter()
        .chain(settings)
        .map(|&(n, v)| (n.to_owned(), v.to_owned()));
    Cluster::start_with(ClusterOptions {
        brokers,
        settings: settings.collect(),
        ..ClusterOptions::default()
    })
    .await
}

/// Runs a command whose arguments have no spaces.
fn run(cluster: &Cluster, line: &str) -> Result<String> {
    tokio::task::block_in_place(|| cluster.command(&line.split(' ').collect::<Vec<_>>()))
}

/// One field of each object.
fn column(objects: &[Value], field: &str) -> Value {
    objects.iter().map(|object| object[field].clone()).collect()
}

fn text(value: &Value) -> Result<&str> {
    value
        .as_str()
        .with_context(|| format!("{value} is not text"))
}

#[tokio::test(flavor = "multi_thread")]
async fn any_broker_produces_and_consumes() -> Result<()> {
    let cluster = &cluster(3, &[]).await?;
    produce::v2_round_trips(cluster).await?;
    produce::bad_requests_write_nothing(cluster).await?;
    produce::large_requests_reach_other_leaders(cluster).await?;
    produce::schemas_encode_and_decode(cluster).await?;
    produce::v3_reports_each_record(cluster).await?;
    consumers::an_instance_is_served_by_every_broker(cluster).await?;
    consumers::auto_commit_covers_only_earlier_responses(cluster).await?;
    events::a_stream_resumes_filters_and_reports_gaps(cluster).await?;
    event_grid::an_array_is_one_atomic_batch(cluster).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn webhooks_deliver_retry_and_stop() -> Result<()> {
    let cluster = &cluster(1, &[]).await?;
    webhooks::records_become_cloud_events(cluster).await?;
    webhooks::failing_receivers_delay_nobody_else(cluster).await?;
    webhooks::a_failing_record_holds_back_its_key_or_partition(cluster).await?;
    webhooks::the_last_attempt_makes_a_dead_letter(cluster).await?;
    webhooks::a_success_in_another_partition_ends_a_failure(cluster).await?;
    webhooks::batches_are_retried_whole_or_in_parts(cluster).await?;
    event_grid::receivers_consent_first(cluster).await?;
    tools::the_guide_matches_the_output(cluster).await?;
    tools::the_command_manages_webhooks(cluster).await?;
    tools::the_console_manages_webhooks(cluster).await?;
    webhooks::a_late_410_does_not_pause_a_resumed_webhook(cluster).await?;
    webhooks::dead_letters_have_the_retention_of_their_topic(cluster).await
}
