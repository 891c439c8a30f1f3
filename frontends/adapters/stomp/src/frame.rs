//! Parses and encodes frames, with each version's escaping of headers.

use crate::error::{Result, failure};
use bytes::{Buf as _, Bytes, BytesMut};
use std::collections::BTreeSet;
use std::str::FromStr;

/// The maximum size of a frame's command and headers together.
pub const HEAD_BYTES_MAX: usize = 64 << 10;
pub const HEADERS_MAX: usize = 1000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd)]
pub enum Version {
    /// Version 1.0, whose encoding all versions use for `CONNECT` and `CONNECTED`.
    #[default]
    V10,
    V11,
    V12,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Frame {
    pub command: String,
    /// The headers of the frame. If a header is repeated, only its first value is kept.
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
}

impl Frame {
    pub fn new(command: &str) -> Frame {
        Frame {
            command: command.to_owned(),
            ..Frame::default()
        }
    }

    pub fn with(mut self, name: &str, value: impl ToString) -> Frame {
        self.headers.push((name.to_owned(), value.to_string()));
        self
    }

    pub fn memory_bytes(&self) -> usize {
        let headers = self.headers.iter();
        let headers = headers.map(|(name, value)| 64 + name.len() + value.len());
        128 + self.command.len() + self.body.len() + headers.sum::<usize>()
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }

    pub fn required(&self, name: &str) -> Result<&str> {
        self.get(name)
            .ok_or_else(|| failure(format!("{} needs the header {name}", self.command)))
    }

    pub fn parsed<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let parsed = self
            .get(name)
            .map(|text| text.trim().to_ascii_lowercase().parse());
        parsed
            .transpose()
            .map_err(|_| failure(format!("the header {name} has an invalid value")))
    }

    pub fn encode(&self, version: Version, out: &mut Vec<u8>) {
        out.extend_from_slice(self.command.as_bytes());
        for (name, value) in &self.headers {
            out.push(b'\n');
            escape(name, (version, true), out);
            out.push(b':');
            escape(value, (version, false), out);
        }
        out.extend_from_slice(b"\n\n");
        out.extend_from_slice(&self.body);
        out.push(0);
    }
}

/// Appends a header's name or value with the version's escapes. A line feed, a NUL, or a colon in a
/// name is escaped or replaced even if the version has no escape for it, so that no text can end a
/// header.
fn escape(text: &str, (version, is_name): (Version, bool), out: &mut Vec<u8>) {
    for byte in text.bytes() {
        match byte {
            b'\n' => out.extend(b"\\n"),
            b'\r' if version == Version::V12 => out.extend(b"\\r"),
            b':' if version > Version::V10 || is_name => out.extend(b"\\c"),
            b'\\' if version > Version::V10 => out.extend(b"\\\\"),
            0 => out.extend("\u{fffd}".as_bytes()),
            _ => out.push(byte),
        }
    }
}

fn unescape(text: &str, version: Version) -> Result<String> {
    let (mut plain, mut rest) = (String::new(), text);
    while version > Version::V10
        && let Some((before, after)) = rest.split_once('\\')
    {
        plain.push_str(before);
        plain.push(match after.as_bytes().first() {
            Some(b'n') => '\n',
            Some(b'r') if version == Version::V12 => '\r',
            Some(b'c') => ':',
            Some(b'\\') => '\\',
            _ => return Err(failure("a header has an undefined escape sequence")),
        });
        rest = &after[1..];
    }
    Ok(plain + rest)
}

/// A parser that splits a stream into frames. It looks at each byte only once, however the reads
/// divide the stream.
#[derive(Debug, Default)]
pub struct Parser {
    pub version: Version,
    pub body_bytes_max: usize,
    /// The frame whose body has yet to arrive, and its `content-length`.
    head: Option<(Frame, Option<usize>)>,
    searched: usize,
}

impl Parser {
    /// Returns the memory of the headers whose body has yet to arrive.
    pub fn held_bytes(&self) -> usize {
        self.head
            .as_ref()
            .map_or(0, |(frame, _)| frame.memory_bytes())
    }

    pub fn next(&mut self, buffer: &mut BytesMut) -> Result<Option<Frame>> {
        if self.head.is_none() {
            self.head = self.cut_head(buffer)?;
        }
        let Some((_, length)) = self.head else {
            return Ok(None);
        };
        let end =
            length.or_else(|| Some(self.searched + memchr::memchr(0, &buffer[self.searched..])?));
        self.searched = buffer.len();
        let (end, max) = (end.unwrap_or(buffer.len()), self.body_bytes_max);
        match buffer.get(end) {
            _ if end > max => Err(failure(format!("a body may have at most {max} bytes"))),
            None => Ok(None),
            Some(0) => {
                let body = buffer.split_to(end + 1).freeze().slice(..end);
                self.searched = 0;
                Ok(self.head.take().map(|(frame, _)| Frame { body, ..frame }))
            }
            Some(_) => Err(failure("the body is longer than its content-length")),
        }
    }

    fn cut_head(&mut self, buffer: &mut BytesMut) -> Result<Option<(Frame, Option<usize>)>> {
        buffer.advance(
            buffer
                .iter()
                .take_while(|byte| matches!(byte, b'\r' | b'\n'))
                .count(),
        );
        let mut ends =
            memchr::memchr_iter(b'\n', &buffer[self.searched..]).map(|at| self.searched + at);
        let end = ends.find(|at| matches!(buffer[..*at], [.., b'\n'] | [.., b'\n', b'\r']));
        if end.unwrap_or(buffer.len()) > HEAD_BYTES_MAX {
            return Err(failure(format!(
                "the headers may have at most {HEAD_BYTES_MAX} bytes"
            )));
        }
        if buffer
            .first()
            .is_some_and(|first| !first.is_ascii_uppercase())
        {
            return Err(failure("the frame does not begin with a STOMP command"));
        }
        self.searched = end.map_or(buffer.len(), |_| 0);
        let Some(end) = end else { return Ok(None) };
        let head = buffer.split_to(end + 1);
        let head = str::from_utf8(&head)
            .ok()
            .filter(|head| !head.contains('\0'));
        let mut lines = head
            .ok_or_else(|| failure("the headers must be UTF-8 without NUL"))?
            .lines();
        let (mut frame, mut seen) = (
            Frame::new(lines.next().unwrap_or_default()),
            BTreeSet::new(),
        );
        for line in lines.take_while(|line| !line.is_empty()) {
            let (name, value) = line
                .split_once(':')
                .ok_or_else(|| failure("a header lacks its colon"))?;
            if seen.insert(name) {
                frame.headers.push((
                    unescape(name, self.version)?,
                    unescape(value, self.version)?,
                ));
            }
            if frame.headers.len() > HEADERS_MAX {
                return Err(failure(format!(
                    "a frame may have at most {HEADERS_MAX} headers"
                )));
            }
        }
        let length = frame.parsed("content-length")?;
        Ok(Some((frame, length)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    fn parse(version: Version, bytes: &[u8], step: usize) -> Result<Vec<Frame>> {
        let mut parser = Parser {
            version,
            body_bytes_max: 20,
            ..Parser::default()
        };
        let (mut buffer, mut frames) = (BytesMut::new(), Vec::new());
        for part in bytes.chunks(step) {
            buffer.extend_from_slice(part);
            while let Some(frame) = parser.next(&mut buffer)? {
                frames.push(frame);
            }
        }
        Ok(frames)
    }

    proptest! {
        #[test]
        fn frames_survive_any_split(
            headers in btree_map("[aé:\\\\\r\n ]{1,4}", "[né:\\\\\r\n ]{0,4}", 0..4),
            body in vec(0..12u8, 0..20),
            step in 1..30usize,
        ) {
            let mut frame = Frame { body: body.clone().into(), ..Frame::new("SEND") };
            frame.headers.extend(headers);
            if body.contains(&0) {
                frame = frame.with("content-length", body.len());
            }
            let mut bytes = b"\r\n\n".to_vec();
            frame.encode(Version::V12, &mut bytes);
            prop_assert_eq!(parse(Version::V12, &bytes.repeat(2), step), Ok(vec![frame; 2]));
        }
    }

    #[test]
    fn each_version_has_its_escapes_and_the_first_header_counts() {
        let bytes = b"SEND\r\na:\\c\\r\r\na:2\r\n\r\n\0";
        let frame = |value| Ok(vec![Frame::new("SEND").with("a", value)]);
        assert_eq!(parse(Version::V10, bytes, 1), frame("\\c\\r"));
        assert!(parse(Version::V11, bytes, 1).is_err());
        assert_eq!(parse(Version::V12, bytes, 1), frame(":\r"));
    }

    #[test]
    fn malformed_and_oversized_frames_are_refused_early() {
        let (long_head, long_body) = ("A".repeat(HEAD_BYTES_MAX + 1), format!("SEND\n\n{:21}", ""));
        for text in [
            "SEND\nx\n\n",
            "SEND\ncontent-length:21\n\n",
            "SEND\ncontent-length:-1\n\n",
            "SEND\ncontent-length:1\n\nab",
            "\x16\x03",
            &long_head,
            &long_body,
        ] {
            assert!(
                parse(Version::V12, text.as_bytes(), 7).is_err(),
                "{text:.30}"
            );
        }
    }
}
