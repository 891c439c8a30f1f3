//! The wire format: varints and tagged values.

use crate::limits::DEPTH_MAX;
pub use prost::encoding::WireType;

/// One value, borrowed from the message.
#[derive(Debug, Clone, Copy)]
pub enum Raw<'a> {
    /// Stands for a field that the message does not have.
    Absent,
    Varint(u64),
    Fixed32(u32),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Group(&'a [u8]),
}

/// The bytes that remain to be read.
pub struct Reader<'a>(pub &'a [u8]);

const TRUNCATED: &str = "the data ends within a value";

impl<'a> Reader<'a> {
    pub fn varint(&mut self) -> Result<u64, &'static str> {
        prost::encoding::decode_varint(&mut self.0).map_err(|_| "invalid or truncated varint")
    }

    /// The next field's number and wire type, or `None` at the end.
    pub fn tag(&mut self) -> Result<Option<(u32, WireType)>, &'static str> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let tag = prost::encoding::decode_key(&mut self.0);
        tag.map(Some).map_err(|_| "invalid field tag")
    }

    pub fn value(&mut self, number: u32, wire_type: WireType) -> Result<Raw<'a>, &'static str> {
        Ok(match wire_type {
            WireType::Varint => Raw::Varint(self.varint()?),
            WireType::ThirtyTwoBit => Raw::Fixed32(u32::from_le_bytes(self.array()?)),
            WireType::SixtyFourBit => Raw::Fixed64(u64::from_le_bytes(self.array()?)),
            WireType::LengthDelimited => {
                let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
                let split = self.0.split_at_checked(length);
                let (bytes, rest) = split.ok_or("a length exceeds the remaining data")?;
                self.0 = rest;
                Raw::Bytes(bytes)
            }
            WireType::StartGroup => Raw::Group(self.group(number)?),
            WireType::EndGroup => return Err("a group ends that has not begun"),
        })
    }

    /// The next field of a message that is known to be valid.
    pub fn field(&mut self) -> Option<(u32, Raw<'a>)> {
        let (number, wire_type) = self.tag().ok()??;
        Some((number, self.value(number, wire_type).ok()?))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(*bytes)
    }

    fn group(&mut self, number: u32) -> Result<&'a [u8], &'static str> {
        let all = self.0;
        let mut open = vec![number];
        loop {
            let contents = &all[..all.len() - self.0.len()];
            match self.tag()?.ok_or(TRUNCATED)? {
                (_, WireType::StartGroup) if open.len() == DEPTH_MAX => {
                    return Err("groups are nested too deeply");
                }
                (number, WireType::StartGroup) => open.push(number),
                (number, WireType::EndGroup) if open.last() == Some(&number) => {
                    open.pop();
                    if open.is_empty() {
                        return Ok(contents);
                    }
                }
                (number, wire_type) => _ = self.value(number, wire_type)?,
            }
        }
    }
}

pub fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

pub fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

/// Appends `bytes` with their length.
pub fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    prost::encoding::encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}
