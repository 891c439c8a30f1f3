//! `tidelog queue take`: consumes records as a member of the share group.

use super::records::{PrintOptions, Printer};
use super::status;
use super::storage_errors::StorageErrors;
use crate::color::plain;
use crate::interrupts::Interrupts;
use crate::output::Target;
use crate::partial::Partial;
use anyhow::{Result, bail};
use clap::Args;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_client::{Acknowledgement, Admin, Error, Job, QueueStatus, ShareConfig, ShareConsumer};
use tokio::time::timeout;

/// A member receives its assignment with one of its first heartbeats, which are five seconds apart.
const FIRST_RECORD_TIMEOUT: Duration = Duration::from_secs(12);
/// After this long without a record, check whether the queue has any left.
const NEXT_RECORD_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of acknowledgements in flight.
const PENDING_ACKS_MAX: usize = 500;
/// Up to this many records are fetched one at a time, because other consumers must wait for every
/// surplus record. On Apache Kafka, it also uses up a delivery attempt.
const SINGLE_FETCH_MAX: u64 = 1_000;

#[derive(Debug, Args)]
pub struct Take {
    group: String,
    /// Maximum number of records to take
    #[arg(long, short = 'n', value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    max_records: u64,
    /// Release the records at the end so that they are redelivered; this counts as a delivery
    /// attempt
    #[arg(long, conflicts_with = "reject")]
    release: bool,
    /// Reject the records so that they are never redelivered; they become dead letters if the queue
    /// has a target for them
    #[arg(long)]
    reject: bool,
    /// Topic to read; needed only for a new queue. Can be repeated
    #[arg(long)]
    topic: Vec<String>,
    #[command(flatten)]
    printing: PrintOptions,
    #[command(flatten)]
    partial: Partial,
}

impl Take {
    pub async fn run(self, admin: &Admin, target: &Target) -> Result<()> {
        let mut client = target.client()?;
        let mut printer = Printer::new(&self.printing, target)?;
        // Taking a record that cannot be printed would use up a delivery attempt.
        printer.decoder.check_registry().await?;
        let Some(topics) = self.topics(admin).await? else {
            self.explain(admin).await;
            return Ok(());
        };
        let singly = self.max_records <= SINGLE_FETCH_MAX;
        let batch_size = if singly { 1 } else { PENDING_ACKS_MAX };
        let config = ShareConfig::new(&self.group)
            .with_records_max(batch_size)
            .with_strict(true);
        let storage_errors = StorageErrors::watch(&mut client);
        let consumer = ShareConsumer::new(client, config, topics.clone()).await?;
        // Hold the records until the end; released earlier, they would be fetched again and use up
        // another delivery attempt.
        let mut kept: Vec<Job> = Vec::new();
        let taken = self
            .take((&consumer, admin), &storage_errors, &mut printer, &mut kept)
            .await;
        consumer.close().await;
        let taken = taken?;
        if taken == 0 {
            self.explain(admin).await;
        }
        if taken < self.max_records {
            self.check_leaders(admin, topics).await?;
        }
        printer.decoder.finish()
    }

    /// Fails if a partition cannot deliver, because a short result would suggest an empty queue.
    async fn check_leaders(&self, admin: &Admin, topics: BTreeSet<String>) -> Result<()> {
        let mut gaps = Vec::new();
        for topic in admin.existing_topics(&Vec::from_iter(topics)).await? {
            for partition in topic.partitions.iter().filter(|it| it.leader.is_none()) {
                gaps.push(format!("{}-{} has no leader", topic.name, partition.index));
            }
        }
        self.partial.check("the queue may have more records", &gaps)
    }

    /// Explains why no record was received.
    async fn explain(&self, admin: &Admin) {
        // If the cluster is unreachable, report only that nothing was received.
        let queue_state = status::find(admin, &self.group).await;
        let kept = queue_state.map_or_else(
            |_| String::new(),
            |queue_state| describe_unavailable(queue_state.queues()),
        );
        eprintln!(
            "tidelog: no records received from queue {:?}{kept}",
            self.group
        );
    }

    /// The topics of the queue; `None` if it has nothing to deliver, now or later.
    async fn topics(&self, admin: &Admin) -> Result<Option<BTreeSet<String>>> {
        if !self.topic.is_empty() {
            return Ok(Some(self.topic.iter().cloned().collect()));
        }
        if let Some(queue) = super::declared::find(admin, &self.group).await {
            if queue.is_temporary {
                bail!("queue {:?} is temporary, and has no topic", self.group);
            }
            let counts = queue.counts;
            let is_over = counts.is_some_and(|c| c.ready + c.in_flight + c.delayed == 0);
            return Ok((!is_over).then(|| [queue.topic].into()));
        }
        let queue_state = status::find(admin, &self.group).await?;
        let of_members = queue_state
            .description
            .members
            .iter()
            .flat_map(|m| &m.partitions);
        let partitions = queue_state.partitions.keys().chain(of_members);
        let topics: BTreeSet<String> = partitions
            .map(|partition| partition.topic.to_string())
            .collect();
        if topics.is_empty() {
            bail!(
                "queue {:?} has no topics yet; specify one with --topic",
                self.group
            );
        }
        let archiving = queue_state.sum(|queue| queue.dead.into()).unwrap_or(0);
        let is_over = queue_state.partition_errors.is_empty()
            && queue_state.depth() == i64::try_from(archiving).ok();
        Ok((!is_over).then_some(topics))
    }

    /// Whether the queue has records available for delivery.
    async fn has_more(&self, admin: &Admin) -> bool {
        let Ok(queue_state) = status::find(admin, &self.group).await else {
            return false;
        };
        let kept = queue_state.sum(|queue| (queue.in_flight + queue.tried + queue.dead).into());
        let waiting = queue_state
            .depth()
            .and_then(|depth| u64::try_from(depth).ok());
        waiting.unwrap_or(0) > kept.unwrap_or(0)
    }

    /// Takes up to the requested number of records and returns the count. Records to be released
    /// are added to `kept`.
    async fn take(
        &self,
        (consumer, admin): (&ShareConsumer, &Admin),
        storage_errors: &StorageErrors,
        printer: &mut Printer,
        kept: &mut Vec<Job>,
    ) -> Result<u64> {
        let mut interrupts = Interrupts::new()?;
        let (mut count, mut wait) = (0, FIRST_RECORD_TIMEOUT);
        let mut idle = Duration::ZERO;
        let mut pending_acks: Vec<Acknowledgement> = Vec::new();
        let mut unreadable = None;
        while count < self.max_records {
            let next = tokio::select! {
                next = timeout(wait, consumer.next()) => next,
                () = interrupts.next() => break,
            };
            let Ok(job) = next else {
                idle += wait;
                // A broker may be slow, or leadership may have moved.
                if idle < FIRST_RECORD_TIMEOUT && self.has_more(admin).await {
                    continue;
                }
                unreadable = storage_errors.take();
                break;
            };
            let job = job?;
            idle = Duration::ZERO;
            storage_errors.take();
            if let Err(error) = printer.print(job.record()).await {
                job.leave_unattempted();
                await_acks(&mut pending_acks).await?;
                return Err(error);
            }
            (count, wait) = (count + 1, NEXT_RECORD_TIMEOUT);
            if self.release {
                kept.push(job);
                continue;
            }
            pending_acks.push(if self.reject { job.reject() } else { job.ack() });
            if pending_acks.len() >= PENDING_ACKS_MAX {
                await_acks(&mut pending_acks).await?;
            }
        }
        await_acks(&mut pending_acks).await?;
        unreadable.map_or(Ok(count), |error| Err(error.into()))
    }
}

/// Describes the records that cannot be delivered right now, and why.
fn describe_unavailable<'a>(queues: impl Iterator<Item = &'a QueueStatus>) -> String {
    let (mut acquired, mut released, mut dead) = (0, 0, 0);
    let mut errors = BTreeSet::new();
    for queue in queues {
        acquired += queue.in_flight;
        released += queue.tried;
        dead += queue.dead;
        errors.extend(queue.trouble.as_deref());
    }
    let mut kept = String::new();
    for (count, why) in [
        (acquired, "in flight"),
        (released, "awaiting redelivery"),
        (dead, "waiting to be written as dead letters"),
    ] {
        if count > 0 {
            kept += &format!("; {count} {why}");
        }
    }
    for error in errors {
        kept += &format!(": {}", plain(error));
    }
    kept
}

/// Waits until the brokers have confirmed the acknowledgements.
async fn await_acks(pending_acks: &mut Vec<Acknowledgement>) -> Result<()> {
    let mut lost = 0;
    for acknowledgement in pending_acks.drain(..) {
        match acknowledgement.await {
            Err(Error::LockLost { .. }) => lost += 1,
            result => result?,
        }
    }
    if lost > 0 {
        eprintln!(
            "tidelog: the locks on {lost} of these records were lost before they were \
             acknowledged, so they may be redelivered"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailable_records_are_explained() {
        let mut first = QueueStatus::default();
        assert_eq!(describe_unavailable([&first].into_iter()), "");
        (first.tried, first.dead) = (2, 3);
        first.trouble = Some("topic dlq does not exist".to_owned());
        let mut second = first.clone();
        second.in_flight = 1;
        assert_eq!(
            describe_unavailable([&first, &second].into_iter()),
            "; 1 in flight; 4 awaiting redelivery; 6 waiting to be written as dead letters: \
             topic dlq does not exist"
        );
    }
}
