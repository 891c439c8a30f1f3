//! Searches the files of brokers and stores for the bytes of records.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use memchr::memmem;

/// The files below `dir` that contain `text`, in the order of their paths. A running broker deletes and
/// renames files, so a directory in which an entry vanishes during the search is searched again.
///
/// # Errors
/// Fails if `dir` does not exist, or a file cannot be read.
pub fn with_text(dir: &Path, text: &str) -> Result<Vec<PathBuf>> {
    let mut found = search(dir, text).with_context(|| format!("search {}", dir.display()))?;
    found.sort();
    Ok(found)
}

fn search(dir: &Path, text: &str) -> io::Result<Vec<PathBuf>> {
    let (mut found, mut searched) = (Vec::new(), Vec::new());
    loop {
        let mut is_complete = true;
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if searched.contains(&path) {
                continue;
            }
            let result = match path.is_dir() {
                true => search(&path, text),
                false => fs::read(&path).map(|bytes| {
                    Vec::from_iter(memmem::find(&bytes, text.as_bytes()).map(|_| path.clone()))
                }),
            };
            match result {
                Ok(paths) => found.extend(paths),
                Err(error) if error.kind() == ErrorKind::NotFound => is_complete = false,
                Err(error) => return Err(error),
            }
            searched.push(path);
        }
        if is_complete {
            return Ok(found);
        }
    }
}
