//! Where records come from: the command line, a file, or the standard input.

use super::Produce;
use super::input::LINE_BYTES_MAX;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::fs::File;
use std::io::{IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use tidelog_client::Record;

pub enum Source {
    /// The command line has it, or it is all of a file.
    Message(Record),
    Lines(File),
}

impl Source {
    pub fn open(args: &Produce) -> Result<Source> {
        if args.tombstone || args.value.is_some() {
            let value = args.value.clone().map(Bytes::from);
            let common = args.form().common;
            return Ok(Source::Message(Record { value, ..common }));
        }
        let file = match &args.file {
            Some(path) => File::open(path).with_context(|| format!("open {}", path.display()))?,
            None => {
                let stdin = std::io::stdin().as_fd().try_clone_to_owned();
                stdin.context("open the standard input")?.into()
            }
        };
        if !args.whole {
            return Ok(Source::Lines(file));
        }
        if file.is_terminal() {
            eprintln!("tidelog: all that is typed is one record; Ctrl-D ends");
        }
        let value = read_whole(file, LINE_BYTES_MAX).with_context(|| match &args.file {
            Some(path) => path.display().to_string(),
            None => "the standard input".to_owned(),
        })?;
        Ok(Source::Message(Record {
            value: Some(value.into()),
            ..args.form().common
        }))
    }

    /// Whether there is something to see of how far it is: not of a single record, and between
    /// lines that a person types it would be in the way.
    pub fn has_progress(&self) -> bool {
        self.can_resume()
    }

    /// Whether a person types the lines.
    pub fn is_typed(&self) -> bool {
        matches!(self, Source::Lines(file) if file.is_terminal())
    }

    /// Whether another run can begin with the same lines.
    pub fn can_resume(&self) -> bool {
        matches!(self, Source::Lines(file) if !file.is_terminal())
    }

    /// What is left to be read, where that is known.
    pub fn size_bytes(&self) -> Option<u64> {
        let Source::Lines(file) = self else {
            return None;
        };
        let size = file.metadata().ok().filter(|about| about.is_file())?.len();
        let mut file: &File = file;
        Some(size.saturating_sub(file.stream_position().ok()?))
    }
}

/// All there is, if one record may have as much.
fn read_whole(file: impl Read, bytes_max: usize) -> Result<Vec<u8>> {
    let mut all = Vec::new();
    file.take(bytes_max as u64 + 1).read_to_end(&mut all)?;
    ensure!(
        all.len() <= bytes_max,
        "it is longer than {bytes_max} bytes, too much for one record"
    );
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_too_long_for_a_record_is_not_cut() {
        assert_eq!(read_whole(&b"four"[..], 4).unwrap(), b"four");
        read_whole(&b"fives"[..], 4).unwrap_err();
    }
}
