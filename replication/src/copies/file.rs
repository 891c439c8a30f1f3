//! `timelines`: the file in which a broker keeps the timelines.
//!
//! The file has two slots of equal size. Updates overwrite one slot until that is synced, and then
//! the other. They therefore need no free space, and a power loss leaves the synced slot intact.
//!
//! ```text
//! u32 CRC-32 of the contents | u32 bytes of the contents | contents (prost) | unused
//! ```
//! Numbers are little-endian.

use crate::state_files;
use prost::Message as _;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use tidelog_proto_peer::peer::Timeline;
use tidelog_storage::bad_block;

pub const FILE_NAME: &str = state_files::TIMELINES;
const HEADER_BYTES: usize = 8;
/// Enough for about 15 brokers that have each been started very often. The file grows if necessary.
const SLOT_BYTES_MIN: usize = 16 << 10;

#[derive(Clone, PartialEq, prost::Message)]
struct Contents {
    /// Counts the updates, from 1.
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(message, repeated, tag = "2")]
    timelines: Vec<Timeline>,
}

impl Contents {
    fn to_slot(&self) -> Vec<u8> {
        let body = self.encode_to_vec();
        let (crc, bytes) = (crc32fast::hash(&body), body.len() as u32);
        [&crc.to_le_bytes()[..], &bytes.to_le_bytes(), &body].concat()
    }

    fn from_slot(slot: &[u8]) -> Option<Contents> {
        let number = |at: usize| Some(u32::from_le_bytes(*slot.get(at..)?.first_chunk()?));
        let body = slot.get(HEADER_BYTES..)?.get(..number(4)? as usize)?;
        let contents = Contents::decode(body).ok()?;
        (number(0)? == crc32fast::hash(body) && contents.sequence > 0).then_some(contents)
    }
}

/// The position and the contents of the latest slot that is intact.
fn latest_slot(file: &[u8]) -> Option<(usize, Contents)> {
    let (first, second) = file.split_at(file.len() / 2);
    let slots = [first, second].into_iter().enumerate();
    let intact = slots.filter_map(|(slot, bytes)| Some((slot, Contents::from_slot(bytes)?)));
    intact.max_by_key(|(_, contents)| contents.sequence)
}

/// Whether a broker can use a file `timelines` with these contents.
pub fn has_intact_timelines(file: &[u8]) -> bool {
    latest_slot(file).is_some()
}

/// The file of one data directory. All methods block on the disk.
pub struct TimelineFile {
    data_dir: PathBuf,
    /// `None` until the file exists and has an intact slot.
    file: Option<File>,
    slot_bytes: usize,
    /// The slot that the next update overwrites.
    slot: usize,
    sequence: u64,
}

impl TimelineFile {
    /// Returns the file with its timelines, of which a missing or corrupt one has none.
    ///
    /// # Errors
    /// Fails if the file exists and cannot be read.
    pub fn open(data_dir: &Path) -> io::Result<(TimelineFile, Vec<Timeline>)> {
        let mut opened = TimelineFile {
            data_dir: data_dir.to_owned(),
            file: None,
            slot_bytes: 0,
            slot: 0,
            sequence: 0,
        };
        let path = data_dir.join(FILE_NAME);
        let file = match File::options().read(true).write(true).open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok((opened, Vec::new()));
            }
            file => file?,
        };
        // A killed process may have left its last update in the page cache.
        file.sync_data()?;
        let mut bytes = vec![0; file.metadata()?.len() as usize];
        let bad = bad_block::read_around(&file, &path, &mut bytes, 0).map_err(io::Error::other)?;
        let Some((slot, latest)) = latest_slot(&bytes) else {
            tracing::warn!("{} is corrupt, and is written again", path.display());
            return Ok((opened, Vec::new()));
        };
        // A file with a bad block is replaced by the next write.
        (opened.file, opened.slot_bytes) = (bad.is_none().then_some(file), bytes.len() / 2);
        (opened.slot, opened.sequence) = (1 - slot, latest.sequence);
        Ok((opened, latest.timelines))
    }

    /// Stores the timelines. Unless `is_durable`, they survive only the end of this process.
    ///
    /// # Errors
    /// Fails if the disk does. The file then still has an earlier state.
    pub fn write(&mut self, timelines: Vec<Timeline>, is_durable: bool) -> io::Result<()> {
        self.sequence += 1;
        let sequence = self.sequence;
        let slot = Contents {
            sequence,
            timelines,
        };
        let slot = slot.to_slot();
        let Some(file) = self.file.as_ref().filter(|_| slot.len() <= self.slot_bytes) else {
            return self.create(slot);
        };
        file.write_all_at(&slot, (self.slot * self.slot_bytes) as u64)?;
        if is_durable {
            file.sync_data()?;
            self.slot = 1 - self.slot;
        }
        Ok(())
    }

    fn create(&mut self, mut bytes: Vec<u8>) -> io::Result<()> {
        let slot_bytes = (2 * bytes.len()).next_power_of_two().max(SLOT_BYTES_MIN);
        bytes.resize(2 * slot_bytes, 0);
        let temporary = self.data_dir.join(format!("{FILE_NAME}.tmp"));
        let file = File::create(&temporary)?;
        file.write_all_at(&bytes, 0)?;
        file.sync_all()?;
        self.file = None;
        std::fs::rename(&temporary, self.data_dir.join(FILE_NAME))?;
        File::open(&self.data_dir)?.sync_all()?;
        (self.file, self.slot_bytes, self.slot) = (Some(file), slot_bytes, 1);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn timelines(journal_end: u64, brokers: usize) -> Vec<Timeline> {
        let timeline = Timeline {
            journal_end,
            incarnation: vec![1; 1_000].into(),
            ..Timeline::default()
        };
        vec![timeline; brokers]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn a_kill_keeps_the_last_update_and_a_power_loss_the_last_durable_one(
            updates in prop::collection::vec((1..40_usize, any::<bool>()), 1..8),
            torn_at in 0..1_000_u64,
        ) {
            let dir = tempfile::tempdir()?;
            let (mut file, mut durable) = TimelineFile::open(dir.path())?;
            let mut last = Vec::new();
            for (end, (brokers, is_durable)) in (1..).zip(updates) {
                let slot_bytes = file.slot_bytes;
                last = timelines(end, brokers);
                file.write(last.clone(), is_durable)?;
                if is_durable || file.slot_bytes != slot_bytes {
                    durable.clone_from(&last);
                }
            }
            prop_assert_eq!(TimelineFile::open(dir.path())?.1, last);
            let position = (file.slot * file.slot_bytes) as u64 + torn_at;
            file.file.expect("created").write_all_at(b"torn", position)?;
            prop_assert_eq!(TimelineFile::open(dir.path())?.1, durable);
        }

        #[test]
        fn a_corrupt_file_is_written_again(bytes: Vec<u8>) {
            let dir = tempfile::tempdir()?;
            std::fs::write(dir.path().join(FILE_NAME), bytes)?;
            let (mut file, found) = TimelineFile::open(dir.path())?;
            prop_assert_eq!(found, Vec::new());
            file.write(timelines(5, 1), false)?;
            prop_assert_eq!(TimelineFile::open(dir.path())?.1, timelines(5, 1));
        }
    }
}
