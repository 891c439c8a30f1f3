//! Builds responses from small buffers and slices of the log, so that records are not copied.

use crate::wire::response::{EncodedResponse, finish};
use bytes::{BufMut, BytesMut};
use tidelog_broker_metadata::metadata::BrokerMeta;
use tidelog_storage::log::Outgoing;

/// The chunks written so far, and the buffer for the next fields.
pub struct ResponseBuffer {
    pub flexible: bool,
    first: Option<BytesMut>,
    chunks: Vec<Outgoing>,
    pub buffer: BytesMut,
}

impl ResponseBuffer {
    /// `buffer` holds the start of the response. `flexible` selects compact lengths and tagged
    /// fields.
    pub fn new(buffer: BytesMut, flexible: bool) -> ResponseBuffer {
        ResponseBuffer {
            flexible,
            first: None,
            chunks: Vec::new(),
            buffer,
        }
    }

    pub fn varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.buffer.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.buffer.put_u8(value as u8);
    }

    /// Writes the length of an array or of bytes. `None` is null.
    pub fn length(&mut self, length: Option<usize>) {
        if self.flexible {
            self.varint(length.map_or(0, |l| l as u32 + 1));
        } else {
            self.buffer.put_i32(length.map_or(-1, |l| l as i32));
        }
    }

    pub fn string(&mut self, text: &str) {
        if self.flexible {
            self.varint(text.len() as u32 + 1);
        } else {
            self.buffer.put_i16(text.len() as i16);
        }
        self.buffer.put_slice(text.as_bytes());
    }

    /// Writes a nullable string. Only for flexible versions.
    pub fn string_or_null(&mut self, text: Option<&str>) {
        match text {
            Some(text) => self.string(text),
            None => self.varint(0),
        }
    }

    pub fn no_tags(&mut self) {
        if self.flexible {
            self.buffer.put_u8(0);
        }
    }

    /// Appends record batches without copying them.
    pub fn records(&mut self, records: Vec<Outgoing>) {
        let bytes = records.iter().map(|slice| slice.len()).sum();
        self.length(Some(bytes));
        for slice in records {
            self.push_slice(slice);
        }
    }

    /// Appends a slice without copying it, after the contents of the buffer.
    fn push_slice(&mut self, chunk: Outgoing) {
        match &self.first {
            Some(_) if self.buffer.is_empty() => {}
            Some(_) => self.chunks.push(self.buffer.split().freeze().into()),
            None => self.first = Some(self.buffer.split()),
        }
        self.chunks.push(chunk);
    }

    /// Writes broker addresses. Only for flexible versions.
    pub fn endpoints(&mut self, endpoints: &[BrokerMeta]) {
        self.length(Some(endpoints.len()));
        for broker in endpoints {
            self.buffer.put_i32(broker.id.0);
            self.string(&broker.host);
            self.buffer.put_i32(i32::from(broker.port));
            self.string_or_null(broker.rack.as_deref());
            self.no_tags();
        }
    }

    pub fn finish(mut self) -> EncodedResponse {
        match self.first {
            Some(first) => {
                if !self.buffer.is_empty() {
                    self.chunks.push(self.buffer.freeze().into());
                }
                finish(first, self.chunks)
            }
            None => finish(self.buffer, self.chunks),
        }
    }
}
