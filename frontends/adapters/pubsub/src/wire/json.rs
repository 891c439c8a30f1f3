//! Converts between Protobuf and its JSON mapping by reflection, which needs no code per message.

use crate::status::{Result, invalid, require};
use percent_encoding::percent_decode_str;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};
use serde_json::{Map, Value as Json};
use std::sync::LazyLock;
use tidelog_messaging::json::{count_values, tree_bytes};

const FILE: &str = "pubsub.proto";
/// The maximum number of JSON values in a request, which is more than the largest publish has. It
/// is limited because parsed values take far more memory than their text.
const VALUES_MAX: usize = 120_000;

struct Source;

impl FileResolver for Source {
    fn open_file(&self, name: &str) -> std::result::Result<File, protox::Error> {
        match name {
            FILE => File::from_source(name, include_str!("pubsub.proto")),
            _ => GoogleFileResolver::new().open_file(name),
        }
    }
}

pub(super) fn compile() -> Compiler {
    let mut compiler = Compiler::with_file_resolver(Source);
    compiler.open_file(FILE).expect("the definitions are valid");
    compiler
}

fn descriptor(message: &str) -> MessageDescriptor {
    static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| compile().descriptor_pool());
    POOL.get_message_by_name(&format!("pubsub.{message}"))
        .expect("the message is defined")
}

fn camel_case(text: &str) -> String {
    let mut words = text.split('_');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for mut characters in words.map(str::chars) {
        joined.extend(characters.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(characters);
    }
    joined
}

fn check_count(body: &[u8]) -> Result<()> {
    require(
        count_values(body) <= VALUES_MAX,
        "the request has too many JSON values",
    )
}

/// Estimates the memory that [`to_protobuf`] needs, including the body itself.
pub fn memory_bytes(body: &[u8]) -> Result<usize> {
    check_count(body).map(|()| 2 * body.len() + tree_bytes(body))
}

/// Encodes the message whose fields are in a request's body and query. Other parameters of the
/// query, such as `$alt`, are ignored.
pub fn to_protobuf(message: &str, body: &[u8], query: &str) -> Result<Vec<u8>> {
    check_count(body)?;
    let malformed = |error| invalid(format!("invalid JSON payload: {error}"));
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let mut fields = match body.trim_ascii() {
        [] => Map::new(),
        body => serde_json::from_slice(body).map_err(malformed)?,
    };
    if message == "CreateSchemaRequest" {
        // The body of this request is only its field `schema`.
        fields = Map::from_iter([("schema".to_owned(), fields.into())]);
    }
    let descriptor = descriptor(message);
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        let name = camel_case(name);
        if let Some(field) = descriptor.get_field_by_json_name(&name) {
            let text = percent_decode_str(value).decode_utf8_lossy();
            let value = match (field.kind(), text.parse::<i32>()) {
                (Kind::Enum(_), Ok(number)) => number.into(),
                _ => text.into(),
            };
            fields.insert(name, value);
        }
    }
    for name in ["updateMask", "update_mask"] {
        if let Some(Json::String(paths)) = fields.get_mut(name) {
            *paths = camel_case(paths);
        }
    }
    let message = DynamicMessage::deserialize(descriptor, Json::Object(fields));
    Ok(message.map_err(malformed)?.encode_to_vec())
}

pub fn from_protobuf(message: &str, encoded: &[u8]) -> Result<Vec<u8>> {
    let message = DynamicMessage::decode(descriptor(message), encoded)?;
    serde_json::to_vec(&message).map_err(|error| invalid(error.to_string()))
}
