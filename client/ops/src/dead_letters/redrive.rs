//! Redrives dead letters in batches.

use super::plan::{Planner, RedriveAction};
use super::record::{self, DeadLetter};
use crate::reader::{ClientSettings, Reader};
use std::collections::{BTreeMap, HashSet};
use tidelog_client::{Admin, Producer, Record, Result, TopicPartition};

/// The maximum record bytes per written batch, below the default size limit of topics.
const BATCH_BYTES_MAX: usize = 256 << 10;

pub struct Redriver<'a> {
    admin: &'a Admin,
    pub planner: &'a Planner,
    reader: Reader,
    producer: Producer,
}

impl<'a> Redriver<'a> {
    /// # Errors
    /// Fails if no broker responds.
    pub async fn new(
        admin: &'a Admin,
        clients: &ClientSettings,
        planner: &'a Planner,
    ) -> Result<Redriver<'a>> {
        Ok(Redriver {
            reader: Reader::new(clients).await?,
            producer: Producer::new(clients.client.clone(), clients.producer_config.clone())
                .await?,
            admin,
            planner,
        })
    }

    /// Redrives the dead letters and returns the action taken for each, in order. It differs from
    /// the plan if the original was deleted in the meantime.
    ///
    /// # Errors
    /// Fails if a record cannot be redriven; others may have been redriven.
    pub async fn redrive(
        &mut self,
        stored_in: &TopicPartition,
        dead_letters: &[&DeadLetter],
    ) -> Result<Vec<RedriveAction>> {
        let mut plain = dead_letters.to_vec();
        plain.retain(|dead_letter| dead_letter.declared.is_none());
        let mut of_plain = self.redrive_plain(&plain).await?.into_iter();
        let of_declared = self.redrive_declared(stored_in, dead_letters).await?;
        let actions = dead_letters
            .iter()
            .filter_map(|dead_letter| match dead_letter.declared {
                Some(declared) => of_declared.get(&declared.stored_at).copied(),
                None => of_plain.next(),
            });
        Ok(actions.collect())
    }

    /// Lets the broker redrive the dead letters of declared queues. Returns the actions by the dead
    /// letters' own offsets.
    async fn redrive_declared(
        &mut self,
        stored_in: &TopicPartition,
        dead_letters: &[&DeadLetter],
    ) -> Result<BTreeMap<i64, RedriveAction>> {
        let mut actions = BTreeMap::new();
        let mut calls: BTreeMap<(&str, bool), Vec<i64>> = BTreeMap::new();
        for dead_letter in dead_letters {
            let (Some(declared), Some(queue)) = (dead_letter.declared, &dead_letter.group) else {
                continue;
            };
            let mut action = self.planner.action(dead_letter);
            if matches!(
                action,
                RedriveAction::Redeliver | RedriveAction::CopyForQueue
            ) {
                let fallback = self.planner.action_without_original(dead_letter);
                let may_copy = fallback == RedriveAction::CopyForQueue;
                calls
                    .entry((queue, may_copy))
                    .or_default()
                    .push(declared.stored_at);
                action = if may_copy {
                    RedriveAction::Taken
                } else {
                    fallback
                };
            }
            actions.insert(declared.stored_at, action);
        }
        for ((queue, may_copy), offsets) in calls {
            let done = self
                .admin
                .redrive_dead_letters(stored_in, &offsets, queue, may_copy)
                .await?;
            actions.extend(
                done.redelivered
                    .iter()
                    .map(|at| (*at, RedriveAction::Redeliver)),
            );
            actions.extend(
                done.copied
                    .iter()
                    .map(|at| (*at, RedriveAction::CopyForQueue)),
            );
        }
        Ok(actions)
    }

    async fn redrive_plain(&mut self, dead_letters: &[&DeadLetter]) -> Result<Vec<RedriveAction>> {
        let lost = redeliver(self.admin, self.planner, dead_letters).await?;
        let actions = dead_letters.iter().enumerate().map(|(index, dead_letter)| {
            if lost.contains(&index) {
                self.planner.action_without_original(dead_letter)
            } else {
                self.planner.action(dead_letter)
            }
        });
        let actions: Vec<RedriveAction> = actions.collect();
        let with = |action| -> Vec<&DeadLetter> {
            let actions = dead_letters.iter().zip(&actions);
            let actions = actions.filter(|(_, of)| **of == action);
            actions.map(|(dead_letter, _)| *dead_letter).collect()
        };
        let (for_queues, for_all) = (
            with(RedriveAction::CopyForQueue),
            with(RedriveAction::CopyForAll),
        );
        copy_for_queues(self.admin, self.planner, &for_queues).await?;
        let gone = self.copy_for_all(&for_all).await?;
        let taken = dead_letters
            .iter()
            .zip(actions)
            .map(|(dead_letter, action)| match action {
                RedriveAction::CopyForAll if gone.contains(dead_letter) => RedriveAction::Gone,
                action => action,
            });
        Ok(taken.collect())
    }

    /// Produces each record again, from the original if its topic still has it, and otherwise from
    /// the dead letter's copy. Returns the dead letters for which neither exists.
    async fn copy_for_all<'l>(
        &mut self,
        dead_letters: &[&'l DeadLetter],
    ) -> Result<Vec<&'l DeadLetter>> {
        let mut originals: BTreeMap<&TopicPartition, Vec<i64>> = BTreeMap::new();
        for dead_letter in dead_letters
            .iter()
            .filter(|dead_letter| self.planner.original_exists(dead_letter))
        {
            originals
                .entry(&dead_letter.topic_partition)
                .or_default()
                .push(dead_letter.offset);
        }
        let mut found = BTreeMap::new();
        for (topic_partition, mut offsets) in originals {
            offsets.sort_unstable();
            for record in self.reader.at(topic_partition, offsets).await? {
                found.insert(
                    (topic_partition, record.offset),
                    record::duplicate(&record, topic_partition),
                );
            }
        }
        let (mut gone, mut deliveries) = (Vec::new(), Vec::new());
        for dead_letter in dead_letters {
            let original = found.get(&(&dead_letter.topic_partition, dead_letter.offset));
            let original = original
                .filter(|_| self.planner.original_exists(dead_letter))
                .cloned();
            let Some(mut record) = original.or_else(|| dead_letter.copy.clone()) else {
                gone.push(*dead_letter);
                continue;
            };
            let topic = self.planner.topic_for(dead_letter);
            // A retry topic or a recreated topic may have fewer partitions.
            let keeps_partition = *topic == *dead_letter.topic_partition.topic
                && self.planner.has_partition(&dead_letter.topic_partition);
            record.partition = record.partition.filter(|_| keeps_partition);
            record.topic = topic.into();
            deliveries.push(self.producer.send(record).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(gone)
    }
}

/// Requests redelivery of the records that are still in their topics. Returns the indexes of those
/// that turned out to be deleted.
async fn redeliver(
    admin: &Admin,
    planner: &Planner,
    dead_letters: &[&DeadLetter],
) -> Result<HashSet<usize>> {
    let mut by_group: BTreeMap<&str, BTreeMap<TopicPartition, Vec<i64>>> = BTreeMap::new();
    for dead_letter in dead_letters {
        if let (RedriveAction::Redeliver, Some(group)) =
            (planner.action(dead_letter), &dead_letter.group)
        {
            let by_partition = by_group.entry(group).or_default();
            by_partition
                .entry(dead_letter.topic_partition.clone())
                .or_default()
                .push(dead_letter.offset);
        }
    }
    let mut lost = HashSet::new();
    for (group, mut records) in by_group {
        records
            .values_mut()
            .for_each(|offsets| offsets.sort_unstable());
        let gone = admin.redeliver(group, &records).await?;
        let is_gone = |dead_letter: &DeadLetter| {
            let gone = gone.get(&dead_letter.topic_partition);
            dead_letter.group.as_deref() == Some(group)
                && planner.action(dead_letter) == RedriveAction::Redeliver
                && gone.is_some_and(|gone| gone.contains(&dead_letter.offset))
        };
        let each = dead_letters.iter().enumerate();
        lost.extend(
            each.filter(|(_, dead_letter)| is_gone(dead_letter))
                .map(|(index, _)| index),
        );
    }
    Ok(lost)
}

async fn copy_for_queues(
    admin: &Admin,
    planner: &Planner,
    dead_letters: &[&DeadLetter],
) -> Result<()> {
    let mut groups: BTreeMap<(&str, TopicPartition), Vec<Record>> = BTreeMap::new();
    for dead_letter in dead_letters {
        if let (Some(group), Some(copy)) = (&dead_letter.group, &dead_letter.copy)
            && let Some(topic_partition) = planner.partition_for(dead_letter)
        {
            let records = groups.entry((group.as_str(), topic_partition)).or_default();
            records.push(copy.clone());
        }
    }
    for ((group, topic_partition), records) in groups {
        let split_into_batches: Vec<&[Record]> = split_into_batches(&records).collect();
        for batch in split_into_batches {
            admin
                .write_for_share_group(group, &topic_partition, batch)
                .await?;
        }
    }
    Ok(())
}

/// Splits records into runs that fit into a batch. An oversized record forms its own run.
fn split_into_batches(records: &[Record]) -> impl Iterator<Item = &[Record]> {
    let size = |record: &Record| {
        let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
        let headers = record.headers.iter();
        let headers = headers.map(|header| header.key.len() + length(&header.value));
        length(&record.key) + length(&record.value) + headers.sum::<usize>()
    };
    let mut bytes = 0;
    records.chunk_by(move |before, after| {
        bytes += size(before);
        let fits = bytes + size(after) <= BATCH_BYTES_MAX;
        if !fits {
            bytes = 0;
        }
        fits
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_stay_within_the_size_limit() {
        let records = [100, 200, 100, 300, 10].map(|kib| Record::new("t", vec![0; kib << 10]));
        let lengths = split_into_batches(&records).map(<[Record]>::len);
        assert_eq!(lengths.collect::<Vec<_>>(), [1, 1, 1, 1, 1]);
        let records = [100, 100, 50, 100, 10].map(|kib| Record::new("t", vec![0; kib << 10]));
        let lengths = split_into_batches(&records).map(<[Record]>::len);
        assert_eq!(lengths.collect::<Vec<_>>(), [3, 2]);
    }
}
