//! Protocol Buffers: proto2 and proto3, as `.proto` text or as a `FileDescriptorProto` in Base64.
//!
//! `protox` parses the text and `prost-reflect` resolves names and options. Both trust their input,
//! so [`source`] and [`check`] first reject whatever would make them panic or work for long.

mod binary;
mod builtin;
mod check;
mod compatibility;
mod decode;
mod encode;
mod fingerprint;
mod indexes;
mod layout;
mod lexer;
mod limits;
mod link;
mod options;
mod order;
mod print;
mod source;

pub use fingerprint::fingerprint;

use crate::Dependency;
use crate::error::{CodecError, Incompatibility, SchemaError};
use crate::limits::SCHEMA_BYTES_MAX;
use base64::prelude::{BASE64_STANDARD, Engine};
use layout::Layouts;
use link::File;
use order::Order;
use source::Source;
use std::sync::OnceLock;

#[derive(Debug)]
pub struct Schema {
    text: String,
    file: File,
    /// Built for the first record.
    layouts: OnceLock<Layouts>,
}

impl Schema {
    pub fn parse(text: &str, dependencies: &[Dependency<'_>]) -> Result<Schema, SchemaError> {
        let mut text = text.replace("\r\n", "\n");
        let source = Source::read(&text)?;
        let is_descriptor = source.encoded.is_some();
        let mut file = link::link(source, dependencies)?;
        if is_descriptor {
            // A registry stores the text, so the text is what must be valid.
            text = print::print_exactly(&file)?;
            file = Source::read(&text)
                .and_then(|source| link::link(source, dependencies))
                .map_err(|error| source::within("the descriptor as .proto text", error))?;
        }
        Ok(Schema {
            text,
            file,
            layouts: OnceLock::new(),
        })
    }

    pub fn text(&self) -> String {
        self.text.clone()
    }

    pub fn normalized_text(&self) -> String {
        let text = print::print(&self.file, Order::Normalized);
        // Full type names can make the text too long to be parsed again.
        if text.len() > SCHEMA_BYTES_MAX {
            return self.text();
        }
        text
    }

    pub fn identity(&self) -> String {
        print::print(&self.file, Order::Identity)
    }

    pub fn serialized(&self) -> String {
        BASE64_STANDARD.encode(self.file.encode())
    }

    pub fn record_names(&self) -> Vec<String> {
        let messages = self.file.messages();
        messages.iter().map(|m| m.full_name().to_owned()).collect()
    }

    pub fn check_reads(&self, writer: &Schema) -> Result<Vec<Incompatibility>, SchemaError> {
        compatibility::check_reads(&self.file, &writer.file)
    }

    pub fn decode(&self, body: &[u8]) -> Result<String, CodecError> {
        let (candidates, body) = indexes::read(&self.file.descriptor, body)?;
        decode::decode(self.layouts(), &candidates, body)
    }

    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, CodecError> {
        let message = indexes::find(&self.file.descriptor, message)?;
        let mut body = indexes::write(&message);
        encode::encode(self.layouts(), &message, json, &mut body)?;
        Ok(body)
    }

    pub fn check_binary(&self, body: &[u8]) -> Result<(), CodecError> {
        let message = indexes::find(&self.file.descriptor, None)?;
        decode::check(self.layouts(), &message, body)
    }

    fn layouts(&self) -> &Layouts {
        let pool = self.file.descriptor.parent_pool();
        self.layouts.get_or_init(|| Layouts::new(pool))
    }
}
