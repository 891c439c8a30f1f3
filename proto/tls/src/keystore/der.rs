//! The subset of ASN.1 DER (X.690) that names, keys and keystores use.

pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
pub const OBJECT_ID: u8 = 0x06;
pub const UTF8_STRING: u8 = 0x0c;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;

/// The tag of a constructed, context-specific element `[number]`.
pub const fn context(number: u8) -> u8 {
    0xa0 | number
}

/// One encoded value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// The complete encoding, including tag and length.
    pub whole: &'a [u8],
}

/// Reads elements sequentially. Malformed input yields `None`.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The tag of the next element, without consuming it.
    pub fn peek(&self) -> Option<u8> {
        self.rest.first().copied()
    }

    /// The next element.
    pub fn take(&mut self) -> Option<Element<'a>> {
        let (&tag, after) = self.rest.split_first()?;
        let (&first, mut after) = after.split_first()?;
        // None of the supported formats uses multi-byte tags.
        if tag & 0x1f == 0x1f {
            return None;
        }
        let mut length = usize::from(first);
        if first >= 0x80 {
            let count = usize::from(first & 0x7f);
            let bytes = after.get(..count).filter(|_| (1..=4).contains(&count))?;
            length = bytes.iter().fold(0, |n, byte| n << 8 | usize::from(*byte));
            after = &after[count..];
        }
        let content = after.get(..length)?;
        let whole = &self.rest[..self.rest.len() - after.len() + length];
        self.rest = &after[length..];
        Some(Element {
            tag,
            content,
            whole,
        })
    }

    /// The content of the next element, which must have this tag.
    pub fn expect(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.take().filter(|e| e.tag == tag).map(|e| e.content)
    }

    /// A reader for the children of the next element, which must have this tag.
    pub fn inside(&mut self, tag: u8) -> Option<Reader<'a>> {
        self.expect(tag).map(Reader::new)
    }

    /// The content of the next element if it has this tag. Otherwise nothing is consumed.
    pub fn optional(&mut self, tag: u8) -> Option<&'a [u8]> {
        (self.peek() == Some(tag)).then(|| self.expect(tag))?
    }

    /// Reads a non-negative integer.
    pub fn number(&mut self) -> Option<u32> {
        let bytes = self.expect(INTEGER)?;
        let bytes = bytes.strip_prefix(&[0]).unwrap_or(bytes);
        let is_small = bytes.len() <= 4;
        is_small.then(|| bytes.iter().fold(0, |n, byte| n << 8 | u32::from(*byte)))
    }
}

/// Encodes an element whose content is the concatenation of `parts`.
pub fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut bytes = vec![tag];
    if length < 0x80 {
        bytes.push(length as u8);
    } else {
        let all = length.to_be_bytes();
        let needed = &all[length.leading_zeros() as usize / 8..];
        bytes.push(0x80 | needed.len() as u8);
        bytes.extend(needed);
    }
    bytes.extend(parts.concat());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn elements_round_trip(sizes in prop::collection::vec(0_usize..70_000, 1..4)) {
            let contents: Vec<Vec<u8>> = sizes.iter().map(|size| vec![7; *size]).collect();
            let all: Vec<u8> = contents.iter().flat_map(|c| element(OCTET_STRING, &[c])).collect();
            let mut reader = Reader::new(&all);
            for content in &contents {
                prop_assert_eq!(reader.expect(OCTET_STRING), Some(&content[..]));
            }
            prop_assert!(reader.is_empty());
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            let mut reader = Reader::new(&bytes);
            let mut read = 0;
            while let Some(element) = reader.take() {
                read += element.whole.len();
            }
            prop_assert!(read <= bytes.len());
        }
    }
}
