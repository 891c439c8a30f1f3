//! The model of damage to files, which the fault injection and the simulation share.
//!
//! It stays within the guarantee. A record is damaged on at most one broker, so it keeps an intact
//! replica even while another broker is rebuilt. Only one broker has damage outside its logs.

mod files;
#[cfg(test)]
mod tests;

use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tidelog_faulty_disk::{BLOCK_BYTES, FaultyDisk, Lasting, Operation};

use crate::run::process::Directories;
use crate::run::random::Random;
pub use files::Kind;

const BLOCK: usize = BLOCK_BYTES as usize;
const BATCH_HEADER_BYTES: usize = 61;
/// How often the model looks for a place that keeps the guarantee.
const ATTEMPTS: usize = 8;

/// What happens to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    /// The reads of a block fail. This needs a faulty disk.
    Unreadable(Lasting),
    FlippedBit,
    /// A block has the contents of another one.
    Misdirected,
    /// The file ends early. Only an index may suffer this.
    Truncated,
}

impl Harm {
    /// Any harm that a block can suffer.
    pub fn random(random: &mut Random) -> Self {
        let lasting = [
            Lasting::UntilOverwritten,
            Lasting::ForGood,
            Lasting::Times(3),
        ];
        let unreadable = Self::Unreadable(random.pick(&lasting));
        random.pick(&[unreadable, Self::FlippedBit, Self::Misdirected])
    }
}

/// Which of the files of a kind may be hit, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place<'a> {
    Anywhere,
    /// Not the last file of its kind in its directory, which is still being written.
    ClosedFile,
    /// The last bytes in use, which a start reads.
    End,
    /// The partitions of one topic.
    Topic(&'a str),
}

/// The storage of one broker.
#[derive(Clone, Copy)]
pub struct Storage<'a> {
    pub broker: i32,
    pub directories: &'a Directories,
    /// The faulty disks below the directories. Without them, the broker must be stopped.
    pub disks: &'a [FaultyDisk],
}

impl Storage<'_> {
    fn disk_of(&self, path: &Path) -> Option<&FaultyDisk> {
        self.disks.iter().find(|disk| path.starts_with(disk.dir()))
    }

    fn below(&self, path: &Path) -> PathBuf {
        let below = self.disk_of(path).and_then(|disk| disk.below(path).ok());
        below.unwrap_or_else(|| path.to_owned())
    }

    /// The full and the relative path of each file of a kind.
    fn files(&self, kind: Kind) -> Vec<(PathBuf, PathBuf)> {
        let roots = [
            Some(&self.directories.data),
            self.directories.separate_journal.as_ref(),
        ];
        let of_root = |root: &PathBuf| {
            let mut names = files::list(&self.below(root));
            names.retain(|name| Kind::of(name) == Some(kind));
            Vec::from_iter(names.into_iter().map(|name| (root.join(&name), name)))
        };
        roots.into_iter().flatten().flat_map(of_root).collect()
    }
}

/// One injected fault.
#[derive(Clone, Debug)]
pub struct Damage {
    pub broker: i32,
    pub kind: Kind,
    pub harm: Harm,
    pub path: PathBuf,
    /// The path within `data.dir` or `journal.dir`.
    pub name: PathBuf,
    /// The offsets of the batches that were hit in a segment.
    pub offsets: Range<i64>,
    positions: Range<usize>,
    inode: u64,
    /// The bytes that replace intact ones.
    wrong: Option<Vec<u8>>,
}

impl Damage {
    /// The name of the partition's directory.
    #[must_use]
    pub fn partition(&self) -> Option<&str> {
        self.name.iter().nth(1)?.to_str()
    }

    /// Whether the file still exists, and still fails or returns the wrong bytes.
    #[must_use]
    pub fn remains(&self, storage: Storage<'_>) -> bool {
        let mut bytes = vec![0; self.positions.len()];
        let evicted = storage
            .disk_of(&self.path)
            .map(|disk| disk.evict(&self.path));
        let file = File::open(&self.path)
            .ok()
            .filter(|_| evicted.is_none_or(|done| done.is_ok()));
        let is_same = |file: &File| {
            file.metadata()
                .is_ok_and(|status| status.ino() == self.inode)
        };
        file.filter(is_same).is_some_and(|file| {
            match file.read_exact_at(&mut bytes, self.positions.start as u64) {
                Ok(()) => self.wrong == Some(bytes),
                Err(error) => {
                    error.kind() != ErrorKind::UnexpectedEof
                        && !matches!(self.harm, Harm::Unreadable(Lasting::Times(_)))
                }
            }
        })
    }

    fn inflict(&self, storage: Storage<'_>) -> Result<()> {
        let (path, start) = (&self.path, self.positions.start as u64);
        let open = || File::options().write(true).open(path);
        match (self.harm, storage.disk_of(path)) {
            (Harm::Unreadable(lasting), disk) => {
                let disk = disk.context("only a faulty disk has unreadable blocks")?;
                disk.fail_block(Operation::Read, path, start, lasting)
            }
            (Harm::Truncated, _) => {
                Ok(open().and_then(|file| file.set_len(start).and(file.sync_all()))?)
            }
            (_, disk) => {
                let wrong = self.wrong.as_deref().unwrap_or_default();
                match disk {
                    Some(disk) => disk.overwrite(path, start, wrong),
                    None => Ok(open()
                        .and_then(|file| file.write_all_at(wrong, start).and(file.sync_all()))?),
                }
            }
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            broker,
            harm,
            positions,
            ..
        } = self;
        write!(
            out,
            "broker {broker}: {harm:?} at {positions:?} of {}",
            self.name.display()
        )?;
        if !self.offsets.is_empty() {
            write!(out, ", offsets {:?}", self.offsets)?;
        }
        Ok(())
    }
}

/// Chooses damage, and remembers it.
pub struct Model {
    random: Random,
    /// The only broker whose journal and small files may be damaged.
    minority: i32,
    pub damages: Vec<Damage>,
}

impl Model {
    #[must_use]
    pub fn new(seed: u64, minority: i32) -> Self {
        Self {
            random: Random::new(seed),
            minority,
            damages: Vec::new(),
        }
    }

    /// Damages one file that is still intact, below the page cache. Returns `None` if no file fits.
    ///
    /// # Errors
    /// Fails if the file cannot be read or written.
    pub fn damage(
        &mut self,
        storage: Storage<'_>,
        kind: Kind,
        place: Place<'_>,
        harm: Harm,
    ) -> Result<Option<&Damage>> {
        // The broker restores one copy of its identity or its stamp from the other.
        let is_repeated =
            kind == Kind::BrokerFile && self.damages.iter().any(|done| done.kind == kind);
        if is_repeated || (storage.broker != self.minority && Kind::OF_BROKERS.contains(&kind)) {
            return Ok(None);
        }
        let all = storage.files(kind);
        let fits = |(index, (path, name)): &(usize, &(PathBuf, PathBuf))| {
            let is_intact = self.damages.iter().all(|done| done.path != *path);
            is_intact
                && match place {
                    Place::Anywhere | Place::End => true,
                    Place::ClosedFile => all
                        .get(index + 1)
                        .is_some_and(|(next, _)| next.parent() == path.parent()),
                    Place::Topic(topic) => name
                        .to_string_lossy()
                        .starts_with(&format!("partitions/{topic}-")),
                }
        };
        let fitting = Vec::from_iter(all.iter().enumerate().filter(fits).map(|(_, file)| file));
        for _ in (0..ATTEMPTS).take_while(|_| !fitting.is_empty()) {
            let (file, other) = (self.random.pick(&fitting), self.random.pick(&fitting));
            let chosen = self.choose(storage, kind, file, &other.0, place, harm);
            match chosen.and_then(|damage| {
                damage
                    .map(|it| it.inflict(storage).map(|()| it))
                    .transpose()
            }) {
                Ok(Some(damage)) => {
                    self.damages.push(damage);
                    return Ok(self.damages.last());
                }
                Ok(None) => {}
                // A running broker has deleted the file.
                Err(error)
                    if error
                        .downcast_ref::<io::Error>()
                        .is_some_and(|e| e.kind() == ErrorKind::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn choose(
        &mut self,
        storage: Storage<'_>,
        kind: Kind,
        (path, name): &(PathBuf, PathBuf),
        other: &Path,
        place: Place<'_>,
        harm: Harm,
    ) -> Result<Option<Damage>> {
        let (inode, bytes) = (
            storage.below(path).metadata()?.ino(),
            fs::read(storage.below(path))?,
        );
        let batches = if kind == Kind::Segment {
            files::batches(&bytes)
        } else {
            Vec::new()
        };
        let used = match kind {
            Kind::Segment => batches.last().map_or(0, |(positions, _)| positions.end),
            Kind::Journal => files::followed_journal_bytes(&bytes),
            _ => bytes.len(),
        };
        if used == 0 {
            return Ok(None);
        }
        let mut position = if place == Place::End {
            used - 1
        } else {
            self.index_below(used)
        };
        let block = position / BLOCK * BLOCK..bytes.len().min(position / BLOCK * BLOCK + BLOCK);
        let (positions, wrong) = match harm {
            Harm::Unreadable(_) => (block, None),
            Harm::Truncated => (position..bytes.len(), None),
            Harm::FlippedBit => {
                let batch = batches
                    .iter()
                    .find(|(positions, _)| positions.contains(&position));
                if let Some((batch, _)) = batch.filter(|_| self.index_below(2) == 0) {
                    // The header is small, and no checksum covers its first bytes.
                    position = batch.start + self.index_below(BATCH_HEADER_BYTES.min(batch.len()));
                } else if kind == Kind::Journal {
                    // Most of a small batch's block is padding.
                    position = bytes[..=position]
                        .iter()
                        .rposition(|byte| *byte != 0)
                        .unwrap_or(0);
                }
                (
                    position..position + 1,
                    Some(vec![bytes[position] ^ (1 << self.index_below(8))]),
                )
            }
            Harm::Misdirected => {
                let source = fs::read(storage.below(other))?;
                let mut wrong = source[self.index_below(source.len()) / BLOCK * BLOCK..].to_vec();
                wrong.resize(block.len(), 0);
                let may_be_right = kind == Kind::TimeIndex && ends_alike(&bytes, &wrong);
                if may_be_right || is_unnoticed(&batches, &block, &wrong) {
                    return Ok(None);
                }
                (block, Some(wrong))
            }
        };
        let mut hit = batches
            .iter()
            .filter(|(batch, _)| overlap(batch, &positions));
        let first = hit.next().map_or(0..0, |(_, offsets)| offsets.clone());
        let damage = Damage {
            broker: storage.broker,
            kind,
            harm,
            path: path.clone(),
            name: name.clone(),
            offsets: first.start
                ..hit
                    .next_back()
                    .map_or(first.end, |(_, offsets)| offsets.end),
            positions,
            inode,
            wrong,
        };
        let hits_same_record = |done: &Damage| {
            done.partition() == damage.partition() && overlap(&done.offsets, &damage.offsets)
        };
        let changes_nothing = damage.wrong.as_deref() == Some(&bytes[damage.positions.clone()]);
        Ok((!changes_nothing && !self.damages.iter().any(hits_same_record)).then_some(damage))
    }

    fn index_below(&mut self, bound: usize) -> usize {
        self.random.between(0, bound.max(1) as u64) as usize
    }
}

/// Whether a read that starts within `block` can find only whole batches in these `wrong` bytes.
/// Only a batch that crosses an edge of a block binds that block to its file (invariant 9).
fn is_unnoticed(
    batches: &[(Range<usize>, Range<i64>)],
    block: &Range<usize>,
    wrong: &[u8],
) -> bool {
    let positions = || batches.iter().map(|(positions, _)| positions);
    let is_end_crossed = positions().any(|it| it.start < block.end && block.end < it.end);
    let first = positions().find(|it| block.contains(&it.start));
    first.filter(|_| !is_end_crossed).is_some_and(|first| {
        let rest = &wrong[first.start - block.start..];
        (files::batches(rest).last()).is_some_and(|(it, _)| it.end == rest.len())
    })
}

/// Whether two time indexes have the same last entry. Partitions that are written together have the
/// same timestamps, so each index may then be right for the other's segment.
fn ends_alike(index: &[u8], other: &[u8]) -> bool {
    const ENTRY_BYTES: usize = 12;
    index.last_chunk::<ENTRY_BYTES>() == other.last_chunk()
}

fn overlap<T: Ord>(one: &Range<T>, other: &Range<T>) -> bool {
    one.start < other.end && other.start < one.end
}
