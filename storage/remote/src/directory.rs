//! A store in a directory that all brokers share. An object is written under a temporary name,
//! synced and renamed.
//!
//! The root is never created: if it is missing, a file system is probably not mounted.

use crate::{Listing, ObjectInfo, ObjectStore, Request, StoreError, Upload};
use bytes::Bytes;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use tokio::sync::Semaphore;
use uuid::Uuid;

/// How often a file's creation is repeated because a deletion has removed its empty directory.
const CREATE_ATTEMPTS: usize = 3;

/// A file system that hangs must not take all blocking threads, which the local disk needs too.
static THREADS: Semaphore = Semaphore::const_new(64);

#[derive(Clone)]
pub struct Directory {
    root: Arc<Path>,
}

impl Directory {
    pub fn new(root: &Path) -> Directory {
        Directory { root: root.into() }
    }

    /// Runs `work` with the root and the path of `key`, on a blocking thread.
    fn run<T: Send + 'static>(
        &self,
        key: &str,
        work: impl FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    ) -> Request<'static, T> {
        let (root, path) = (self.root.clone(), self.root.join(key));
        let unavailable = |path: &Path, reason: &dyn std::fmt::Display| {
            StoreError::Unavailable(format!("{}: {reason}", path.display()))
        };
        let checked = move || {
            // The root may be unmounted or mounted during the work, which would then miss objects.
            let check_root = || match root.is_dir() {
                true => Ok(()),
                false => Err(unavailable(&root, &"the directory does not exist")),
            };
            check_root()?;
            let result = work(&root, &path);
            check_root()?;
            result.map_err(|error| match error.kind() {
                ErrorKind::NotFound => StoreError::NotFound,
                ErrorKind::AlreadyExists => StoreError::AlreadyExists,
                _ => unavailable(&path, &error),
            })
        };
        Box::pin(async move {
            // The thread keeps its slot even if the caller stops waiting.
            let slot = THREADS.acquire().await;
            let done = tokio::task::spawn_blocking(move || {
                let _slot = slot;
                checked()
            });
            let done = done.await;
            done.map_err(|error| StoreError::Unavailable(error.to_string()))?
        })
    }
}

impl ObjectStore for Directory {
    fn put<'a>(&'a self, key: &'a str, content: Vec<Bytes>) -> Request<'a, ()> {
        self.run(key, move |root, path| {
            let file = TemporaryFile::create(root, path)?;
            file.append(&content)?;
            fs::rename(&file.path, path)?;
            sync_parents(root, path)
        })
    }

    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> Request<'a, ()> {
        self.run(key, move |root, path| {
            let file = TemporaryFile::create(root, path)?;
            file.append(&[content])?;
            fs::hard_link(&file.path, path)?;
            sync_parents(root, path)
        })
    }

    fn begin_upload<'a>(&'a self, key: &'a str) -> Request<'a, Box<dyn Upload>> {
        let (store, own_key) = (self.clone(), key.to_owned());
        self.run(key, move |root, path| {
            let upload = DirectoryUpload {
                store,
                key: own_key,
                file: Arc::new(TemporaryFile::create(root, path)?),
            };
            Ok(Box::new(upload) as Box<dyn Upload>)
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Request<'a, Bytes> {
        self.run(key, move |_, path| {
            let mut file = File::open(path)?;
            let length = file.metadata()?.len();
            let range = range.unwrap_or(0..length);
            let count = range.end.min(length).saturating_sub(range.start);
            let mut bytes = Vec::with_capacity(count as usize);
            file.seek(SeekFrom::Start(range.start))?;
            file.take(count).read_to_end(&mut bytes)?;
            Ok(bytes.into())
        })
    }

    fn list<'a>(&'a self, prefix: &'a str) -> Request<'a, Listing> {
        self.run(prefix, |_, path| match list(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Listing::default()),
            listing => listing,
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> Request<'a, ()> {
        self.run(key, |root, path| {
            match fs::remove_file(path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            // Only empty directories can be removed.
            let mut parents = path.ancestors().skip(1).take_while(|dir| *dir != root);
            let _ = parents.try_for_each(fs::remove_dir);
            Ok(())
        })
    }
}

fn list(dir: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else {
            continue;
        };
        let metadata = match entry.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        if metadata.is_dir() {
            listing.prefixes.push(name);
            continue;
        }
        let modified = metadata.modified()?.duration_since(UNIX_EPOCH);
        listing.objects.push(ObjectInfo {
            name,
            bytes: metadata.len(),
            modified_ms: modified.map_or(0, |since| since.as_millis() as i64),
        });
    }
    listing.prefixes.sort_unstable();
    listing.objects.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    Ok(listing)
}

/// Makes the name of a new file durable, with the directories that lead to it.
fn sync_parents(root: &Path, path: &Path) -> io::Result<()> {
    let mut parents = path.ancestors().skip(1).take_while(|d| d.starts_with(root));
    parents.try_for_each(|dir| File::open(dir)?.sync_all())
}

/// A file named `KEY.RANDOM.part`, which is removed when it is dropped. One that a crash has left
/// appears in listings, so that the broker can delete it.
struct TemporaryFile {
    path: PathBuf,
    file: File,
}

impl TemporaryFile {
    fn create(root: &Path, target: &Path) -> io::Result<TemporaryFile> {
        let path = target.with_added_extension(format!("{}.part", Uuid::new_v4().simple()));
        let missing: Vec<&Path> = path
            .ancestors()
            .skip(1)
            .take_while(|d| *d != root)
            .collect();
        let mut attempts = 1;
        loop {
            let created = missing
                .iter()
                .rev()
                .try_for_each(|dir| match fs::create_dir(dir) {
                    Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
                    created => created,
                });
            match created.and_then(|()| File::create_new(&path)) {
                Ok(file) => return Ok(TemporaryFile { path, file }),
                Err(e) if e.kind() == ErrorKind::NotFound && attempts < CREATE_ATTEMPTS => {}
                Err(error) => return Err(error),
            }
            attempts += 1;
        }
    }

    fn append(&self, content: &[Bytes]) -> io::Result<()> {
        let mut file = &self.file;
        content.iter().try_for_each(|bytes| file.write_all(bytes))?;
        file.sync_data()
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

struct DirectoryUpload {
    store: Directory,
    key: String,
    file: Arc<TemporaryFile>,
}

impl Upload for DirectoryUpload {
    fn put_part(&mut self, content: Vec<Bytes>) -> Request<'_, ()> {
        let file = self.file.clone();
        self.store.run(&self.key, move |_, _| file.append(&content))
    }

    fn complete(&mut self) -> Request<'_, ()> {
        let file = self.file.clone();
        self.store.run(&self.key, move |root, path| {
            fs::rename(&file.path, path)?;
            sync_parents(root, path)
        })
    }

    fn abort(&mut self) -> Request<'_, ()> {
        let file = self.file.clone();
        self.store
            .run(&self.key, move |_, _| fs::remove_file(&file.path))
    }
}
