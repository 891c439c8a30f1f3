//! Dead letters, and how they come back.
//!
//! [`scan`] reads them, [`letter`] understands one, [`ground`] says how its record can come back,
//! [`bring`] does it, [`done`] remembers it, [`report`] counts.

mod bring;
mod done;
mod ground;
mod letter;
mod report;
mod scan;

pub use ground::Risk;
pub use letter::Letter;
pub use report::{Counts, Report, Row};
pub use scan::{Choice, Portion, Scan, Stretch};

use crate::boxed;
use crate::reader::{Reach, Reader};
use bring::Bringer;
use done::Done;
use ground::Ground;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_client::{Admin, TopicPartition};

/// The consumer group whose offsets say what was brought back.
pub const BOOK: &str = "tidelog-redrive";
/// It is to outlive every dead letter, whoever uses the group.
const KEEP: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// A run that is ended in the middle may bring so many back that the next one brings back, too.
const AT_ONCE: usize = 500;

/// Why letters do not come back.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Cluster(#[from] tidelog_client::Error),
    /// Too many others between them stay.
    #[error(
        "these letters are too scattered among others that stay, so that group {BOOK:?} could not \
         remember them"
    )]
    Scattered,
    #[error("group {BOOK:?} has no room to remember what is brought back of {0}")]
    NoRoom(TopicPartition),
}

/// The letters of one topic that are chosen and were not brought back yet.
pub struct Letters {
    admin: Admin,
    reach: Reach,
    choice: Choice,
    done: BTreeMap<TopicPartition, Done>,
    stretch: Stretch,
    ground: Ground,
}

impl Letters {
    /// Looks where they may be.
    ///
    /// # Errors
    /// When the topic does not exist, or the cluster does not say.
    #[boxed]
    pub async fn find(
        admin: &Admin,
        reach: Reach,
        topic: &str,
        choice: Choice,
    ) -> Result<Letters, Error> {
        let mut done = noted(admin, topic).await?;
        Ok(Letters {
            stretch: choice.stretch(admin, &mut done).await?,
            admin: admin.clone(),
            reach,
            choice,
            done,
            ground: Ground::default(),
        })
    }

    /// Also redrives the letters that would be skipped for a [`Risk`].
    pub fn force(&mut self, force: bool) {
        self.ground.force = force;
    }

    /// Reads them.
    ///
    /// # Errors
    /// When no broker answers.
    pub async fn scan(&self) -> Result<Scan<'_>, Error> {
        let scan = Scan::begin(&self.reach, &self.choice, &self.stretch, &self.done);
        Ok(scan.await?)
    }

    /// Counts them by how their records can come back. `tell` hears how many there are so far.
    ///
    /// # Errors
    /// [`Error::Scattered`], and when they cannot be read.
    #[boxed]
    pub async fn plan(&mut self, tell: &mut (dyn FnMut(u64) + Send)) -> Result<Report, Error> {
        let mut report = Report::default();
        let mut done = self.done.clone();
        let mut reader = Reader::new(&self.reach).await?;
        let mut ground = std::mem::take(&mut self.ground);
        let mut scan = self.scan().await?;
        while let Some(portion) = scan.next().await? {
            let letters = portion.letters.iter().map(|(_, letter)| letter);
            let letters = letters.collect();
            ground.learn(&self.admin, &mut reader, letters).await?;
            let done = note_idle(&mut done, &portion);
            for (offset, letter) in &portion.letters {
                let way = ground.way(letter);
                report.count(letter, way, ground.topic_for(letter));
                if way.is_final() {
                    done.insert(*offset..offset + 1);
                }
            }
            tell(report.total());
        }
        drop(scan);
        self.ground = ground;
        if done.values().any(|done| done.to_commit().is_none()) {
            return Err(Error::Scattered);
        }
        Ok(report)
    }

    /// Brings their records back, as [`Letters::plan`] has said; `tell` hears how many so far. Ended
    /// in the middle, the next run goes on there.
    ///
    /// # Errors
    /// When one cannot be brought back; others may be.
    #[boxed]
    pub async fn bring(&self, tell: &mut (dyn FnMut(u64) + Send)) -> Result<Report, Error> {
        let mut report = Report::default();
        let mut done = self.done.clone();
        let mut bringer = Bringer::new(&self.admin, &self.reach, &self.ground).await?;
        let mut scan = self.scan().await?;
        while let Some(portion) = scan.next().await? {
            for some in portion.letters.chunks(AT_ONCE) {
                let letters: Vec<&Letter> = some.iter().map(|(_, letter)| letter).collect();
                let ways = bringer.bring(&letters).await?;
                let of_partition = note_idle(&mut done, &portion);
                for ((offset, letter), way) in some.iter().zip(ways) {
                    report.count(letter, way, self.ground.topic_for(letter));
                    if way.is_final() {
                        of_partition.insert(*offset..offset + 1);
                    }
                }
                commit(&self.admin, &portion.place, &done).await?;
                tell(report.total());
            }
        }
        Ok(report)
    }
}

/// Marks the portion's idle offsets as done, and returns the set of its partition.
fn note_idle<'a>(done: &'a mut BTreeMap<TopicPartition, Done>, portion: &Portion) -> &'a mut Done {
    let done = done.entry(portion.place.clone()).or_default();
    for idle in &portion.idle {
        done.insert(idle.clone());
    }
    done
}

/// What was brought back of each partition of the topic.
async fn noted(admin: &Admin, topic: &str) -> Result<BTreeMap<TopicPartition, Done>, Error> {
    let info = admin.describe_topic(topic).await?;
    let committed = admin.group_offsets(BOOK).await?;
    let partitions = info.partitions.iter().map(|partition| {
        let place = TopicPartition::new(topic, partition.index);
        let done = committed.get(&place).map(Done::read).unwrap_or_default();
        (place, done)
    });
    Ok(partitions.collect())
}

async fn commit(
    admin: &Admin,
    place: &TopicPartition,
    done: &BTreeMap<TopicPartition, Done>,
) -> Result<(), Error> {
    let committed = done.get(place).and_then(Done::to_commit);
    let committed = committed.ok_or_else(|| Error::NoRoom(place.clone()))?;
    let offsets = BTreeMap::from([(place.clone(), committed)]);
    Ok(admin.keep_group_offsets(BOOK, &offsets, KEEP).await?)
}
