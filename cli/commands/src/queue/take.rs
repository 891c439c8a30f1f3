//! `tidelog queue take`: takes records as a member of the share group does.

use super::records::{Printer, Printing};
use super::status;
use crate::color::plain;
use crate::interrupts::Interrupts;
use anyhow::{Result, bail};
use clap::Args;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_client::{
    Acknowledgement, Admin, ClientConfig, Error, Job, QueueStatus, ShareConfig, ShareConsumer,
};
use tokio::time::timeout;

/// A member learns what to read with one of its first heartbeats, five seconds apart.
const FIRST_AFTER: Duration = Duration::from_secs(12);
/// When nothing more has come for so long, the queue is asked whether anything waits.
const NEXT_AFTER: Duration = Duration::from_secs(2);
/// Acknowledgements under way.
const UNHEARD_MAX: usize = 500;
/// So many are fetched one by one, as each that is fetched in vain has lost a try.
const SINGLY_MAX: u64 = 1_000;

#[derive(Debug, Args)]
pub struct Take {
    group: String,
    /// Take at most this many
    #[arg(long, short = 'n', value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    max_records: u64,
    /// Give them back at the end, to be handed out again; that counts as a try of each
    #[arg(long, alias = "give-back", conflicts_with = "reject")]
    release: bool,
    /// Give them up, so that nobody gets them any more; they become dead letters if the queue keeps
    /// those
    #[arg(long)]
    reject: bool,
    /// Read these topics; needed only for a queue that is new. May be given several times
    #[arg(long)]
    topic: Vec<String>,
    #[command(flatten)]
    printing: Printing,
}

impl Take {
    pub async fn run(self, admin: &Admin, client: ClientConfig, json: bool) -> Result<()> {
        let Some(topics) = self.topics(admin).await? else {
            self.explain(admin).await;
            return Ok(());
        };
        let singly = self.max_records <= SINGLY_MAX;
        let at_once = if singly { 1 } else { UNHEARD_MAX };
        let config = ShareConfig::new(&self.group)
            .with_records_max(at_once)
            .with_strict(true);
        let consumer = ShareConsumer::new(client, config, topics).await?;
        // Given back before the end they would come again, and lose another try.
        let mut kept: Vec<Job> = Vec::new();
        let printer = Printer::new(&self.printing, json);
        let taken = self.take((&consumer, admin), printer, &mut kept).await;
        consumer.close().await;
        if taken? == 0 {
            self.explain(admin).await;
        }
        Ok(())
    }

    /// Says why nothing came.
    async fn explain(&self, admin: &Admin) {
        // When nobody can be asked any more, that it did not come is all there is to say.
        let known = status::find(admin, &self.group).await;
        let kept = known.map_or_else(|_| String::new(), |known| kept_back(known.queues()));
        eprintln!("tidelog: nothing came of queue {:?}{kept}", self.group);
    }

    /// What the queue reads; none when it has nothing to hand out, now or later.
    async fn topics(&self, admin: &Admin) -> Result<Option<BTreeSet<String>>> {
        if !self.topic.is_empty() {
            return Ok(Some(self.topic.iter().cloned().collect()));
        }
        let known = status::find(admin, &self.group).await?;
        let of_members = known.description.members.iter().flat_map(|m| &m.partitions);
        let places = known.partitions.keys().chain(of_members);
        let topics: BTreeSet<String> = places.map(|place| place.topic.to_string()).collect();
        if topics.is_empty() {
            bail!(
                "queue {:?} has not begun with any topic; --topic names one",
                self.group
            );
        }
        let given_up = known.sum(|queue| queue.dead.into()).unwrap_or(0);
        let is_over = known.silent.is_empty() && known.depth() == i64::try_from(given_up).ok();
        Ok((!is_over).then_some(topics))
    }

    /// Whether records wait that could be handed out.
    async fn has_more(&self, admin: &Admin) -> bool {
        let Ok(known) = status::find(admin, &self.group).await else {
            return false;
        };
        let kept = known.sum(|queue| (queue.in_flight + queue.tried + queue.dead).into());
        let waiting = known.depth().and_then(|depth| u64::try_from(depth).ok());
        waiting.unwrap_or(0) > kept.unwrap_or(0)
    }

    /// Takes as many as are wanted, or as there are. Returns how many; those to be given back are
    /// `kept`.
    async fn take(
        &self,
        (consumer, admin): (&ShareConsumer, &Admin),
        mut printer: Printer,
        kept: &mut Vec<Job>,
    ) -> Result<u64> {
        let mut interrupts = Interrupts::new()?;
        let (mut count, mut patience) = (0, FIRST_AFTER);
        let mut silent = Duration::ZERO;
        let mut unheard: Vec<Acknowledgement> = Vec::new();
        while count < self.max_records {
            let next = tokio::select! {
                next = timeout(patience, consumer.next()) => next,
                () = interrupts.next() => break,
            };
            let Ok(job) = next else {
                silent += patience;
                // Brokers may be slow, or a new one may have taken over.
                if silent < FIRST_AFTER && self.has_more(admin).await {
                    continue;
                }
                break;
            };
            let job = job?;
            silent = Duration::ZERO;
            printer.print(job.record())?;
            (count, patience) = (count + 1, NEXT_AFTER);
            if self.release {
                kept.push(job);
                continue;
            }
            unheard.push(if self.reject { job.reject() } else { job.ack() });
            if unheard.len() >= UNHEARD_MAX {
                settle(&mut unheard).await?;
            }
        }
        settle(&mut unheard).await?;
        Ok(count)
    }
}

/// Which records of a queue nobody gets just now, and why.
fn kept_back<'a>(queues: impl Iterator<Item = &'a QueueStatus>) -> String {
    let (mut held, mut tried, mut dead) = (0, 0, 0);
    let mut troubles = BTreeSet::new();
    for queue in queues {
        held += queue.in_flight;
        tried += queue.tried;
        dead += queue.dead;
        troubles.extend(queue.trouble.as_deref());
    }
    let mut kept = String::new();
    for (count, why) in [
        (held, "with members"),
        (tried, "to be tried again"),
        (dead, "given up, with a dead letter still to be written"),
    ] {
        if count > 0 {
            kept += &format!("; {count} {why}");
        }
    }
    for trouble in troubles {
        kept += &format!(": {}", plain(trouble));
    }
    kept
}

/// Waits until the brokers have taken what was said of the records.
async fn settle(unheard: &mut Vec<Acknowledgement>) -> Result<()> {
    let mut lost = 0;
    for acknowledgement in unheard.drain(..) {
        match acknowledgement.await {
            Err(Error::LockLost { .. }) => lost += 1,
            heard => heard?,
        }
    }
    if lost > 0 {
        eprintln!(
            "tidelog: {lost} of these records were no longer this member's when it was done with \
             them, and may come again"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_nobody_gets_are_accounted_for() {
        let mut first = QueueStatus::default();
        assert_eq!(kept_back([&first].into_iter()), "");
        (first.tried, first.dead) = (2, 3);
        first.trouble = Some("topic dlq does not exist".to_owned());
        let mut second = first.clone();
        second.in_flight = 1;
        assert_eq!(
            kept_back([&first, &second].into_iter()),
            "; 1 with members; 4 to be tried again; 6 given up, with a dead letter still to be \
             written: topic dlq does not exist"
        );
    }
}
