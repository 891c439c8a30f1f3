//! Finds the directory of a replica.
//!
//! It is `TOPIC-PARTITION`, unless the file system ignores case and a topic with another spelling has that
//! name already. It is then `TOPIC~HASH-PARTITION`, also after it has moved to another file system.

use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use std::io;
use std::path::{Path, PathBuf};

/// No topic has this character.
const MARK: char = '~';
/// Leaves room for the hash and the partition in a file name.
const TOPIC_CHARS_MAX: usize = 200;

/// Names that differ only in case share a lock.
static CREATING: [Mutex<()>; 256] = [const { Mutex::new(()) }; 256];

/// The directory of the replica whose usual one is `usual`. It may not exist. Blocks on the disk.
///
/// # Errors
/// Fails if the parent cannot be read.
pub fn locate(usual: &Path) -> io::Result<PathBuf> {
    let name = name_of(usual);
    let distinct = usual.with_file_name(distinct_name(name));
    match distinct.try_exists()? || is_spelled_otherwise(usual, name)? {
        true => Ok(distinct),
        false => Ok(usual.to_owned()),
    }
}

/// Calls `open` with the result of [`locate`], so that no other replica creates that directory meanwhile.
pub(crate) fn open<T>(usual: &Path, open: impl FnOnce(&Path) -> T) -> io::Result<T> {
    let hash = crc32fast::hash(name_of(usual).to_ascii_lowercase().as_bytes());
    let creating = CREATING[hash as usize % CREATING.len()].lock();
    let dir = locate(usual)?;
    let _creating = (!dir.exists()).then_some(creating);
    Ok(open(&dir))
}

/// The usual name of the directory `name`, unless its topic had to be shortened.
pub fn usual_name(name: &str) -> String {
    let parts = name.split_once(MARK).zip(name.rsplit_once('-'));
    parts.map_or(name.to_owned(), |((topic, _), (_, partition))| {
        format!("{topic}-{partition}")
    })
}

fn name_of(dir: &Path) -> &str {
    dir.file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
}

fn distinct_name(name: &str) -> String {
    let (topic, partition) = name.rsplit_once('-').unwrap_or((name, ""));
    let hash = digest(&SHA256, topic.as_bytes());
    let hash = u64::from_be_bytes(*hash.as_ref().first_chunk().expect("a hash has 32 bytes"));
    format!("{topic:.TOPIC_CHARS_MAX$}{MARK}{hash:016x}-{partition}")
}

/// Whether `dir` exists only because the file system ignores case.
fn is_spelled_otherwise(dir: &Path, name: &str) -> io::Result<bool> {
    let mut variants = [name.to_ascii_uppercase(), name.to_ascii_lowercase()].into_iter();
    let (Some(variant), Some(parent)) = (variants.find(|other| other != name), dir.parent()) else {
        return Ok(false);
    };
    if !dir.try_exists()? || !parent.join(variant).try_exists()? {
        return Ok(false);
    }
    for entry in std::fs::read_dir(parent)? {
        if entry?.file_name() == name {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distinct_directory_is_found_on_any_file_system() -> io::Result<()> {
        let parent = tempfile::tempdir()?;
        let usual = parent.path().join("my-Orders-3");
        assert_eq!(locate(&usual)?, usual);
        // Directories that exist must keep their names.
        let distinct = parent.path().join("my-Orders~8d5c6a5ac027db9b-3");
        std::fs::create_dir(&distinct)?;
        assert_eq!(locate(&usual)?, distinct);
        assert_eq!(usual_name(name_of(&distinct)), "my-Orders-3");
        assert!(distinct_name(&format!("{}-{}", "t".repeat(249), i32::MAX)).len() <= 255);
        Ok(())
    }
}
