//! What the conversion from and to JSON needs to know about each message.
//!
//! `prost-reflect` converts only the well-known types that are strings in JSON. For whole records it
//! would recurse without limit through `Any`, print maps in random order, and name no field in errors.

use super::binary::WireType;
use super::builtin;
use super::source::shorten;
use crate::error::CodecError;
use crate::limits::DEPTH_MAX;
use prost_reflect::{Cardinality, DescriptorPool, Kind, MessageDescriptor, Syntax};
use std::collections::HashMap;

/// The layouts of all messages, by full name.
#[derive(Debug)]
pub struct Layouts(HashMap<String, Layout>);

#[derive(Debug)]
pub struct Layout {
    pub descriptor: MessageDescriptor,
    pub form: Form,
    /// With the extensions, by number.
    pub fields: Vec<Field>,
    /// The index of each field, by its name and by its JSON name.
    pub names: HashMap<String, usize>,
    /// The fields that are shown even if the record lacks them.
    pub implicit: Vec<usize>,
    pub required: Vec<usize>,
}

/// How a message looks in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Object,
    /// Like its only field: the wrappers, `Struct` and `ListValue`.
    Unwrapped,
    /// A string: `Timestamp`, `Duration` and `FieldMask`.
    Text,
    /// Any JSON value: `google.protobuf.Value`.
    Value,
    /// An object with `@type`: `google.protobuf.Any`.
    Any,
}

#[derive(Debug)]
pub struct Field {
    /// The name in the `.proto` file, or `[full.name]` for an extension.
    pub name: String,
    pub number: u32,
    pub kind: Kind,
    pub shape: Shape,
    /// Of one element.
    pub wire_type: WireType,
    pub is_packed: bool,
    /// Whether a default value differs from an absent field.
    pub has_presence: bool,
    pub oneof: Option<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Single,
    List,
    Map,
}

/// Fields and extensions have the same methods, but no common trait.
macro_rules! field {
    ($field:expr, $name:expr) => {{
        let (field, kind) = (&$field, $field.kind());
        let proto = field.field_descriptor_proto();
        let is_number = kind.wire_type() != WireType::LengthDelimited;
        // `is_packed` ignores the option if the file was text.
        let packed = proto.options.as_ref().and_then(|options| options.packed);
        let is_proto3 = field.parent_file().syntax() == Syntax::Proto3;
        Field {
            name: $name.to_owned(),
            number: field.number(),
            shape: match field.cardinality() {
                Cardinality::Repeated if field.is_map() => Shape::Map,
                Cardinality::Repeated => Shape::List,
                _ => Shape::Single,
            },
            wire_type: match field.is_group() {
                true => WireType::StartGroup,
                false => kind.wire_type(),
            },
            is_packed: is_number && field.is_list() && packed.unwrap_or(is_proto3),
            has_presence: field.supports_presence(),
            oneof: proto.oneof_index,
            kind,
        }
    }};
}

impl Layouts {
    pub fn new(pool: &DescriptorPool) -> Layouts {
        let layouts = pool
            .all_messages()
            .map(|m| (m.full_name().to_owned(), Layout::new(m)));
        Layouts(layouts.collect())
    }

    pub fn of(&self, message: &MessageDescriptor) -> &Layout {
        &self.0[message.full_name()]
    }

    /// The message that the `@type` of an `Any` names, if the schema knows it.
    pub fn by_url(&self, url: &str) -> Option<&Layout> {
        self.0.get(url.rsplit('/').next()?)
    }
}

impl Layout {
    fn new(message: MessageDescriptor) -> Layout {
        let mut fields: Vec<Field> = message.fields().map(|f| field!(f, f.name())).collect();
        fields.extend(message.extensions().map(|e| field!(e, e.json_name())));
        fields.sort_by_key(|field| field.number);
        let (mut names, mut implicit, mut required) = (HashMap::new(), Vec::new(), Vec::new());
        for (index, field) in fields.iter().enumerate() {
            // A field's own name takes precedence over the JSON name of another.
            names.insert(field.name.clone(), index);
            let Some(own) = message.get_field(field.number) else {
                continue;
            };
            names.entry(own.json_name().to_owned()).or_insert(index);
            implicit.extend((!field.has_presence).then_some(index));
            required.extend(own.is_required().then_some(index));
        }
        let form = match message.name() {
            _ if !builtin::is_well_known(message.parent_file().name()) => Form::Object,
            "Any" => Form::Any,
            "Value" => Form::Value,
            "Timestamp" | "Duration" | "FieldMask" => Form::Text,
            "Struct" | "ListValue" => Form::Unwrapped,
            _ if message.parent_file().name().ends_with("/wrappers.proto") => Form::Unwrapped,
            _ => Form::Object,
        };
        Layout {
            descriptor: message,
            form,
            fields,
            names,
            implicit,
            required,
        }
    }
}

/// Whether the type is `google.protobuf.NullValue`, whose only value is `null` in JSON.
pub fn is_null_value(kind: &Kind) -> bool {
    (kind.as_enum()).is_some_and(|e| e.full_name() == "google.protobuf.NullValue")
}

/// An error that gathers the path of its field while it is returned.
pub struct Failure {
    /// The innermost part first.
    path: Vec<String>,
    reason: String,
}

impl<T: Into<String>> From<T> for Failure {
    fn from(reason: T) -> Failure {
        Failure {
            path: Vec::new(),
            reason: reason.into(),
        }
    }
}

impl Failure {
    pub fn in_field(mut self, name: &str) -> Failure {
        self.path.push(format!(".{name}"));
        self
    }

    pub fn in_element(mut self, key: impl std::fmt::Debug) -> Failure {
        self.path.push(format!("[{key:?}]"));
        self
    }

    pub fn in_record(self, message: &MessageDescriptor) -> CodecError {
        let path: String = self.path.into_iter().rev().collect();
        let (path, reason) = (shorten(path), shorten(self.reason));
        CodecError(format!("{}{path}: {reason}", message.name()))
    }
}

/// The depth within one more object or array.
pub fn deeper(depth: usize) -> Result<usize, Failure> {
    if depth == DEPTH_MAX {
        return Err(format!("the record is nested deeper than {DEPTH_MAX} levels").into());
    }
    Ok(depth + 1)
}
