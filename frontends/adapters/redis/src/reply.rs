//! Replies, and their encoding in both versions of RESP.

use crate::error::{Failure, Result};
use bytes::Bytes;
use tidelog_messaging::EntryId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    Resp2 = 2,
    Resp3 = 3,
}

#[derive(Debug, Clone)]
pub enum Reply {
    Status(&'static str),
    Error(Failure),
    Integer(i64),
    Bulk(Bytes),
    Id(EntryId),
    Null,
    NullArray,
    Array(Vec<Reply>),
    /// A map, which is a flat array in RESP2.
    Map(Vec<(&'static str, Reply)>),
    /// The entries of several streams, which are a map in RESP3, and an array of pairs in RESP2.
    Streams(Vec<(Bytes, Reply)>),
    /// A reply that is already encoded, and is the same in both versions.
    Encoded(Vec<u8>),
}

pub const OK: Reply = Reply::Status("OK");

fn decimal(out: &mut Vec<u8>, mut number: u64) {
    let start = out.len();
    while number > 0 || out.len() == start {
        out.push(b'0' + (number % 10) as u8);
        number /= 10;
    }
    out[start..].reverse();
}

pub fn header(out: &mut Vec<u8>, kind: u8, length: usize) {
    out.push(kind);
    decimal(out, length as u64);
    out.extend_from_slice(b"\r\n");
}

pub fn bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    header(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

pub fn id(out: &mut Vec<u8>, id: EntryId) {
    let digits = |number: u64| number.max(1).ilog10() as usize + 1;
    header(out, b'$', digits(id.time_ms) + 1 + digits(id.number));
    decimal(out, id.time_ms);
    out.push(b'-');
    decimal(out, id.number);
    out.extend_from_slice(b"\r\n");
}

fn line(out: &mut Vec<u8>, kind: u8, text: &str) {
    out.push(kind);
    out.extend(
        text.bytes()
            .map(|byte| if byte.is_ascii_control() { b' ' } else { byte }),
    );
    out.extend_from_slice(b"\r\n");
}

impl Reply {
    pub fn text(text: impl ToString) -> Reply {
        Reply::Bulk(text.to_string().into())
    }

    pub fn of(result: Result<Reply>) -> Reply {
        result.unwrap_or_else(Reply::Error)
    }

    pub fn array(items: impl IntoIterator<Item = Reply>) -> Reply {
        Reply::Array(items.into_iter().collect())
    }

    pub fn encode(&self, version: Version, out: &mut Vec<u8>) {
        let is_resp3 = version == Version::Resp3;
        match self {
            Reply::Status(text) => line(out, b'+', text),
            Reply::Error(Failure(text)) => line(out, b'-', text),
            Reply::Integer(number) => line(out, b':', &number.to_string()),
            Reply::Bulk(bytes) => bulk(out, bytes),
            Reply::Id(entry) => id(out, *entry),
            Reply::Null | Reply::NullArray if is_resp3 => line(out, b'_', ""),
            Reply::Null => line(out, b'$', "-1"),
            Reply::NullArray => line(out, b'*', "-1"),
            Reply::Array(items) => {
                header(out, b'*', items.len());
                items.iter().for_each(|item| item.encode(version, out));
            }
            Reply::Map(pairs) => {
                match is_resp3 {
                    true => header(out, b'%', pairs.len()),
                    false => header(out, b'*', 2 * pairs.len()),
                }
                for (name, value) in pairs {
                    bulk(out, name.as_bytes());
                    value.encode(version, out);
                }
            }
            Reply::Streams(pairs) => {
                header(out, if is_resp3 { b'%' } else { b'*' }, pairs.len());
                for (key, entries) in pairs {
                    if !is_resp3 {
                        header(out, b'*', 2);
                    }
                    bulk(out, key);
                    entries.encode(version, out);
                }
            }
            Reply::Encoded(bytes) => out.extend_from_slice(bytes),
        }
    }
}
