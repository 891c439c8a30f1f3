//! Resolves the names and options of a file against its dependencies and the built-in files.

use super::binary::Reader;
use super::builtin;
use super::check::{self, Declarations, Totals};
use super::limits::{IMPORTS_MAX, NAME_BYTES_MAX, at_most};
use super::source::{Locations, Source, within};
use crate::Dependency;
use crate::error::SchemaError;
use prost::Message;
use prost_reflect::prost_types::{FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{Cardinality, DescriptorPool, FileDescriptor, Kind, MessageDescriptor, Syntax};
use std::collections::{BTreeSet, HashMap, HashSet};

/// The name of the schema's own file, which no import can have.
const ROOT: &str = "";

/// A valid file.
#[derive(Debug)]
pub struct File {
    /// Its list of dependencies is not the declared one: see `header`.
    pub descriptor: FileDescriptor,
    /// Only the name, the syntax and the declared imports.
    pub header: Box<FileDescriptorProto>,
}

impl File {
    /// The `FileDescriptorProto`, with custom options.
    pub fn encode(&self) -> Vec<u8> {
        with_header(&self.descriptor.encode_to_vec(), &self.header)
    }

    /// All messages but map entries, each before those that are nested in it.
    pub fn messages(&self) -> Vec<MessageDescriptor> {
        let mut messages = all_messages(&self.descriptor);
        messages.retain(|message| !message.is_map_entry());
        messages
    }
}

#[derive(Default)]
struct Linker {
    pool: DescriptorPool,
    totals: Totals,
    imports: usize,
    /// For each file, the indexes of the files that importing it makes visible, including its own.
    exports: HashMap<String, BTreeSet<usize>>,
    file_names: Vec<String>,
    /// The index of each message's file.
    messages: HashMap<String, usize>,
    /// The extended message and the number of each extension.
    extensions: HashSet<(String, i32)>,
}

pub fn link(source: Source, dependencies: &[Dependency<'_>]) -> Result<File, SchemaError> {
    let mut linker = Linker::default();
    for Dependency { name, text } in dependencies {
        // Some clients register Google's files. The built-in ones have the JSON forms.
        if *name == ROOT || builtin::is_well_known(name) || linker.exports.contains_key(*name) {
            continue;
        }
        Source::read(text)
            .and_then(|source| linker.add(name, source))
            .map_err(|error| within(&format!("the reference {name:.200?}"), error))?;
    }
    let file = &source.file;
    let header = FileDescriptorProto {
        // Confluent's name for a file that has none.
        name: Some("default".to_owned()),
        syntax: file.syntax.clone().filter(|syntax| syntax == "proto3"),
        dependency: file.dependency.clone(),
        public_dependency: file.public_dependency.clone(),
        weak_dependency: file.weak_dependency.clone(),
        ..FileDescriptorProto::default()
    };
    let descriptor = linker.add(ROOT, source)?;
    let header = Box::new(header);
    Ok(File { descriptor, header })
}

impl Linker {
    fn add(&mut self, name: &str, source: Source) -> Result<FileDescriptor, SchemaError> {
        let declarations = check::check(&source, &mut self.totals)?;
        let (mut visible, mut exported) = self.import(&source)?;
        // `prost-reflect` follows only one level of public imports, in time that can be exponential.
        // So it gets all visible files as plain imports.
        let header = FileDescriptorProto {
            name: Some(name.to_owned()),
            syntax: source.file.syntax.clone().filter(|s| s == "proto3"),
            dependency: (visible.iter().map(|&i| self.file_names[i].clone())).collect(),
            ..FileDescriptorProto::default()
        };
        let index = self.file_names.len();
        visible.insert(index);
        exported.insert(index);
        self.file_names.push(name.to_owned());
        self.exports.insert(name.to_owned(), exported);
        self.declare(declarations, &visible, &source.locations)?;

        let encoded = source
            .encoded
            .unwrap_or_else(|| source.file.encode_to_vec());
        let encoded = with_header(&encoded, &header);
        drop(source.file);
        let locations = source.locations;
        (self.pool.decode_file_descriptor_proto(&encoded[..]))
            .map_err(|e| locations.invalid(e.path().unwrap_or_default(), e.to_string()))?;
        let file = self.pool.get_file_by_name(name).expect("just added");
        check_types(&file, &locations)?;
        Ok(file)
    }

    /// The files that are visible in `source`, and those of them that it exports.
    fn import(
        &mut self,
        source: &Source,
    ) -> Result<(BTreeSet<usize>, BTreeSet<usize>), SchemaError> {
        let file = &source.file;
        let public: HashSet<i32> = file.public_dependency.iter().copied().collect();
        let (mut visible, mut exported) = (BTreeSet::new(), BTreeSet::new());
        let mut names = HashSet::new();
        for (index, name) in (0..).zip(&file.dependency) {
            at_most("bytes in an import path", name.len(), NAME_BYTES_MAX)?;
            let invalid = |reason| {
                let reason = format!("the import {name:?} {reason}");
                source.locations.invalid(&[3, index], reason)
            };
            if !names.insert(name) {
                return Err(invalid("is listed twice"));
            }
            if !self.exports.contains_key(name) {
                let missing = || invalid("is neither built in nor among the references");
                self.add(name, builtin::source(name).ok_or_else(missing)?)?;
            }
            let files = &self.exports[name];
            self.imports += files.len();
            at_most("imports", self.imports, IMPORTS_MAX)?;
            visible.extend(files);
            if public.contains(&index) {
                exported.extend(files);
            }
        }
        Ok((visible, exported))
    }

    /// Records the messages of the newest file, and rejects a second extension with one number,
    /// with which `prost-reflect` would panic.
    fn declare(
        &mut self,
        declarations: Declarations,
        visible: &BTreeSet<usize>,
        locations: &Locations,
    ) -> Result<(), SchemaError> {
        let file = self.file_names.len() - 1;
        let messages = declarations.messages.into_iter();
        self.messages.extend(messages.map(|name| (name, file)));
        for extension in declarations.extensions {
            let (name, number) = (&extension.full_name, extension.number);
            let extendee = match extension.extendee.strip_prefix('.') {
                Some(full_name) => full_name.to_owned(),
                None => (name.rmatch_indices('.'))
                    .map(|(dot, _)| format!("{}.{}", &name[..dot], extension.extendee))
                    .find(|name| self.messages.get(name).is_some_and(|f| visible.contains(f)))
                    .unwrap_or(extension.extendee),
            };
            if !self.extensions.insert((extendee, number)) {
                let reason = format!("{name}: another extension already has the number {number}");
                return Err(locations.invalid(&extension.path, reason));
            }
        }
        Ok(())
    }
}

/// Replaces the name, the syntax and the imports of an encoded descriptor, and drops its source info.
fn with_header(encoded: &[u8], header: &FileDescriptorProto) -> Vec<u8> {
    let mut out = header.encode_to_vec();
    let mut reader = Reader(encoded);
    let mut rest = encoded;
    while let Some((number, _)) = reader.field() {
        if matches!(number, 2 | 4..=8) {
            out.extend_from_slice(&rest[..rest.len() - reader.0.len()]);
        }
        rest = reader.0;
    }
    out
}

/// All messages of a file, each before those that are nested in it.
pub fn all_messages(file: &FileDescriptor) -> Vec<MessageDescriptor> {
    fn add(message: MessageDescriptor, all: &mut Vec<MessageDescriptor>) {
        all.push(message.clone());
        message.child_messages().for_each(|child| add(child, all));
    }
    let mut all = Vec::new();
    file.messages().for_each(|message| add(message, &mut all));
    all
}

/// The rules of `protoc` that need resolved types.
fn check_types(file: &FileDescriptor, locations: &Locations) -> Result<(), SchemaError> {
    let is_proto3 = file.syntax() == Syntax::Proto3;
    let problem = |proto: &FieldDescriptorProto, kind: Kind, cardinality| {
        let is_packable = cardinality == Cardinality::Repeated
            && !matches!(kind, Kind::String | Kind::Bytes | Kind::Message(_));
        let enum_syntax = kind.as_enum().map(|e| e.parent_file().syntax());
        if proto.options.as_ref().is_some_and(|o| o.packed()) && !is_packable {
            Some("only repeated numbers can be packed")
        } else if is_proto3 && proto.extendee.is_none() && enum_syntax == Some(Syntax::Proto2) {
            Some("a proto3 message cannot use a proto2 enum")
        } else if is_proto3 && proto.extendee.as_ref().is_some_and(|e| !is_options(e)) {
            Some("proto3 can extend only the options in google/protobuf/descriptor.proto")
        } else {
            None
        }
    };
    let messages = all_messages(file);
    for field in messages.iter().flat_map(MessageDescriptor::fields) {
        let proto = field.field_descriptor_proto();
        if let Some(reason) = problem(proto, field.kind(), field.cardinality()) {
            return Err(locations.invalid(field.path(), format!("{}: {reason}", field.full_name())));
        }
    }
    let nested = messages
        .iter()
        .flat_map(MessageDescriptor::child_extensions);
    for field in file.extensions().chain(nested) {
        let proto = field.field_descriptor_proto();
        if let Some(reason) = problem(proto, field.kind(), field.cardinality()) {
            return Err(locations.invalid(field.path(), format!("{}: {reason}", field.full_name())));
        }
    }
    Ok(())
}

fn is_options(type_name: &str) -> bool {
    type_name.starts_with(".google.protobuf.") && type_name.ends_with("Options")
}
