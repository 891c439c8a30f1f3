//! Decodes a client's frames in place, and encodes the server's.

const CONTINUATION: u8 = 0;
pub const TEXT: u8 = 1;
pub const BINARY: u8 = 2;
pub const CLOSE: u8 = 8;
pub const PING: u8 = 9;
pub const PONG: u8 = 10;
const FINAL: u8 = 0x80;
const MASKED: u8 = 0x80;
const CONTROL_BYTES_MAX: u64 = 125;

/// The status codes of a close frame.
pub const NORMAL_CLOSURE: u16 = 1000;
pub const PROTOCOL_ERROR: u16 = 1002;
pub const UNSUPPORTED_DATA: u16 = 1003;

/// Appends a final, unmasked frame.
pub fn encode(opcode: u8, payload: &[u8], out: &mut Vec<u8>) {
    encode_header(opcode, payload.len(), out);
    out.extend_from_slice(payload);
}

/// Appends the header of a final, unmasked frame whose payload has `length` bytes.
pub fn encode_header(opcode: u8, length: usize, out: &mut Vec<u8>) {
    out.push(FINAL | opcode);
    match u16::try_from(length) {
        Ok(length @ ..126) => out.push(length as u8),
        Ok(length) => {
            out.push(126);
            out.extend(length.to_be_bytes());
        }
        Err(_) => {
            out.push(127);
            out.extend((length as u64).to_be_bytes());
        }
    }
}

#[derive(Default)]
pub struct Decoder {
    has_text: bool,
    /// The incomplete header, or the payload so far of a control frame.
    partial: Vec<u8>,
    opcode: u8,
    /// Rotated, so that the first byte applies to the next byte of the payload.
    mask: [u8; 4],
    remaining: u64,
    is_in_message: bool,
    /// The payload of the latest ping, until the caller takes it.
    pub ping: Option<Vec<u8>>,
    /// The status with which the server must close. Later input is ignored.
    pub closed: Option<u16>,
}

impl Decoder {
    pub fn new(has_text: bool) -> Decoder {
        Decoder {
            has_text,
            ..Decoder::default()
        }
    }

    /// Consumes the next bytes of the stream, moves the payload of data frames to the front, and
    /// returns its length.
    pub fn decode(&mut self, bytes: &mut [u8]) -> usize {
        let (mut read, mut written) = (0, 0);
        while read < bytes.len() && self.closed.is_none() {
            if self.remaining == 0 {
                self.partial.push(bytes[read]);
                read += 1;
                if self.begin_frame().is_none() {
                    continue;
                }
            }
            let count = self.remaining.min((bytes.len() - read) as u64) as usize;
            let part = read..read + count;
            for (index, byte) in bytes[part.clone()].iter_mut().enumerate() {
                *byte ^= self.mask[index % 4];
            }
            self.mask.rotate_left(count % 4);
            self.remaining -= count as u64;
            read += count;
            if self.opcode < CLOSE {
                bytes.copy_within(part, written);
                written += count;
                continue;
            }
            self.partial.extend_from_slice(&bytes[part]);
            match self.opcode {
                _ if self.remaining > 0 => {}
                CLOSE => self.closed = Some(NORMAL_CLOSURE),
                PING => self.ping = Some(std::mem::take(&mut self.partial)),
                _ => self.partial.clear(),
            }
        }
        written
    }

    /// `None` if the header is incomplete or invalid.
    fn begin_frame(&mut self) -> Option<()> {
        let (&[first, second], rest) = self.partial.split_first_chunk()?;
        if second & MASKED == 0 {
            self.closed = Some(PROTOCOL_ERROR);
            return None;
        }
        let (length, mask) = match second & !MASKED {
            126 => (u16::from_be_bytes(*rest.first_chunk()?).into(), &rest[2..]),
            127 => (u64::from_be_bytes(*rest.first_chunk()?), &rest[8..]),
            length => (length.into(), rest),
        };
        self.mask = *mask.first_chunk()?;
        self.partial.clear();
        // The reserved bits make the opcode unknown.
        (self.opcode, self.remaining) = (first & !FINAL, length);
        let is_final = first & FINAL != 0;
        match (self.opcode, self.is_in_message) {
            (TEXT, _) if !self.has_text => self.closed = Some(UNSUPPORTED_DATA),
            (TEXT | BINARY, false) | (CONTINUATION, true) => self.is_in_message = !is_final,
            (CLOSE | PING | PONG, _) if is_final && length <= CONTROL_BYTES_MAX => {}
            _ => self.closed = Some(PROTOCOL_ERROR),
        }
        self.closed.is_none().then_some(())
    }
}
