//! Forced recoveries, through the code that `tidelog cluster force-recover` calls.
//!
//! `any_loss` and `snapshots` draw a cluster and its loss from the seed. The [`CASES`] are situations
//! that chance would rarely produce. In those, the seed decides which broker has which role, whether a
//! broker is stopped or killed, the order of starts, and all timing.

pub mod any_loss;
mod command;
mod load;
mod metadata;
mod orders;
mod partitions;
pub mod snapshots;
mod transactions;

use crate::script::{Site, Testbed};
use crate::shape::Shape;
use anyhow::{Context as _, Result};
use futures_util::future::LocalBoxFuture;
use std::sync::Arc;
use tidelog_proto_recovery::{PartitionRecovery, Recovery};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";

pub struct Case {
    name: &'static str,
    script: fn(Arc<Testbed>) -> LocalBoxFuture<'static, Result<()>>,
}

macro_rules! cases {
    ($($script:path,)*) => {
        &[$(Case { name: stringify!($script), script: |testbed| Box::pin($script(testbed)) }),*]
    };
}

/// Consecutive seeds take these in turn, beginning with seed 1.
pub const CASES: &[Case] = cases![
    metadata::a_consumer_detects_the_lost_tail_also_after_the_log_has_passed_it,
    metadata::a_survivor_that_is_killed_at_any_step_recovers_at_its_next_start,
    transactions::a_single_survivor_aborts_open_transactions_and_their_offsets,
    transactions::an_intact_coordinator_decides_only_what_it_can_attribute,
    partitions::a_sole_replica_that_was_lost_with_a_disk_is_reopened,
    orders::an_order_is_cancelled_when_the_lost_brokers_return_or_after_an_hour,
    metadata::survivors_that_were_recovered_separately_reject_each_other,
    metadata::min_insync_replicas_does_not_shrink_with_the_voters,
    metadata::a_survivor_that_is_being_rebuilt_takes_part,
    partitions::a_sole_replica_of_a_lost_journal_is_marked_as_lost,
    orders::the_history_of_brokers_that_were_declared_lost_can_be_chosen_after_all,
    orders::a_survivor_waits_for_one_that_has_joined_after_it_stopped,
    transactions::a_coordinator_that_was_set_back_fences_its_producers,
    metadata::two_survivors_wait_for_each_other_and_continue_with_the_better_log,
    partitions::a_frozen_replica_stays_closed_until_every_survivor_has_reported,
    metadata::an_absent_broker_blocks_no_rebuild_and_an_unknown_one_returns,
    partitions::a_frozen_replica_that_is_not_rebuilt_is_not_reported_as_intact,
];

pub async fn run_case(testbed: Arc<Testbed>) -> Result<()> {
    let case = &CASES[testbed.seed.wrapping_sub(1) as usize % CASES.len()];
    println!("{}", case.name);
    (case.script)(testbed).await
}

/// Forms a cluster, and returns its brokers in any order.
async fn start<const BROKERS: usize>(testbed: Arc<Testbed>) -> Result<(Site, [i32; BROKERS])> {
    let mut site = Site::new(testbed, Shape::plain(BROKERS));
    // The cases place replicas themselves.
    site.set("balance.enable", "false");
    site.form().await?;
    let roles = site.testbed.random().shuffled(site.brokers());
    println!("the brokers have their roles in the order {roles:?}");
    Ok((site, std::array::from_fn(|role| roles[role])))
}

/// Three brokers that all have the values 0 to 9 on their disks.
async fn start_with_records(testbed: Arc<Testbed>) -> Result<(Site, [i32; 3])> {
    let (site, roles) = start(testbed).await?;
    site.create_on(TOPIC, &site.brokers()).await?;
    site.write(TOPIC, 0..10).await?;
    site.expect_values(TOPIC, &roles, 0..10).await?;
    site.await_durable().await;
    Ok((site, roles))
}

/// A report's entry for a partition.
fn entry<'a>(report: &'a Recovery, topic: &str, partition: i32) -> Result<&'a PartitionRecovery> {
    let mut entries = report.partitions.iter();
    let found = entries.find(|entry| entry.topic == topic && entry.partition == partition);
    found.with_context(|| format!("{topic}-{partition} is not in {report:?}"))
}

fn sorted(brokers: &[i32]) -> Vec<i32> {
    let mut brokers = brokers.to_vec();
    brokers.sort_unstable();
    brokers
}
