//! Tests the Rust client's guarantees against any cluster that speaks the Kafka protocol. The same
//! checks run against Tidelog, Apache Kafka and the client's `TestCluster`.
//!
//! - [`admin`]: admin operations other than topic management.
//! - [`core`]: producing and consuming without a group.
//! - [`groups`]: consumer groups in both protocols.
//! - [`transactions`]: transactions and reading committed records.
//! - [`interruptions`]: cancelled calls, rebalances during a transaction, and recreated topics.
//! - [`options`]: patterns, assignors, partitioners, levels of compression and metrics.
//! - [`failover`]: those options, properties, racks and streams together, while a broker dies.
//! - [`security`]: TLS and SASL.
//! - [`shares`]: share groups.
//! - [`examples`]: the client's examples.
//! - [`released`]: the examples of the latest release, which must keep working.
//! - [`ground`]: fixtures for topics and records.

pub mod admin;
pub mod core;
pub mod examples;
pub mod failover;
pub mod ground;
pub mod groups;
pub mod interruptions;
pub mod options;
#[allow(warnings, reason = "released code does not follow later lints")]
#[path = "../../released/programs/examples.rs"]
pub mod released;
pub mod security;
pub mod shares;
pub mod transactions;

use anyhow::{Context, Result};
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

/// The timeout of one check, generous enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

type CheckFuture = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// A test of one guarantee.
pub struct Check {
    pub name: &'static str,
    /// The broker feature that the check needs: `core`, `groups`, `nextgen`, `transactions`,
    /// `security` or `shares`.
    pub needs: &'static str,
    run: fn(String) -> CheckFuture,
}

impl Check {
    /// Runs the check against the cluster at `bootstrap`.
    ///
    /// # Errors
    /// Fails if the check fails or times out.
    pub async fn run(&self, bootstrap: &str) -> Result<()> {
        let run = (self.run)(bootstrap.to_owned());
        let result = tokio::time::timeout(TIMEOUT, run).await;
        result.with_context(|| format!("timed out after {TIMEOUT:?}"))?
    }
}

macro_rules! checks {
    ($($needs:literal: $module:ident { $($name:ident),* $(,)? })*) => {
        /// All checks, in order.
        #[must_use]
        pub fn all() -> Vec<Check> {
            vec![$($(Check {
                name: stringify!($name),
                needs: $needs,
                run: |bootstrap| Box::pin(async move { $module::$name(&bootstrap).await }),
            },)*)*]
        }
    };
}

checks! {
    "core": core {
        records_round_trip,
        a_full_buffer_waits_and_close_loses_nothing,
        each_partitioner_chooses_the_expected_partitions,
        acks_and_errors_are_reported,
        an_offset_out_of_range_is_reset_or_reported,
        topics_are_administered,
        a_recreated_topic_is_distinguished_by_its_id,
        records_are_deleted_and_replicas_described,
        lag_and_positions_follow_delivered_records,
    }
    "groups": groups {
        a_group_reads_each_record_once,
        a_joining_member_takes_over_partitions,
        every_assignor_works,
        commits_cover_only_processed_records,
        a_static_member_rejoins_without_a_rebalance,
        a_member_that_stops_polling_loses_its_partitions,
        rebalance_hooks_are_called,
        a_paused_partition_waits,
        seeking_by_offset_and_time,
        a_new_topic_is_found,
        committed_offsets_are_deleted,
    }
    "groups": options {
        a_pattern_follows_the_topics_that_match,
        an_own_assignor_divides_the_partitions,
    }
    "nextgen": options {
        the_broker_assigns_the_topics_of_a_pattern,
    }
    "core": options {
        a_key_goes_where_librdkafka_sends_it,
        a_higher_level_compresses_more_as_the_metrics_show,
    }
    "transactions": transactions {
        a_transaction_is_visible_atomically,
        an_empty_transaction_succeeds,
        a_newer_producer_fences_the_older,
        reading_and_writing_is_exactly_once,
        an_open_transaction_hides_later_records,
    }
    "transactions": interruptions {
        the_transaction_after_a_cancelled_end_commits_only_its_own_records,
        a_rebalance_fails_the_open_transaction,
    }
    "groups": interruptions {
        a_group_reads_a_recreated_topic_from_its_start,
    }
    "nextgen": interruptions {
        a_rebalance_by_the_broker_fails_the_open_transaction,
        the_broker_assigns_a_recreated_topic,
    }
    "groups": examples {
        example_produce_and_consume,
        example_group,
        example_outbox,
        example_request_reply,
        example_event_sourcing,
        example_retry_dlq,
        example_admin,
    }
    "transactions": examples {
        example_exactly_once,
        example_saga,
    }
    "groups": released {
        released_produce_and_consume,
        released_group,
        released_outbox,
        released_request_reply,
        released_event_sourcing,
        released_retry_dlq,
        released_admin,
    }
    "transactions": released {
        released_exactly_once,
        released_saga,
    }
    "core": admin {
        config_resources_are_listed,
        leader_election_reports_a_result_per_partition,
        partitions_are_reassigned,
    }
    "groups": admin {
        members_are_removed_from_a_group,
    }
    "transactions": admin {
        a_producer_is_fenced_by_an_operator,
        a_hanging_transaction_is_aborted,
    }
    "security": security {
        every_sasl_mechanism_authenticates,
        a_wrong_password_fails_immediately,
        certificates_are_presented_and_verified,
    }
    "shares": shares {
        each_acknowledgement_type_has_its_effect,
        workers_share_the_jobs,
    }
    "shares": examples {
        example_queue,
    }
    "shares": released {
        released_queue,
    }
    "nextgen": groups {
        the_broker_assigns_partitions,
        the_broker_moves_partitions_to_a_joining_member,
    }
}

/// Runs the checks for the features in `needs`, four at a time, and prints a line for each. Returns
/// the number of failures.
pub async fn run(bootstrap: &str, needs: &[&str], only: &[String]) -> usize {
    use futures_util::{StreamExt, stream};
    let selected = all().into_iter().filter(|check| {
        let named = only.is_empty() || only.iter().any(|name| check.name.contains(name.as_str()));
        named && needs.contains(&check.needs)
    });
    let running = stream::iter(selected).map(|check| async move {
        let started = std::time::Instant::now();
        let done = check.run(bootstrap).await;
        let seconds = started.elapsed().as_secs_f64();
        match &done {
            Ok(()) => println!("pass {} ({seconds:.1} s)", check.name),
            Err(error) => println!("FAIL {} ({seconds:.1} s): {error:#}", check.name),
        }
        usize::from(done.is_err())
    });
    running
        .buffer_unordered(4)
        .fold(0, |all, one| async move { all + one })
        .await
}
