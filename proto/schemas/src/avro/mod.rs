//! Apache Avro.
#![allow(unused_variables)]

use crate::Dependency;
use crate::error::{CodecError, Incompatibility, SchemaError};

#[derive(Debug)]
pub struct Schema;

impl Schema {
    pub fn parse(text: &str, dependencies: &[Dependency<'_>]) -> Result<Schema, SchemaError> {
        unimplemented!()
    }
    pub fn text(&self) -> String {
        unimplemented!()
    }
    pub fn normalized_text(&self) -> String {
        unimplemented!()
    }
    pub fn record_names(&self) -> Vec<String> {
        unimplemented!()
    }
    pub fn check_reads(&self, writer: &Schema) -> Result<Vec<Incompatibility>, SchemaError> {
        unimplemented!()
    }
    pub fn decode(&self, body: &[u8]) -> Result<String, CodecError> {
        unimplemented!()
    }
    pub fn encode(&self, json: &str) -> Result<Vec<u8>, CodecError> {
        unimplemented!()
    }
    pub fn resolved_text(&self) -> String {
        unimplemented!()
    }
}

pub fn fingerprint(text: &str) -> u64 {
    unimplemented!()
}
