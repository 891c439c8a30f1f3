//! The content header, which carries a message's size and properties.

use super::DecodeError;
use super::field::{Reader, Writer};
use tidelog_messaging::Table;

/// The id of the class `basic`, which is the only class that has content.
pub(super) const BASIC: u16 = 60;

macro_rules! properties {
    ($($(#[$doc:meta])* $bit:literal $name:ident: $type:ty,)*) => {
        /// The properties of the class `basic`. The strings are kept as bytes, because clients put
        /// arbitrary bytes into them.
        #[derive(Debug, Clone, Default, PartialEq)]
        pub struct Properties {
            $($(#[$doc])* pub $name: Option<$type>,)*
        }

        impl Properties {
            /// Decodes the flags and the values that follow them.
            pub fn decode(bytes: &[u8]) -> Result<Properties, DecodeError> {
                let mut reader = Reader::new(bytes);
                let flags: u16 = reader.read()?;
                let properties = Properties {
                    $($name: (flags & (1 << $bit) != 0).then(|| reader.read()).transpose()?,)*
                };
                reader.finish().map(|()| properties)
            }

            pub fn encode(&self, out: &mut Vec<u8>) {
                self.write(&mut Writer::new(out));
            }

            pub(super) fn write(&self, writer: &mut Writer<'_>) {
                writer.write(&($((u16::from(self.$name.is_some()) << $bit))|*));
                $(if let Some(value) = &self.$name {
                    writer.write(value);
                })*
            }
        }
    };
}

properties! {
    15 content_type: Vec<u8>,
    14 content_encoding: Vec<u8>,
    13 headers: Table,
    /// The delivery mode, in which 2 means persistent.
    12 delivery_mode: u8,
    11 priority: u8,
    10 correlation_id: Vec<u8>,
    9 reply_to: Vec<u8>,
    /// The time to live in milliseconds, as decimal digits.
    8 expiration: Vec<u8>,
    7 message_id: Vec<u8>,
    /// The time of the message, in seconds since the Unix epoch.
    6 timestamp: u64,
    /// The property `type`.
    5 kind: Vec<u8>,
    4 user_id: Vec<u8>,
    3 app_id: Vec<u8>,
    2 cluster_id: Vec<u8>,
}

/// The payload of a header frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContentHeader<'a> {
    pub body_bytes: u64,
    /// The encoded properties, which [`Properties::decode`] reads.
    pub properties: &'a [u8],
}

impl ContentHeader<'_> {
    pub fn decode(payload: &[u8]) -> Result<ContentHeader<'_>, DecodeError> {
        let (fixed, properties) = payload.split_at_checked(12).ok_or(DecodeError::Truncated)?;
        let mut reader = Reader::new(fixed);
        let (class, _weight): (u16, u16) = (reader.read()?, reader.read()?);
        if class != BASIC {
            return Err(DecodeError::ContentClass(class));
        }
        Ok(ContentHeader {
            body_bytes: reader.read()?,
            properties,
        })
    }
}
