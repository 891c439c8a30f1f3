//! Finds and redrives dead letters.
//!
//! [`scan`] reads them, [`record`] parses one, and [`plan`] decides how to redrive it. [`redrive`]
//! performs the redrive, [`checkpoint`] records the progress, and [`report`] counts the results.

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

/// The consumer group whose committed offsets record which dead letters have been redriven.
pub const BOOK: &str = "tidelog-redrive";
/// The retention of that group's offsets, which must outlive every dead letter regardless of how
/// the group is used.
const KEEP: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// The number of dead letters per checkpoint. After an interrupted run, the next run may redrive up
/// to this many again.
const AT_ONCE: usize = 500;

/// A redrive failure.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Cluster(#[from] tidelog_client::Error),
    /// The selection is interleaved with too many other dead letters to be checkpointed.
    #[error(
        "the selected dead letters are too scattered among others for group {BOOK:?} to record \
         the redrive progress"
    )]
    Scattered,
    #[error("the redrive progress of {0} does not fit into the offset metadata of group {BOOK:?}")]
    NoRoom(TopicPartition),
}

/// The selected dead letters of one topic that have not been redriven yet.
pub struct Letters {
    admin: Admin,
    reach: Reach,
    choice: Choice,
    done: BTreeMap<TopicPartition, Done>,
    stretch: Stretch,
    ground: Ground,
}

impl Letters {
    /// Determines the offset ranges to scan.
    ///
    /// # Errors
    /// Fails if the topic does not exist or a request to the cluster fails.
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

    /// Also redrives the dead letters that would be skipped because of a [`Risk`].
    pub fn force(&mut self, force: bool) {
        self.ground.force = force;
    }

    /// Starts reading the dead letters.
    ///
    /// # Errors
    /// Fails if no broker responds.
    pub async fn scan(&self) -> Result<Scan<'_>, Error> {
        let scan = Scan::begin(&self.reach, &self.choice, &self.stretch, &self.done);
        Ok(scan.await?)
    }

    /// Counts the dead letters by redrive action, without changing anything. `on_progress` receives
    /// the count so far.
    ///
    /// # Errors
    /// [`Error::Scattered`], or a client error if the dead letters cannot be read.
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

    /// Redrives the records as determined by [`Letters::plan`]. `on_progress` receives the count so
    /// far. If a run is interrupted, the next one resumes from its checkpoint.
    ///
    /// # Errors
    /// Fails if a record cannot be redriven; others may have been redriven.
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

/// Adds the chunk's ignorable offsets to its partition's checkpoint, and returns that checkpoint.
fn note_idle<'a>(done: &'a mut BTreeMap<TopicPartition, Done>, portion: &Portion) -> &'a mut Done {
    let done = done.entry(portion.place.clone()).or_default();
    for idle in &portion.idle {
        done.insert(idle.clone());
    }
    done
}

/// Loads the checkpoint of each partition of the topic.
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
