//! Converts BER to the form that [`der`](super::der) reads. RFC 7292 allows BER in PKCS #12, and
//! Bouncy Castle uses it: indefinite lengths, and octet strings that are split into segments.

use super::der::{OCTET_STRING, Reader, element};

/// The tag bit that marks content consisting of nested elements.
const CONSTRUCTED: u8 = 0x20;
const INDEFINITE_LENGTH: u8 = 0x80;
const END_OF_CONTENTS: &[u8] = &[0, 0];
/// Bounds the recursion. Keystores nest about ten levels deep.
const DEPTH_MAX: usize = 32;

/// Returns the first element with definite lengths and unsegmented octet strings, and the bytes
/// that follow it. `None` if it is malformed.
pub fn normalize(bytes: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    normalize_at(bytes, 0)
}

/// Concatenates the contents of a series of octet strings.
pub fn join_segments(segments: &[u8]) -> Option<Vec<u8>> {
    let mut segments = Reader::new(segments);
    let mut joined = Vec::new();
    while !segments.is_empty() {
        joined.extend(segments.expect(OCTET_STRING)?);
    }
    Some(joined)
}

fn normalize_at(bytes: &[u8], depth: usize) -> Option<(Vec<u8>, &[u8])> {
    let [tag, length, after @ ..] = bytes else {
        return None;
    };
    if depth > DEPTH_MAX {
        return None;
    }
    let mut content = Vec::new();
    let rest = if *length == INDEFINITE_LENGTH && tag & CONSTRUCTED != 0 {
        let mut rest = after;
        while !rest.starts_with(END_OF_CONTENTS) {
            let (child, after) = normalize_at(rest, depth + 1)?;
            content.extend(child);
            rest = after;
        }
        &rest[END_OF_CONTENTS.len()..]
    } else {
        let read = Reader::new(bytes).take()?;
        let rest = &bytes[read.whole.len()..];
        if tag & CONSTRUCTED == 0 {
            return Some((read.whole.to_vec(), rest));
        }
        let mut children = read.content;
        while !children.is_empty() {
            let (child, after) = normalize_at(children, depth + 1)?;
            content.extend(child);
            children = after;
        }
        rest
    };
    if *tag == OCTET_STRING | CONSTRUCTED {
        return Some((element(OCTET_STRING, &[&join_segments(&content)?]), rest));
    }
    Some((element(*tag, &[&content]), rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn lengths_become_definite_and_segments_are_joined() {
        let ber = [
            0x30, 0x80, 0x24, 0x80, 4, 2, 0, 0, 0x24, 3, 4, 1, 7, 0, 0, 2, 1, 5, 0, 0, 9,
        ];
        let der = vec![0x30, 8, 4, 3, 0, 0, 7, 2, 1, 5];
        assert_eq!(normalize(&ber), Some((der.clone(), &[9][..])));
        assert_eq!(normalize(&der), Some((der.clone(), &[][..])));
        for length in 0..ber.len() - 1 {
            assert_eq!(normalize(&ber[..length]), None, "{length}");
        }
    }

    #[test]
    fn deep_nesting_is_rejected() {
        let nested = [[0x30, 0x80].repeat(100_000), vec![0; 200_000]].concat();
        assert_eq!(normalize(&nested), None);
    }

    proptest! {
        #[test]
        fn the_result_is_one_element(
            bytes in prop::collection::vec(prop::sample::select(&[0, 1, 2, 4, 0x24, 0x30, 0x80]), 0..24),
        ) {
            if let Some((der, _)) = normalize(&bytes) {
                prop_assert_eq!(Reader::new(&der).take().map(|e| e.whole), Some(&der[..]));
            }
        }
    }
}
