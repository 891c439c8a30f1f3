//! The basic types of the wire format: reason codes, integers and strings.

use bytes::Bytes;

/// A reason code of MQTT 5. In a SUBACK, the codes 0 to 2 state the granted QoS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reason(pub u8);

impl Reason {
    pub const SUCCESS: Reason = Reason(0);
    pub const NO_SUBSCRIPTION: Reason = Reason(0x11);
    pub const UNSPECIFIED: Reason = Reason(0x80);
    pub const MALFORMED: Reason = Reason(0x81);
    pub const PROTOCOL_ERROR: Reason = Reason(0x82);
    pub const IMPLEMENTATION_SPECIFIC: Reason = Reason(0x83);
    pub const UNSUPPORTED_VERSION: Reason = Reason(0x84);
    pub const INVALID_CLIENT_ID: Reason = Reason(0x85);
    pub const BAD_CREDENTIALS: Reason = Reason(0x86);
    pub const NOT_AUTHORIZED: Reason = Reason(0x87);
    pub const UNAVAILABLE: Reason = Reason(0x88);
    pub const BUSY: Reason = Reason(0x89);
    pub const SHUTTING_DOWN: Reason = Reason(0x8b);
    pub const BAD_AUTHENTICATION_METHOD: Reason = Reason(0x8c);
    pub const KEEP_ALIVE_TIMEOUT: Reason = Reason(0x8d);
    pub const TAKEN_OVER: Reason = Reason(0x8e);
    pub const INVALID_FILTER: Reason = Reason(0x8f);
    pub const INVALID_TOPIC: Reason = Reason(0x90);
    pub const UNKNOWN_PACKET_ID: Reason = Reason(0x92);
    pub const RECEIVE_MAXIMUM_EXCEEDED: Reason = Reason(0x93);
    pub const INVALID_ALIAS: Reason = Reason(0x94);
    pub const TOO_LARGE: Reason = Reason(0x95);
    pub const QUOTA_EXCEEDED: Reason = Reason(0x97);
    pub const ADMINISTRATIVE_ACTION: Reason = Reason(0x98);

    pub fn is_error(self) -> bool {
        self.0 >= 0x80
    }

    /// Converts the reason code to the return code of a CONNACK before version 5.
    pub fn return_code(self) -> Reason {
        Reason(match self {
            Reason::SUCCESS => 0,
            Reason::UNSUPPORTED_VERSION => 1,
            Reason::INVALID_CLIENT_ID => 2,
            Reason::BAD_CREDENTIALS => 4,
            Reason::NOT_AUTHORIZED | Reason::INVALID_TOPIC => 5,
            _ => 3,
        })
    }
}

/// Returns whether MQTT can carry the string. A receiver may disconnect when it sees a control
/// character or a non-character, so a message that contains one could block a subscriber's session
/// permanently.
pub fn is_text(text: &str) -> bool {
    let is_disallowed = |c: char| {
        c.is_control() || matches!(c, '\u{fdd0}'..='\u{fdef}') || c as u32 & 0xfffe == 0xfffe
    };
    text.len() <= usize::from(u16::MAX) && !text.contains(is_disallowed)
}

pub fn require(condition: bool, otherwise: Reason) -> Result<(), Reason> {
    condition.then_some(()).ok_or(otherwise)
}

/// Decodes a variable byte integer. Returns its value and its length in bytes, or `None` if it is
/// incomplete.
pub fn varint(bytes: &[u8]) -> Result<Option<(usize, usize)>, Reason> {
    let mut value = 0;
    for (index, byte) in bytes.iter().take(4).enumerate() {
        value |= usize::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            return Ok(Some((value, index + 1)));
        }
    }
    require(bytes.len() < 4, Reason::MALFORMED).map(|()| None)
}

/// A reader of the bytes of a packet that have not been decoded yet.
pub struct Reader(pub Bytes);

impl Reader {
    pub fn take(&mut self, length: usize) -> Result<Bytes, Reason> {
        require(length <= self.0.len(), Reason::MALFORMED)?;
        Ok(self.0.split_to(length))
    }

    pub fn integer(&mut self, width: usize) -> Result<u32, Reason> {
        Ok(self
            .take(width)?
            .iter()
            .fold(0, |value, byte| value << 8 | u32::from(*byte)))
    }

    pub fn u8(&mut self) -> Result<u8, Reason> {
        Ok(self.integer(1)? as u8)
    }

    pub fn u16(&mut self) -> Result<u16, Reason> {
        Ok(self.integer(2)? as u16)
    }

    pub fn varint(&mut self) -> Result<usize, Reason> {
        let (value, length) = varint(&self.0)?.ok_or(Reason::MALFORMED)?;
        self.take(length).map(|_| value)
    }

    pub fn binary(&mut self) -> Result<Bytes, Reason> {
        let length = self.u16()?;
        self.take(length.into())
    }

    pub fn text(&mut self) -> Result<String, Reason> {
        let text = String::from_utf8(self.binary()?.to_vec()).ok();
        text.filter(|text| is_text(text)).ok_or(Reason::MALFORMED)
    }
}

pub fn put_varint(mut value: usize, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends `bytes` with a length prefix of two bytes. The caller must pass fewer than 65,536 bytes.
pub fn put_binary(bytes: impl AsRef<[u8]>, out: &mut Vec<u8>) {
    out.extend((bytes.as_ref().len() as u16).to_be_bytes());
    out.extend_from_slice(bytes.as_ref());
}

/// Inserts the length of `out[start..]` at `start`, as a variable byte integer.
pub fn insert_length(start: usize, out: &mut Vec<u8>) {
    let end = out.len();
    put_varint(end - start, out);
    let width = out.len() - end;
    out[start..].rotate_right(width);
}
