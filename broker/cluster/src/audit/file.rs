//! The audit log file. If log rotation renames it, a new one is created.

use std::collections::VecDeque;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub struct LogFile {
    path: PathBuf,
    open: Option<Arc<File>>,
    /// Set if the file ends mid-line, for example after the disk filled up.
    is_torn: bool,
}

impl LogFile {
    pub fn new(path: &Path) -> LogFile {
        LogFile {
            path: path.to_owned(),
            open: None,
            is_torn: false,
        }
    }

    /// Writes newline-terminated lines. Completely written lines are removed from the list, even if
    /// later ones fail.
    ///
    /// # Errors
    /// Fails if a line cannot be written.
    pub fn write(&mut self, lines: &mut VecDeque<String>) -> io::Result<()> {
        let mut file = self.current()?;
        let end = if self.is_torn { "\n" } else { "" };
        let mut text = end.to_owned();
        lines.iter().for_each(|line| text += line);
        let (mut written, mut outcome) = (0, Ok(()));
        while outcome.is_ok() && written < text.len() {
            match file.write(&text.as_bytes()[written..]) {
                Ok(0) => outcome = Err(ErrorKind::WriteZero.into()),
                Ok(count) => written += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => outcome = Err(error),
            }
        }
        if written < end.len() {
            return outcome;
        }
        let mut left = written - end.len();
        while let Some(line) = lines.front().filter(|line| line.len() <= left) {
            left -= line.len();
            lines.pop_front();
        }
        self.is_torn = left > 0;
        outcome
    }

    /// The file that is currently at the path.
    ///
    /// # Errors
    /// Fails if the file cannot be opened or created.
    pub fn current(&mut self) -> io::Result<Arc<File>> {
        let same =
            |one: Metadata, other: Metadata| (one.dev(), one.ino()) == (other.dev(), other.ino());
        if let Some(file) = &self.open
            && let (Ok(named), Ok(held)) = (std::fs::metadata(&self.path), file.metadata())
            && same(named, held)
        {
            return Ok(file.clone());
        }
        self.open = None;
        // User and topic names must not be world-readable.
        let mut options = OpenOptions::new();
        let options = options.create(true).append(true).mode(0o640);
        let file = Arc::new(options.open(&self.path)?);
        (self.open, self.is_torn) = (Some(file.clone()), false);
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn lines(texts: &[&str]) -> VecDeque<String> {
        texts.iter().map(|text| format!("{text}\n")).collect()
    }

    #[test]
    fn a_renamed_file_is_replaced() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (path, old) = (dir.path().join("audit"), dir.path().join("audit.1"));
        let mut file = LogFile::new(&path);
        file.write(&mut lines(&["a", "b"])).expect("written");
        fs::rename(&path, &old).expect("renamed");
        file.write(&mut lines(&["c"])).expect("written");
        assert_eq!(fs::read_to_string(&old).expect("read the file"), "a\nb\n");
        assert_eq!(fs::read_to_string(&path).expect("read the file"), "c\n");
        fs::remove_file(&path).expect("removed");
        file.write(&mut lines(&["d"])).expect("written");
        assert_eq!(fs::read_to_string(&path).expect("read the file"), "d\n");
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
    fn unwritten_lines_stay_in_the_list() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut file = LogFile::new(&dir.path().join("none/audit"));
        let mut waiting = lines(&["a"]);
        assert!(file.write(&mut waiting).is_err() && waiting.len() == 1);
        // `/dev/full` simulates a full disk.
        let mut full = LogFile::new(Path::new("/dev/full"));
        let error = full.write(&mut waiting).expect_err("full");
        assert_eq!((error.kind(), waiting.len()), (ErrorKind::StorageFull, 1));
    }
}
