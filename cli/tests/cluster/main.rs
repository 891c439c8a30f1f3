// Cluster tests with real processes, sockets and kills. They share one binary, so that it is linked only
// once. `fast.rs` includes this file, which therefore has no inner attributes.

#[macro_use]
extern crate tidelog_test_slow;

mod access_commands;
mod access_plans;
mod addresses;
#[cfg(feature = "amqp")]
mod amqp;
mod amqp10;
mod audit_trail;
mod authentication;
mod authorization;
mod backup;
mod backup_contents;
mod bad_input;
mod balance;
mod balance_rules;
mod balance_space;
mod bench_disk;
mod catalog_steps;
mod catch_up;
mod changed_settings;
mod checkpoints;
mod client;
#[cfg(all(
    feature = "amqp",
    feature = "mqtt",
    feature = "pubsub",
    feature = "rest",
    feature = "sqs"
))]
mod client_limits;
mod client_metrics;
mod client_promises;
mod client_rack;
mod cluster_check;
mod command_line;
mod command_tree;
mod compaction;
mod console_access;
mod console_explanations;
mod console_groups;
mod console_messages;
mod console_plans;
mod console_records;
mod console_schemas;
mod console_stats;
mod console_topics;
mod consume_command;
mod consumer_group_scale;
mod consumer_groups;
mod copies;
mod copy_limits;
mod copy_progress;
mod corruption;
mod cross_protocol;
mod dead_letters;
#[cfg(all(feature = "amqp", feature = "registry", feature = "rest"))]
mod declarations;
mod declared_queues;
mod defaults;
mod deploy;
mod dev;
mod disk;
mod erase;
#[cfg(feature = "mqtt")]
mod erase_faults;
mod faults;
mod features;
mod from_kafka;
mod group_authorization;
mod groups;
mod health;
mod http;
mod idempotence;
mod in_sync;
mod joining;
mod journal_dir;
mod journal_purge;
mod kafka_responses;
#[cfg(all(feature = "amqp", feature = "redis"))]
mod kafka_settings;
mod leaders;
mod link;
#[cfg(target_os = "linux")]
mod listener_limits;
mod listeners;
mod log_commands;
mod log_escaping;
mod log_waits;
mod lost_disk;
mod lost_majority;
mod maintenance;
#[cfg(feature = "mqtt")]
mod mqtt;
mod named_metrics;
#[cfg(target_os = "linux")]
mod open_files;
mod operator_commands;
mod outage_reports;
mod partial_results;
mod peer_tls;
mod placement;
mod produce_command;
mod produce_consume;
mod producer_states;
mod protocol;
#[cfg(all(feature = "amqp", feature = "pubsub", feature = "sqs"))]
mod pubsub;
mod queue_commands;
mod queue_delivery;
#[cfg(all(feature = "amqp", feature = "sqs"))]
mod queue_lifecycle;
#[cfg(all(feature = "amqp", feature = "sqs"))]
mod queue_scenarios;
mod quorum;
mod quotas;
mod reassign_commands;
mod reassignment;
mod recent_batches;
mod record_responses;
mod record_validation;
#[cfg(all(feature = "amqp", feature = "sqs"))]
mod redis;
mod redrive;
mod registry;
mod released;
mod remedies;
#[cfg(target_os = "linux")]
mod request_limits;
#[cfg(feature = "rest")]
mod rest;
mod restart;
mod restore;
mod retention;
mod revocation;
mod safe_defaults;
mod schema_commands;
mod search;
mod secure_dev;
mod secured;
mod securing;
mod share_client;
mod share_fetch;
mod share_groups;
mod shedding;
mod sign_on;
mod sizes;
mod sqs;
mod stale_replicas;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod startup_memory;
mod state_files;
mod stomp;
mod storage_faults;
mod streams_groups;
mod tenant_commands;
#[cfg(all(
    feature = "amqp",
    feature = "mqtt",
    feature = "pubsub",
    feature = "rest",
    feature = "sqs"
))]
mod tenant_limits;
mod tenants;
mod text_files;
mod tiering;
mod tls;
mod token_commands;
mod tokens;
mod tool_requests;
mod topic_commands;
mod topic_copy;
mod tour;
mod traces;
mod transaction_commands;
mod transaction_limits;
mod transactions;
mod transfers;
mod trust_store;
mod unregistering;
mod upgrade;
mod usage;
mod user_commands;
mod user_groups;
mod waits;
mod years;

use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_jepsen::{History, check};
use tidelog_tests::{Cluster, read};

/// Long enough for any recovery on a busy machine. A test that reaches this timeout has found a
/// bug.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads the topic from every broker and checks the whole history.
async fn verify_topic_history(
    cluster: &Cluster,
    topic: &str,
    partitions: i32,
    mut history: History,
) -> Result<check::Report> {
    read::read_all_replicas(cluster, topic, partitions, &mut history).await?;
    let report = check::all(&history);
    ensure!(report.is_valid(), "{report}");
    Ok(report)
}
