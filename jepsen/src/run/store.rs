//! The directory that the brokers share as their remote storage, and its faults.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::random::Random;
use super::relay::ObjectLoss;
use super::tiering::BROKER_SETTINGS;

/// A store, which is intact until a fault is injected.
pub struct Store {
    root: PathBuf,
    /// Where the root is while the store is down.
    away: PathBuf,
    /// Holds the objects that are lost.
    lost_dir: PathBuf,
    /// The place of each lost object in `lost_dir`, and in the store.
    lost: Vec<(PathBuf, PathBuf)>,
    relay_loss: Option<ObjectLoss>,
}

impl Store {
    /// Creates an empty store under `dir`, which must be absolute.
    ///
    /// # Errors
    /// Fails if a directory cannot be created.
    pub fn create(dir: &Path) -> Result<Self> {
        let store = Self {
            root: dir.join("store"),
            away: dir.join("store-down"),
            lost_dir: dir.join("store-lost"),
            lost: Vec::new(),
            relay_loss: None,
        };
        fs::create_dir(&store.root).context("create the store")?;
        fs::create_dir(&store.lost_dir).context("create the store")?;
        Ok(store)
    }

    /// The settings of a broker that uses this store.
    #[must_use]
    pub fn broker_settings(&self) -> Vec<(&'static str, String)> {
        let shared = BROKER_SETTINGS.map(|(name, value)| (name, value.to_owned()));
        let own = [
            (
                "remote.storage.url",
                format!("\"file://{}\"", self.root.display()),
            ),
            // Both exceed the longest pause, after which a broker may still use an object.
            ("log.segment.delete.delay.ms", "20000".to_owned()),
            ("remote.storage.sweep.interval.ms", "20000".to_owned()),
        ];
        shared.into_iter().chain(own).collect()
    }

    /// Makes every request fail, as if the file system were not mounted.
    ///
    /// # Errors
    /// Fails if the root cannot be renamed.
    pub fn take_down(&self) -> Result<()> {
        rename_if_present(&self.root, &self.away).context("take the store down")?;
        Ok(())
    }

    /// Loses about a third of the objects with records, and returns their number. A store that is
    /// down loses none. Until it is healed, it also loses the objects that carry replicated batches.
    ///
    /// # Errors
    /// Fails if an object cannot be moved.
    pub fn lose_objects(&mut self, random: &mut Random) -> Result<usize> {
        let partitions = children(&self.root).flat_map(|topic| children(&topic));
        let objects = partitions.flat_map(|partition| children(&partition));
        let objects = objects.filter(|path| path.extension().is_some_and(|e| e == "seg"));
        let before = self.lost.len();
        for object in objects.filter(|_| random.between(0, 3) == 0) {
            let hidden = self.lost_dir.join(self.lost.len().to_string());
            // A broker may have just deleted it.
            if rename_if_present(&object, &hidden).context("hide an object")? {
                self.lost.push((hidden, object));
            }
        }
        let random = Random::new(random.between(0, 1 << 32));
        self.relay_loss = Some(ObjectLoss::begin(self.root.join("relay"), random));
        Ok(self.lost.len() - before)
    }

    /// Brings the store back, with its lost objects.
    ///
    /// # Errors
    /// Fails if the root or an object cannot be moved back.
    pub fn heal(&mut self) -> Result<()> {
        self.relay_loss = None;
        rename_if_present(&self.away, &self.root).context("bring the store back")?;
        for (hidden, object) in self.lost.drain(..) {
            // Brokers remove empty directories at any time.
            while hidden.exists() {
                match object.parent().map_or(Ok(()), fs::create_dir_all) {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    created => created.context("restore a directory of the store")?,
                }
                rename_if_present(&hidden, &object).context("restore an object")?;
            }
        }
        Ok(())
    }
}

/// Returns whether the rename took place.
fn rename_if_present(from: &Path, to: &Path) -> io::Result<bool> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        renamed => renamed.map(|()| true),
    }
}

/// The entries of a directory. A file, or a missing directory, has none.
fn children(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn healing_restores_the_root_and_every_lost_object() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::create(dir.path()).unwrap();
        let partition = store.root.join("topic/0");
        fs::create_dir_all(&partition).unwrap();
        fs::write(store.root.join("topic/topic.json"), "{}").unwrap();
        let object = |n: usize| partition.join(format!("{n}.seg"));
        (0..30).for_each(|n| fs::write(object(n), n.to_string()).unwrap());

        let lost = store.lose_objects(&mut Random::new(1)).unwrap();
        assert!((1..30).contains(&lost), "{lost}");
        assert_eq!(children(&partition).count(), 30 - lost);
        assert!(store.root.join("topic/topic.json").exists());
        store.take_down().unwrap();
        assert!(!store.root.exists());

        store.heal().unwrap();
        for n in 0..30 {
            assert_eq!(fs::read_to_string(object(n)).unwrap(), n.to_string());
        }
    }
}
