//! Creates files without overwriting any, because an overwritten key is lost for good.

use anyhow::{Context, Result, bail};
use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// File modes: readable by everyone, and by the owner only.
pub const PUBLIC: u32 = 0o644;
pub const SECRET: u32 = 0o600;

/// Creates all of the files or none.
///
/// # Errors
/// Fails if a file already exists or cannot be written.
pub fn create_all(files: &[(&Path, &str, u32)]) -> Result<()> {
    for (number, (path, text, mode)) in files.iter().enumerate() {
        let written = create_file(path, text, *mode);
        if written.is_err() {
            for (path, ..) in &files[..number] {
                let _ = fs::remove_file(path);
            }
            return written;
        }
    }
    Ok(())
}

fn create_file(path: &Path, text: &str, mode: u32) -> Result<()> {
    let shown = path.display();
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).with_context(|| format!("create the directory of {shown}"))?;
    }
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(mode).open(path);
    let mut file = match file {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            bail!("{shown} already exists: move it away, or choose another --dir")
        }
        opened => opened.with_context(|| format!("create {shown}"))?,
    };
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all());
    if written.is_err() {
        let _ = fs::remove_file(path);
    }
    written.with_context(|| format!("write {shown}"))
}
