//! Prints options and constants.

use super::binary::{Raw, Reader};
use prost_reflect::{
    DescriptorPool, DynamicMessage, ExtensionDescriptor, FileDescriptor, Kind, MessageDescriptor,
    ReflectMessage, Value,
};
use std::collections::{HashMap, HashSet};
use std::fmt::Write;

/// Prints the options of one file.
pub struct Options<'a> {
    file: &'a FileDescriptor,
    /// Built for the first custom option.
    inner_names: Option<HashSet<String>>,
    /// The encoded options of each extension range, by path. Built for the first such range.
    ranges: Option<HashMap<Vec<i32>, Vec<u8>>>,
    /// An option that no visible file defines, and that was therefore left out.
    pub unknown: Option<String>,
}

impl<'a> Options<'a> {
    pub fn new(file: &'a FileDescriptor) -> Options<'a> {
        Options {
            file,
            inner_names: None,
            ranges: None,
            unknown: None,
        }
    }

    /// Each option as `name = value`: the standard ones and then the custom ones, by number.
    pub fn assignments(&mut self, options: &DynamicMessage) -> Vec<String> {
        self.note_unknown(options);
        let standard = options
            .fields()
            .map(|(f, v)| (f.name().to_owned(), f.kind(), v));
        let mut all: Vec<_> = standard.collect();
        for (extension, value) in options.extensions() {
            all.push((self.name(&extension), extension.kind(), value));
        }
        let mut assignments = Vec::new();
        for (name, kind, value) in all {
            for element in value.as_list().unwrap_or(std::slice::from_ref(value)) {
                // Outside braces `protox` knows no name for infinity.
                assignments.push(match self.value(&kind, element).as_str() {
                    "inf" if kind.as_enum().is_none() => format!("{name} = 1e999"),
                    "-inf" => format!("{name} = -1e999"),
                    text => format!("{name} = {text}"),
                });
            }
        }
        assignments
    }

    /// The options of an extension range, for which `prost-reflect` has no accessor.
    pub fn of_range(&mut self, message: &MessageDescriptor, index: usize) -> Vec<String> {
        let ranges = self.ranges.get_or_insert_with(|| {
            let mut ranges = HashMap::new();
            find_range_options(&self.file.encode_to_vec(), &mut Vec::new(), &mut ranges);
            ranges
        });
        let name = "google.protobuf.ExtensionRangeOptions";
        let descriptor = (self.file.parent_pool().get_message_by_name(name))
            .or_else(|| DescriptorPool::global().get_message_by_name(name));
        let encoded = ranges.get(&[message.path(), &[5, index as i32]].concat());
        let options = descriptor.zip(encoded);
        let options = options.and_then(|(d, bytes)| DynamicMessage::decode(d, &bytes[..]).ok());
        options.map_or(Vec::new(), |options| self.assignments(&options))
    }

    pub fn value(&mut self, kind: &Kind, value: &Value) -> String {
        match value {
            Value::Bool(value) => value.to_string(),
            Value::I32(value) => value.to_string(),
            Value::I64(value) => value.to_string(),
            Value::U32(value) => value.to_string(),
            Value::U64(value) => value.to_string(),
            Value::F32(value) => format!("{value:?}").to_lowercase(),
            Value::F64(value) => format!("{value:?}").to_lowercase(),
            Value::String(text) => quote(text),
            Value::Bytes(bytes) => {
                let mut out = String::from('"');
                bytes.iter().for_each(|byte| escape(*byte, &mut out));
                out + "\""
            }
            Value::EnumNumber(number) => (kind.as_enum().and_then(|e| e.get_value(*number)))
                .map_or(number.to_string(), |value| value.name().to_owned()),
            Value::Message(message) => self.message(message),
            Value::List(values) => {
                let values: Vec<String> = values.iter().map(|v| self.value(kind, v)).collect();
                format!("[{}]", values.join(", "))
            }
            Value::Map(entries) => {
                let field = kind.as_message().map(|entry| entry.map_entry_value_field());
                let kind = field.map_or(Kind::Bytes, |field| field.kind());
                let mut texts = Vec::new();
                for (key, value) in entries {
                    let key = self.value(&Kind::String, &key.clone().into());
                    let value = self.value(&kind, value);
                    texts.push(format!("{{ key: {key}, value: {value} }}"));
                }
                texts.sort();
                format!("[{}]", texts.join(", "))
            }
        }
    }

    fn message(&mut self, message: &DynamicMessage) -> String {
        self.note_unknown(message);
        let mut fields = Vec::new();
        for (field, value) in message.fields() {
            let kind = field.kind();
            let group = kind.as_message().filter(|_| field.is_group());
            let name = group.map_or(field.name(), |group| group.name());
            fields.push(format!("{name}: {}", self.value(&kind, value)));
        }
        for (extension, value) in message.extensions() {
            let value = self.value(&extension.kind(), value);
            fields.push(format!("[{}]: {value}", extension.full_name()));
        }
        if fields.is_empty() {
            return "{}".to_owned();
        }
        format!("{{ {} }}", fields.join(", "))
    }

    /// Confluent's clients recognise their options only without a leading dot, so a name gets one
    /// only if an inner scope might hide it.
    fn name(&mut self, extension: &ExtensionDescriptor) -> String {
        let inner_names = (self.inner_names).get_or_insert_with(|| inner_names(self.file));
        let name = extension.full_name();
        let first = name.split('.').next().unwrap_or_default();
        let dot = if inner_names.contains(first) { "." } else { "" };
        format!("({dot}{name})")
    }

    fn note_unknown(&mut self, message: &DynamicMessage) {
        if let Some(field) = message.unknown_fields().next() {
            let descriptor = message.descriptor();
            let name = descriptor.full_name();
            self.unknown = Some(format!("field {} of {name}", field.number()));
        }
    }
}

/// The names of the scopes and extensions that are themselves within a scope.
fn inner_names(file: &FileDescriptor) -> HashSet<String> {
    let pool = file.parent_pool();
    let mut names = HashSet::new();
    let mut add = |full_name: &str| {
        for part in full_name.split('.').skip(1) {
            if !names.contains(part) {
                names.insert(part.to_owned());
            }
        }
    };
    pool.files().for_each(|file| add(file.package_name()));
    pool.all_messages().for_each(|item| add(item.full_name()));
    pool.all_enums().for_each(|item| add(item.full_name()));
    pool.all_extensions().for_each(|item| add(item.full_name()));
    pool.services().for_each(|item| add(item.full_name()));
    names
}

/// Searches an encoded file (if `path` is empty) or message.
fn find_range_options(encoded: &[u8], path: &mut Vec<i32>, found: &mut HashMap<Vec<i32>, Vec<u8>>) {
    let (mut messages, mut ranges) = (0, 0);
    let mut reader = Reader(encoded);
    while let Some(field) = reader.field() {
        match (path.is_empty(), field) {
            (true, (tag @ 4, Raw::Bytes(message))) | (false, (tag @ 3, Raw::Bytes(message))) => {
                path.extend([tag as i32, messages]);
                find_range_options(message, path, found);
                path.truncate(path.len() - 2);
                messages += 1;
            }
            (false, (5, Raw::Bytes(range))) => {
                let mut reader = Reader(range);
                while let Some(field) = reader.field() {
                    if let (3, Raw::Bytes(options)) = field {
                        found.insert([&path[..], &[5, ranges]].concat(), options.to_vec());
                    }
                }
                ranges += 1;
            }
            _ => {}
        }
    }
}

pub fn quote(text: &str) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        if character.is_ascii() || character.is_control() {
            let mut bytes = [0; 4];
            let bytes = character.encode_utf8(&mut bytes).bytes();
            bytes.for_each(|byte| escape(byte, &mut out));
        } else {
            out.push(character);
        }
    }
    out + "\""
}

fn escape(byte: u8, out: &mut String) {
    match byte {
        b'"' | b'\\' => out.extend(['\\', byte.into()]),
        b'\n' => out.push_str("\\n"),
        b' '..=b'~' => out.push(byte.into()),
        _ => _ = write!(out, "\\{byte:03o}"),
    }
}
