//! The source of records: the command line, a file or standard input.

use super::Produce;
use super::encode::Encoder;
use super::input::LINE_BYTES_MAX;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::fs::File;
use std::io::{IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use tidelog_client::Record;
use tidelog_client::schemas::Part;

pub enum Source {
    /// A single record from the command line or from a whole file, or the tombstones of one key.
    Messages(Vec<Record>),
    Lines(File),
}

impl Source {
    pub fn open(args: &Produce, encoder: &Encoder) -> Result<Source> {
        if args.tombstone || args.value.is_some() {
            let value = args.value.clone().map(Bytes::from);
            let common = args.common_record();
            return encoder
                .encode(Record { value, ..common })
                .map(|record| Source::Messages(vec![record]));
        }
        let file = match &args.file {
            Some(path) => File::open(path).with_context(|| format!("open {}", path.display()))?,
            None => {
                let stdin = std::io::stdin().as_fd().try_clone_to_owned();
                stdin.context("open standard input")?.into()
            }
        };
        if !args.whole {
            return Ok(Source::Lines(file));
        }
        if file.is_terminal() {
            eprintln!("tidelog: the whole input is one record; press Ctrl-D to finish");
        }
        let record = read_whole(file, LINE_BYTES_MAX).and_then(|mut value| {
            if encoder.encodes(Part::Value) {
                value = tidelog_values::text::decode_json(&value)?.into_bytes();
            }
            encoder.encode(Record {
                value: Some(value.into()),
                ..args.common_record()
            })
        });
        record
            .map(|record| Source::Messages(vec![record]))
            .with_context(|| match &args.file {
                Some(path) => path.display().to_string(),
                None => "standard input".to_owned(),
            })
    }

    /// Whether to show progress. It is pointless for a single record and would interfere with
    /// typing.
    pub fn has_progress(&self) -> bool {
        self.can_resume()
    }

    /// Whether the lines are typed on a terminal.
    pub fn is_typed(&self) -> bool {
        matches!(self, Source::Lines(file) if file.is_terminal())
    }

    /// Whether another run can read the same lines.
    pub fn can_resume(&self) -> bool {
        matches!(self, Source::Lines(file) if !file.is_terminal())
    }

    /// The number of bytes left to read, if known.
    pub fn size_bytes(&self) -> Option<u64> {
        let Source::Lines(file) = self else {
            return None;
        };
        let size = file
            .metadata()
            .ok()
            .filter(|metadata| metadata.is_file())?
            .len();
        let mut file: &File = file;
        Some(size.saturating_sub(file.stream_position().ok()?))
    }
}

/// Reads the whole input; fails if it exceeds `bytes_max`.
fn read_whole(file: impl Read, bytes_max: usize) -> Result<Vec<u8>> {
    let mut all = Vec::new();
    file.take(bytes_max as u64 + 1).read_to_end(&mut all)?;
    ensure!(
        all.len() <= bytes_max,
        "the input is longer than {bytes_max} bytes, the limit for one record"
    );
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_input_is_rejected_rather_than_truncated() {
        assert_eq!(read_whole(&b"four"[..], 4).unwrap(), b"four");
        read_whole(&b"fives"[..], 4).unwrap_err();
    }
}
