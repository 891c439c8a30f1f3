//! Whether one file can read the records of another, by Confluent's rules.
//!
//! Messages are paired by name and fields by number. Each pair of messages is compared once, so the
//! work is linear in the definitions, which are limited.

use super::link::File;
use super::order::real_oneof;
use super::print::type_name;
use crate::error::Incompatibility;
use crate::limits::INCOMPATIBILITIES_MAX;
use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor, Syntax};
use std::collections::{HashMap, HashSet, VecDeque};

struct Comparison<'a> {
    reader: &'a File,
    writer: &'a File,
    /// Pairs of the reader's and the writer's message.
    pending: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    seen: HashSet<(String, String)>,
    found: Vec<Incompatibility>,
}

pub fn check_reads(reader: &File, writer: &File) -> Vec<Incompatibility> {
    let mut comparison = Comparison {
        reader,
        writer,
        pending: VecDeque::new(),
        seen: HashSet::new(),
        found: Vec::new(),
    };
    let packages = [reader, writer].map(|file| file.descriptor.package_name());
    if packages[0] != packages[1] {
        let [reader, writer] = packages;
        let reason = format!("the reader's package is {reader:?} and the writer's is {writer:?}");
        comparison.report("PACKAGE_CHANGED", "package", reason);
    }
    let messages = reader.messages();
    let by_name: HashMap<_, _> = messages.iter().map(|m| (name_in(reader, m), m)).collect();
    for written in writer.messages() {
        let name = name_in(writer, &written);
        if let Some(read) = by_name.get(name) {
            comparison.enqueue(read, &written);
        } else {
            let reason = "the writer has this message and the reader does not";
            comparison.report("MESSAGE_REMOVED", name, reason.to_owned());
        }
    }
    while let Some((read, written)) = comparison.pending.pop_front() {
        comparison.messages(&read, &written);
    }
    comparison.found
}

/// The name without the package for a message of `file`, and the full name for an imported one.
fn name_in<'a>(file: &File, message: &'a MessageDescriptor) -> &'a str {
    let package = file.descriptor.package_name();
    if package.is_empty() || message.parent_file() != file.descriptor {
        return message.full_name();
    }
    &message.full_name()[package.len() + 1..]
}

impl Comparison<'_> {
    fn report(&mut self, kind: &'static str, path: &str, reason: String) {
        if self.found.len() < INCOMPATIBILITIES_MAX {
            let path = path.to_owned();
            self.found.push(Incompatibility { kind, path, reason });
        }
    }

    fn enqueue(&mut self, read: &MessageDescriptor, written: &MessageDescriptor) {
        let names = (read.full_name().to_owned(), written.full_name().to_owned());
        if self.seen.insert(names) {
            self.pending.push_back((read.clone(), written.clone()));
        }
    }

    fn messages(&mut self, read: &MessageDescriptor, written: &MessageDescriptor) {
        let message = name_in(self.reader, read);
        let path = |name: &str| format!("{message}.{name}");
        for field in read.fields() {
            let number = field.number();
            match written.get_field(number) {
                Some(written) => self.fields(&path(field.name()), &field, &written),
                None if field.is_required() => {
                    let reason =
                        format!("the reader requires field {number}, which the writer lacks");
                    self.report("REQUIRED_FIELD_ADDED", &path(field.name()), reason);
                }
                None => {}
            }
        }
        let read_oneofs = oneof_names(read);
        for field in written
            .fields()
            .filter(|f| read.get_field(f.number()).is_none())
        {
            let number = field.number();
            if field.is_required() {
                let reason = format!("the writer requires field {number}, which the reader lacks");
                self.report("REQUIRED_FIELD_REMOVED", &path(field.name()), reason);
            } else if let Some(oneof) = oneof_name(&field).filter(|o| read_oneofs.contains(o)) {
                let reason =
                    format!("the reader's oneof {oneof} lacks the writer's field {number}");
                self.report("ONEOF_FIELD_REMOVED", &path(field.name()), reason);
            }
        }
        self.moves_into_oneofs(read, written);
    }

    fn moves_into_oneofs(&mut self, read: &MessageDescriptor, written: &MessageDescriptor) {
        let message = name_in(self.reader, read);
        let path = |name: &str| format!("{message}.{name}");
        let written_oneofs = oneof_names(written);
        // For each oneof that only the reader has, the first of its fields that the writer has.
        let mut first_moved: HashMap<String, FieldDescriptor> = HashMap::new();
        for field in read.fields() {
            let (Some(oneof), Some(old)) = (oneof_name(&field), written.get_field(field.number()))
            else {
                continue;
            };
            let origin = oneof_name(&old);
            if written_oneofs.contains(&oneof) {
                if origin.as_ref() != Some(&oneof) {
                    let reason = format!(
                        "the reader has this field in the oneof {oneof}, and the writer beside it"
                    );
                    self.report("FIELD_MOVED_TO_EXISTING_ONEOF", &path(field.name()), reason);
                }
                continue;
            }
            let first = first_moved.entry(oneof.clone()).or_insert(old.clone());
            if *first != old && (origin.is_none() || origin != oneof_name(first)) {
                let reason = format!(
                    "the writer can set both this field and {}, which are in the reader's oneof {oneof}",
                    first.name()
                );
                self.report(
                    "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                    &path(field.name()),
                    reason,
                );
            }
        }
    }

    fn fields(&mut self, path: &str, read: &FieldDescriptor, written: &FieldDescriptor) {
        let kind = if (read.is_map(), read.is_group()) != (written.is_map(), written.is_group()) {
            Some("FIELD_KIND_CHANGED")
        } else if let (Some(read), Some(written)) = (map_kinds(read), map_kinds(written)) {
            (self.kinds(&read[0], &written[0])).or_else(|| self.kinds(&read[1], &written[1]))
        } else {
            self.kinds(&read.kind(), &written.kind())
        };
        let is_number = !matches!(read.kind(), Kind::String | Kind::Bytes | Kind::Message(_));
        let label_changed = is_number
            && read.is_list() != written.is_list()
            && has_label(read)
            && has_label(written);
        if let Some(kind) = kind.or(label_changed.then_some("FIELD_NUMERIC_LABEL_CHANGED")) {
            let (number, read, written) = (read.number(), describe(read), describe(written));
            let reason =
                format!("field {number} is {read} for the reader and {written} for the writer");
            self.report(kind, path, reason);
        }
    }

    /// The rule that the change of type breaks.
    fn kinds(&mut self, read: &Kind, written: &Kind) -> Option<&'static str> {
        match (read, written) {
            (Kind::Message(read), Kind::Message(written)) => {
                if read.full_name() != written.full_name()
                    && name_in(self.reader, read) != name_in(self.writer, written)
                {
                    return Some("FIELD_NAMED_TYPE_CHANGED");
                }
                self.enqueue(read, written);
                None
            }
            (Kind::Message(_), _) | (_, Kind::Message(_)) => Some("FIELD_KIND_CHANGED"),
            _ => (family(read) != family(written)).then_some("FIELD_SCALAR_KIND_CHANGED"),
        }
    }
}

/// One type for each set of scalar types that can read each other.
fn family(kind: &Kind) -> Kind {
    match kind {
        Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int32,
        Kind::Sint64 => Kind::Sint32,
        Kind::Bytes => Kind::String,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        other => other.clone(),
    }
}

/// Whether the text has `optional`, `required` or `repeated` before the field.
fn has_label(field: &FieldDescriptor) -> bool {
    field.cardinality() == Cardinality::Repeated
        || field.field_descriptor_proto().proto3_optional()
        || (field.parent_file().syntax() == Syntax::Proto2 && field.containing_oneof().is_none())
}

fn map_kinds(field: &FieldDescriptor) -> Option<[Kind; 2]> {
    let kind = field.kind();
    let entry = kind.as_message().filter(|_| field.is_map())?;
    Some([entry.map_entry_key_field(), entry.map_entry_value_field()].map(|field| field.kind()))
}

fn oneof_name(field: &FieldDescriptor) -> Option<String> {
    real_oneof(field).map(|oneof| oneof.name().to_owned())
}

fn oneof_names(message: &MessageDescriptor) -> HashSet<String> {
    message.fields().filter_map(|f| oneof_name(&f)).collect()
}

fn describe(field: &FieldDescriptor) -> String {
    let name = |kind: &Kind| type_name(kind).trim_start_matches('.').to_owned();
    if let Some([key, value]) = map_kinds(field) {
        return format!("map<{}, {}>", name(&key), name(&value));
    }
    let repeated = if field.is_list() { "repeated " } else { "" };
    let group = if field.is_group() { "group " } else { "" };
    format!("{repeated}{group}{}", name(&field.kind()))
}
