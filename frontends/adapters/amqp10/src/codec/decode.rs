//! Decodes values (part 1, section 1.6). The upper four bits of a format code give the width of its
//! value.

use super::Item;
use crate::error::{DECODE_ERROR, Fault, Result, fault};
use bytes::{Buf as _, Bytes};

const NESTING_MAX: usize = 32;
/// The maximum number of values in a frame, or in the sections of a message other than its body.
const ITEMS_MAX: usize = 20_000;

pub fn malformed(what: &str) -> Fault {
    fault(DECODE_ERROR, what)
}

/// Decodes the first value in `bytes`.
pub fn decode(bytes: Bytes) -> Result<Item> {
    Decoder::new(bytes).item()
}

pub struct Decoder {
    pub rest: Bytes,
    items_left: usize,
}

impl Decoder {
    pub fn new(rest: Bytes) -> Decoder {
        // The limit also depends on the size of the input, because the elements of an array may
        // take no bytes at all.
        Decoder {
            items_left: ITEMS_MAX.min(2 * rest.len() + 64),
            rest,
        }
    }

    pub fn item(&mut self) -> Result<Item> {
        self.nested(NESTING_MAX)
    }

    /// Reads the descriptor of a message's section.
    pub fn section(&mut self) -> Result<u64> {
        // The descriptor does not count towards the limit on values, because the number of sections
        // is not limited here.
        self.items_left += 1;
        let code = match self.byte()? {
            0 => self.item()?.as_code(),
            _ => None,
        };
        code.ok_or_else(|| malformed("a section of the message has no known descriptor"))
    }

    /// Skips a value of any size and depth. Returns its format code and its content. The code of a
    /// described value is 0.
    pub fn skip(&mut self) -> Result<(u8, Bytes)> {
        let first = self.byte()?;
        let mut code = first;
        while code == 0 {
            self.item()?;
            code = self.byte()?;
        }
        Ok((first, self.content(code)?))
    }

    fn take(&mut self, bytes: usize) -> Result<Bytes> {
        let taken = (bytes <= self.rest.len()).then(|| self.rest.split_to(bytes));
        taken.ok_or_else(|| malformed("a value is truncated"))
    }

    fn byte(&mut self) -> Result<u8> {
        self.rest
            .try_get_u8()
            .map_err(|_| malformed("a value is truncated"))
    }

    fn size(&mut self, code: u8) -> Result<usize> {
        Ok(match code & 0x10 {
            0 => self.byte()?.into(),
            _ => self.take(4)?.get_u32() as usize,
        })
    }

    fn content(&mut self, code: u8) -> Result<Bytes> {
        let bytes = match code >> 4 {
            0..=3 => return Err(malformed("unknown format code")),
            4 => 0,
            width @ 5..=9 => 1 << (width - 5),
            _ => self.size(code)?,
        };
        self.take(bytes)
    }

    fn spend(&mut self, items: usize) -> Result {
        let left = self.items_left.checked_sub(items);
        self.items_left = left.ok_or_else(|| malformed("too many values: the limit is 20,000"))?;
        Ok(())
    }

    fn nested(&mut self, levels: usize) -> Result<Item> {
        let code = self.byte()?;
        self.with_code(code, levels)
    }

    fn with_code(&mut self, code: u8, levels: usize) -> Result<Item> {
        self.spend(1)?;
        let levels = levels
            .checked_sub(1)
            .ok_or_else(|| malformed("values may be nested at most 32 deep"))?;
        if code == 0 {
            return Ok(Item::Described(Box::new((
                self.nested(levels)?,
                self.nested(levels)?,
            ))));
        }
        let content = self.content(code)?;
        if !matches!(code & !0x10, 0xc0 | 0xc1 | 0xe0) {
            return scalar(code, content);
        }
        let after = std::mem::replace(&mut self.rest, content);
        let compound = self.compound(code, levels);
        self.rest = after;
        compound
    }

    fn compound(&mut self, code: u8, levels: usize) -> Result<Item> {
        let count = self.size(code)?;
        match code & !0x10 {
            0xc0 => (0..count)
                .map(|_| self.nested(levels))
                .collect::<Result<_>>()
                .map(Item::List),
            0xc1 if count % 2 == 1 => Err(malformed("a key of a map has no value")),
            0xc1 => (0..count / 2)
                .map(|_| Ok((self.nested(levels)?, self.nested(levels)?)))
                .collect::<Result<_>>()
                .map(Item::Map),
            _ => self.array(count, levels).map(Item::Array),
        }
    }

    fn array(&mut self, count: usize, levels: usize) -> Result<Vec<Item>> {
        if count == 0 {
            return Ok(Vec::new());
        }
        let (mut code, mut descriptor) = (self.byte()?, None);
        if code == 0 {
            let before = self.rest.len();
            (descriptor, code) = (Some(self.nested(1)?), self.byte()?);
            // The copies count towards the limit, because each element gets a copy of the
            // descriptor.
            self.spend(count.saturating_mul((before - self.rest.len()) / 32))?;
        }
        if code == 0 {
            return Err(malformed("the elements of an array have two descriptors"));
        }
        let element = |_| {
            let item = self.with_code(
                code,
                levels - usize::from(descriptor.is_some() && levels > 0),
            )?;
            Ok(match &descriptor {
                Some(descriptor) => Item::Described(Box::new((descriptor.clone(), item))),
                None => item,
            })
        };
        (0..count).map(element).collect()
    }
}

/// Decodes a value that is not a collection. `content` must have the width that the format code
/// states.
fn scalar(code: u8, mut content: Bytes) -> Result<Item> {
    let text = |bytes: &[u8]| {
        String::from_utf8(bytes.to_vec()).map_err(|_| malformed("a string is not UTF-8"))
    };
    Ok(match code {
        0x40 => Item::Null,
        0x41 | 0x42 => Item::Bool(code == 0x41),
        0x43 => Item::U32(0),
        0x44 => Item::U64(0),
        0x45 => Item::List(Vec::new()),
        0x52 => Item::U32(content.get_u8().into()),
        0x53 => Item::U64(content.get_u8().into()),
        0x54 => Item::I32(content.get_i8().into()),
        0x55 => Item::I64(content.get_i8().into()),
        0x56 => Item::Bool(content.get_u8() != 0),
        0x50 => Item::U8(content.get_u8()),
        0x51 => Item::I8(content.get_i8()),
        0x60 => Item::U16(content.get_u16()),
        0x61 => Item::I16(content.get_i16()),
        0x70 => Item::U32(content.get_u32()),
        0x71 => Item::I32(content.get_i32()),
        0x72 => Item::F32(content.get_f32()),
        0x80 => Item::U64(content.get_u64()),
        0x81 => Item::I64(content.get_i64()),
        0x82 => Item::F64(content.get_f64()),
        0x83 => Item::Timestamp(content.get_i64()),
        0x73 | 0x74 | 0x84 | 0x94 | 0x98 => Item::Opaque(code, content),
        0xa0 | 0xb0 => Item::Binary(content),
        0xa1 | 0xb1 => Item::String(text(&content)?),
        0xa3 | 0xb3 => Item::Symbol(text(&content)?),
        _ => return Err(malformed("unknown format code")),
    })
}
