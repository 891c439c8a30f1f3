//! Flips bits in a stopped broker's closed files, and truncates its indexes.
//!
//! Only data that the broker can recover from its peers is corrupted: closed segments, their
//! indexes, and all journal files but the last. Closed segments are not truncated, because the
//! broker would then serve only its other partitions and wait for an operator (docs/runbooks/damaged-files.md).

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::process::Directories;
use super::random::Random;

/// The header is left intact, because a file that is not recognized as a journal is a different
/// failure.
const JOURNAL_HEADER_BYTES: usize = 4096;

fn files(dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|found| found == suffix))
        .collect();
    files.sort();
    files
}

/// All files but the last, which is still being written.
fn closed(dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let mut files = files(dir, suffix);
    files.pop();
    files
}

/// Flips one bit in `range`. Returns false if the range has only zeros, as in an unused file.
fn flip(path: &Path, range: Range<usize>, random: &mut Random) -> Result<bool> {
    let bytes = fs::read(path)?;
    let used: Vec<usize> = (range.start..range.end.min(bytes.len()))
        .filter(|at| bytes[*at] != 0)
        .collect();
    if used.is_empty() {
        return Ok(false);
    }
    let at = random.pick(&used);
    let file = File::options().write(true).open(path)?;
    let bit = 1 << random.between(0, 8);
    file.write_all_at(&[bytes[at] ^ bit], at as u64)?;
    file.sync_all()?;
    Ok(true)
}

/// Corrupts files of a stopped broker. Returns one line per change.
///
/// # Errors
/// Fails if a file cannot be read or written.
pub fn corrupt_files(directories: &Directories, random: &mut Random) -> Result<Vec<String>> {
    let mut done = Vec::new();
    let (mut segments, mut indexes) = (Vec::new(), Vec::new());
    // A broker that has just been wiped has no partitions yet.
    let partitions = fs::read_dir(directories.data.join("partitions")).into_iter();
    for partition in partitions.flatten().flatten() {
        segments.extend(closed(&partition.path(), "log"));
        indexes.extend(closed(&partition.path(), "index"));
        indexes.extend(closed(&partition.path(), "timeindex"));
    }
    for _ in 0..3.min(segments.len()) {
        let path = random.pick(&segments.iter().collect::<Vec<_>>());
        if flip(path, 0..usize::MAX, random)? {
            done.push(format!("flipped a bit in {}", path.display()));
        }
    }
    if !indexes.is_empty() {
        let path = random.pick(&indexes.iter().collect::<Vec<_>>());
        // A wrong time index entry cannot be detected, so only offset indexes get bit flips.
        let is_detectable = path.extension().is_some_and(|kind| kind == "index");
        if is_detectable && random.between(0, 2) == 0 && flip(path, 0..usize::MAX, random)? {
            done.push(format!("flipped a bit in {}", path.display()));
        } else {
            let length = fs::metadata(path)?.len();
            let file = File::options().write(true).open(path)?;
            file.set_len(random.between(0, length.max(1)))?;
            file.sync_all()?;
            done.push(format!("cut {} short", path.display()));
        }
    }
    // Only half of the time, because this makes the broker rebuild all its replicas.
    let journals = closed(&directories.journal(), "journal");
    if random.between(0, 2) == 0
        && let Some(path) = journals.last()
        && flip(path, JOURNAL_HEADER_BYTES..usize::MAX, random)?
    {
        done.push(format!("flipped a bit in {}", path.display()));
    }
    Ok(done)
}

/// Corrupts the start of a stopped broker's oldest journal file, so that the broker rebuilds all
/// its replicas. Returns one line per change.
///
/// # Errors
/// Fails if the file cannot be read or written.
pub fn corrupt_journal(directories: &Directories, random: &mut Random) -> Result<Vec<String>> {
    /// Later batches must follow: corruption of the last one looks like an interrupted write.
    const INTACT_FROM: usize = 256 * 1024;
    let journals = files(&directories.journal(), "journal");
    let Some(path) = journals.first() else {
        return Ok(Vec::new());
    };
    let is_long = fs::read(path)?
        .iter()
        .skip(INTACT_FROM)
        .any(|byte| *byte != 0);
    let flipped = is_long && flip(path, JOURNAL_HEADER_BYTES..2 * JOURNAL_HEADER_BYTES, random)?;
    let done = flipped.then(|| format!("flipped a bit in {}", path.display()));
    Ok(done.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_closed_files_are_corrupted() {
        let dir = std::env::temp_dir().join(format!("jepsen-damage-{}", std::process::id()));
        let partition = dir.join("partitions/t-0");
        fs::create_dir_all(&partition).unwrap();
        for base in ["00", "10", "20"] {
            for suffix in ["log", "index"] {
                fs::write(partition.join(format!("{base}.{suffix}")), vec![7; 9_000]).unwrap();
            }
        }
        let mut random = Random::new(3);
        let directories = Directories {
            data: dir.clone(),
            separate_journal: None,
        };
        let mut changes = Vec::new();
        for _ in 0..20 {
            changes.extend(corrupt_files(&directories, &mut random).unwrap());
        }
        assert!(
            changes.iter().any(|line| line.contains("00.log")),
            "{changes:?}"
        );
        assert!(
            changes.iter().any(|line| line.contains("index short")),
            "{changes:?}"
        );
        let flipped = |line: &String| line.starts_with("flipped") && line.ends_with("index");
        assert!(changes.iter().any(flipped), "{changes:?}");
        for suffix in ["log", "index"] {
            let last = fs::read(partition.join(format!("20.{suffix}"))).unwrap();
            assert_eq!(last, vec![7; 9_000]);
        }
        assert_ne!(fs::read(partition.join("00.log")).unwrap(), vec![7; 9_000]);
        fs::remove_dir_all(&dir).unwrap();
    }
}
