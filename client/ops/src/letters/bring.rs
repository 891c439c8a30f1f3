//! Redrives dead letters in batches.

use super::ground::{Ground, Way};
use super::letter::{self, Letter};
use crate::reader::{Reach, Reader};
use std::collections::{BTreeMap, HashSet};
use tidelog_client::{Admin, Producer, Record, Result, TopicPartition};

/// The maximum record bytes per written batch, below the default size limit of topics.
const BYTES_AT_ONCE: usize = 256 << 10;

pub struct Bringer<'a> {
    admin: &'a Admin,
    pub ground: &'a Ground,
    reader: Reader,
    producer: Producer,
}

impl<'a> Bringer<'a> {
    /// # Errors
    /// Fails if no broker responds.
    pub async fn new(admin: &'a Admin, reach: &Reach, ground: &'a Ground) -> Result<Bringer<'a>> {
        Ok(Bringer {
            reader: Reader::new(reach).await?,
            producer: Producer::new(reach.client.clone(), reach.writing.clone()).await?,
            admin,
            ground,
        })
    }

    /// Redrives the dead letters and returns the action taken for each, in order. It differs from
    /// the plan if the original was deleted in the meantime.
    ///
    /// # Errors
    /// Fails if a record cannot be redriven; others may have been redriven.
    pub async fn bring(&mut self, letters: &[&Letter]) -> Result<Vec<Way>> {
        let lost = offer(self.admin, self.ground, letters).await?;
        let ways = letters.iter().enumerate().map(|(index, letter)| {
            if lost.contains(&index) {
                self.ground.way_without_original(letter)
            } else {
                self.ground.way(letter)
            }
        });
        let ways: Vec<Way> = ways.collect();
        let with = |way| -> Vec<&Letter> {
            let ways = letters.iter().zip(&ways);
            let ways = ways.filter(|(_, of)| **of == way);
            ways.map(|(letter, _)| *letter).collect()
        };
        let (for_queues, for_all) = (with(Way::CopyForQueue), with(Way::CopyForAll));
        copy_for_queues(self.admin, self.ground, &for_queues).await?;
        let gone = self.copy_for_all(&for_all).await?;
        let taken = letters.iter().zip(ways).map(|(letter, way)| match way {
            Way::CopyForAll if gone.contains(letter) => Way::Gone,
            way => way,
        });
        Ok(taken.collect())
    }

    /// Produces each record again, from the original if its topic still has it, and otherwise from
    /// the dead letter's copy. Returns the dead letters for which neither exists.
    async fn copy_for_all<'l>(&mut self, letters: &[&'l Letter]) -> Result<Vec<&'l Letter>> {
        let mut originals: BTreeMap<&TopicPartition, Vec<i64>> = BTreeMap::new();
        for letter in letters.iter().filter(|letter| self.ground.keeps(letter)) {
            originals
                .entry(&letter.place)
                .or_default()
                .push(letter.offset);
        }
        let mut found = BTreeMap::new();
        for (place, mut offsets) in originals {
            offsets.sort_unstable();
            for record in self.reader.at(place, offsets).await? {
                found.insert((place, record.offset), letter::again(&record, place));
            }
        }
        let (mut gone, mut deliveries) = (Vec::new(), Vec::new());
        for letter in letters {
            let original = found.get(&(&letter.place, letter.offset));
            let original = original.filter(|_| self.ground.keeps(letter)).cloned();
            let Some(mut record) = original.or_else(|| letter.copy.clone()) else {
                gone.push(*letter);
                continue;
            };
            let topic = self.ground.topic_for(letter);
            // A retry topic or a recreated topic may have fewer partitions.
            let stays = *topic == *letter.place.topic && self.ground.has_partition(&letter.place);
            record.partition = record.partition.filter(|_| stays);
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
async fn offer(admin: &Admin, ground: &Ground, letters: &[&Letter]) -> Result<HashSet<usize>> {
    let mut by_group: BTreeMap<&str, BTreeMap<TopicPartition, Vec<i64>>> = BTreeMap::new();
    for letter in letters {
        if let (Way::Again, Some(group)) = (ground.way(letter), &letter.group) {
            let places = by_group.entry(group).or_default();
            places
                .entry(letter.place.clone())
                .or_default()
                .push(letter.offset);
        }
    }
    let mut lost = HashSet::new();
    for (group, mut records) in by_group {
        records
            .values_mut()
            .for_each(|offsets| offsets.sort_unstable());
        let gone = admin.offer_again(group, &records).await?;
        let is_gone = |letter: &Letter| {
            let gone = gone.get(&letter.place);
            letter.group.as_deref() == Some(group)
                && ground.way(letter) == Way::Again
                && gone.is_some_and(|gone| gone.contains(&letter.offset))
        };
        let each = letters.iter().enumerate();
        lost.extend(
            each.filter(|(_, letter)| is_gone(letter))
                .map(|(index, _)| index),
        );
    }
    Ok(lost)
}

async fn copy_for_queues(admin: &Admin, ground: &Ground, letters: &[&Letter]) -> Result<()> {
    let mut groups: BTreeMap<(&str, TopicPartition), Vec<Record>> = BTreeMap::new();
    for letter in letters {
        if let (Some(group), Some(copy)) = (&letter.group, &letter.copy)
            && let Some(place) = ground.place_for(letter)
        {
            let records = groups.entry((group.as_str(), place)).or_default();
            records.push(copy.clone());
        }
    }
    for ((group, place), records) in groups {
        let portions: Vec<&[Record]> = portions(&records).collect();
        for some in portions {
            admin.write_for_share_group(group, &place, some).await?;
        }
    }
    Ok(())
}

/// Splits records into runs that fit into a batch. An oversized record forms its own run.
fn portions(records: &[Record]) -> impl Iterator<Item = &[Record]> {
    let size = |record: &Record| {
        let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
        let headers = record.headers.iter();
        let headers = headers.map(|header| header.key.len() + length(&header.value));
        length(&record.key) + length(&record.value) + headers.sum::<usize>()
    };
    let mut bytes = 0;
    records.chunk_by(move |before, after| {
        bytes += size(before);
        let fits = bytes + size(after) <= BYTES_AT_ONCE;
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
    fn a_batch_takes_no_more_than_topics_do() {
        let records = [100, 200, 100, 300, 10].map(|kib| Record::new("t", vec![0; kib << 10]));
        let lengths = portions(&records).map(<[Record]>::len);
        assert_eq!(lengths.collect::<Vec<_>>(), [1, 1, 1, 1, 1]);
        let records = [100, 100, 50, 100, 10].map(|kib| Record::new("t", vec![0; kib << 10]));
        let lengths = portions(&records).map(<[Record]>::len);
        assert_eq!(lengths.collect::<Vec<_>>(), [3, 2]);
    }
}
