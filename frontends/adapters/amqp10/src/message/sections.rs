//! Decodes and encodes the sections of a message (part 3, section 3.2). The body of a message that
//! is only passed on is never decoded.

use crate::codec::descriptor::*;
use crate::codec::{Decoder, Item};
use crate::error::{DECODE_ERROR, Result, fault};
use bytes::{BufMut as _, Bytes};

/// The maximum number of sections in a body, which is about the number of the shortest events that
/// fit in a batch of 1 MiB.
const SECTIONS_MAX: usize = 100_000;

/// The kind of content that [`Sections::body`] holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum BodyKind {
    /// The content of the only data section.
    #[default]
    Data,
    /// The content of a value section that is a string.
    Text,
    /// The content of a value section that is a binary.
    Binary,
    /// Any number of encoded sections.
    Encoded,
}

/// The sections of a message. An absent section is null.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sections {
    pub header: Item,
    pub delivery_annotations: Item,
    pub annotations: Item,
    pub properties: Item,
    pub application_properties: Item,
    pub body_kind: BodyKind,
    pub body: Bytes,
    pub footer: Item,
}

impl Sections {
    pub fn with_value(value: Item) -> Sections {
        Sections {
            body_kind: BodyKind::Encoded,
            body: Item::described(AMQP_VALUE, value).to_vec().into(),
            ..Sections::default()
        }
    }

    pub fn decode(bytes: &Bytes) -> Result<Sections> {
        let mut sections = Sections {
            body_kind: BodyKind::Encoded,
            ..Sections::default()
        };
        let (mut decoder, mut body) = (Decoder::new(bytes.clone()), None);
        while !decoder.rest.is_empty() {
            let start = bytes.len() - decoder.rest.len();
            let slot = match decoder.section()? {
                HEADER => &mut sections.header,
                DELIVERY_ANNOTATIONS => &mut sections.delivery_annotations,
                MESSAGE_ANNOTATIONS => &mut sections.annotations,
                PROPERTIES => &mut sections.properties,
                APPLICATION_PROPERTIES => &mut sections.application_properties,
                FOOTER => &mut sections.footer,
                section @ DATA..=AMQP_VALUE if body.is_none_or(|(_, end)| end == start) => {
                    let ((code, content), end) =
                        (decoder.skip()?, bytes.len() - decoder.rest.len());
                    let first = body.map_or(start, |(first, _)| first);
                    (sections.body_kind, sections.body) =
                        match (body.replace((first, end)), section, code) {
                            (None, DATA, 0xa0 | 0xb0) => (BodyKind::Data, content),
                            (None, AMQP_VALUE, 0xa0 | 0xb0) => (BodyKind::Binary, content),
                            (None, AMQP_VALUE, 0xa1 | 0xb1) => (BodyKind::Text, content),
                            _ => (BodyKind::Encoded, bytes.slice(first..end)),
                        };
                    continue;
                }
                _ => {
                    return Err(fault(
                        DECODE_ERROR,
                        "a section of the message is unknown or misplaced",
                    ));
                }
            };
            *slot = decoder.item()?;
        }
        Ok(sections)
    }

    /// Estimates the memory of the decoded sections. The body is not included, because it shares
    /// the bytes of the encoded message.
    pub fn memory_bytes(&self) -> usize {
        let all = [
            &self.header,
            &self.delivery_annotations,
            &self.annotations,
            &self.properties,
            &self.application_properties,
            &self.footer,
        ];
        all.into_iter().map(Item::memory_bytes).sum()
    }

    /// Returns the values of the body's sections.
    pub fn values(&self) -> Result<Vec<Item>> {
        if self.body_kind != BodyKind::Encoded {
            return Ok(vec![Item::Binary(self.body.clone())]);
        }
        let (mut decoder, mut values) = (Decoder::new(self.body.clone()), Vec::new());
        while !decoder.rest.is_empty() {
            if values.len() == SECTIONS_MAX {
                return Err(fault(
                    DECODE_ERROR,
                    format!("a batch may have at most {SECTIONS_MAX} messages"),
                ));
            }
            values.push(match decoder.section()? {
                DATA => Item::Binary(decoder.skip()?.1),
                _ => decoder.item()?,
            });
        }
        Ok(values)
    }

    /// Returns the body of a request as one value.
    pub fn value(&self) -> Result<Item> {
        Ok(self.values()?.pop().unwrap_or_default())
    }

    /// Adds or replaces a message annotation.
    pub fn annotate(&mut self, name: &str, value: Item) {
        let mut entries = match std::mem::take(&mut self.annotations) {
            Item::Map(entries) => entries,
            _ => Vec::new(),
        };
        entries.retain(|(key, _)| key.text() != Some(name));
        entries.push((Item::symbol(name), value));
        self.annotations = Item::Map(entries);
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.body.len() + 320);
        let put = |code: u64, item: &Item, out: &mut Vec<u8>| {
            if !item.is_null() {
                out.extend([0, 0x53, code as u8]);
                item.encode(out);
            }
        };
        put(HEADER, &self.header, &mut out);
        put(DELIVERY_ANNOTATIONS, &self.delivery_annotations, &mut out);
        put(MESSAGE_ANNOTATIONS, &self.annotations, &mut out);
        put(PROPERTIES, &self.properties, &mut out);
        put(
            APPLICATION_PROPERTIES,
            &self.application_properties,
            &mut out,
        );
        let start = match self.body_kind {
            BodyKind::Data => Some((DATA, 0xb0)),
            BodyKind::Binary => Some((AMQP_VALUE, 0xb0)),
            BodyKind::Text => Some((AMQP_VALUE, 0xb1)),
            BodyKind::Encoded => None,
        };
        if let Some((section, code)) = start {
            out.extend([0, 0x53, section as u8, code]);
            out.put_u32(self.body.len() as u32);
        }
        out.extend_from_slice(&self.body);
        put(FOOTER, &self.footer, &mut out);
        out.into()
    }
}
