//! Prints a file as `.proto` text, with full type names and without comments.

use super::link::File;
use super::options::{Options, quote};
use super::order::{self, Item, Member, Order, camel_case};
use crate::error::SchemaError;
use crate::limits::SCHEMA_BYTES_MAX;
use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::{
    DynamicMessage, EnumDescriptor, Kind, MessageDescriptor, ServiceDescriptor, Syntax,
};
use std::collections::HashSet;

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

pub fn print(file: &File, order: Order) -> String {
    Printer::run(file, order).out
}

/// The text that compiles to the descriptor of `file`.
pub fn print_exactly(file: &File) -> Result<String, SchemaError> {
    let printer = Printer::run(file, Order::Declared);
    if let Some(option) = printer.options.unknown {
        return Err(SchemaError::Invalid(format!(
            "the descriptor sets an option that none of its imports defines: {option}"
        )));
    }
    super::limits::at_most("bytes as .proto text", printer.out.len(), SCHEMA_BYTES_MAX)?;
    Ok(printer.out)
}

/// A type as it is written in a field.
pub fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(enumeration) => format!(".{}", enumeration.full_name()),
        scalar => format!("{scalar:?}"),
    }
}

struct Printer<'a> {
    order: Order,
    is_proto3: bool,
    options: Options<'a>,
    depth: usize,
    out: String,
}

impl Printer<'_> {
    fn run(file: &File, order: Order) -> Printer<'_> {
        let descriptor = &file.descriptor;
        let mut printer = Printer {
            order,
            is_proto3: descriptor.syntax() == Syntax::Proto3,
            options: Options::new(descriptor),
            depth: 0,
            out: String::new(),
        };
        printer.header(file);
        let messages: Vec<_> = descriptor.messages().collect();
        let extensions: Vec<_> = descriptor.extensions().collect();
        printer.items(&order::items(order, None, &messages, &extensions));
        descriptor.enums().for_each(|e| printer.enumeration(&e));
        descriptor.services().for_each(|s| printer.service(&s));
        printer
    }

    fn line(&mut self, text: &str) {
        self.out.extend(std::iter::repeat_n("  ", self.depth));
        self.out.extend([text, "\n"]);
    }

    fn blank_line(&mut self) {
        if !self.out.ends_with("\n\n") && !self.out.ends_with("{\n") {
            self.out.push('\n');
        }
    }

    fn block(&mut self, head: &str, body: impl FnOnce(&mut Self)) {
        self.blank_line();
        self.line(&format!("{head} {{"));
        self.depth += 1;
        body(self);
        self.depth -= 1;
        self.line("}");
    }

    fn option_statements(&mut self, options: &DynamicMessage) {
        for assignment in self.options.assignments(options) {
            self.line(&format!("option {assignment};"));
        }
    }

    fn sorted<T: Ord>(&self, items: impl Iterator<Item = T>) -> Vec<T> {
        let mut items: Vec<T> = items.collect();
        if self.order != Order::Declared {
            items.sort();
        }
        items
    }

    fn header(&mut self, file: &File) {
        let version = if self.is_proto3 { 3 } else { 2 };
        self.line(&format!("syntax = \"proto{version}\";"));
        let package = file.descriptor.package_name();
        if !package.is_empty() {
            self.line(&format!("package {package};"));
        }
        let public: HashSet<_> = file.header.public_dependency.iter().collect();
        let weak: HashSet<_> = file.header.weak_dependency.iter().collect();
        for (path, index) in self.sorted(file.header.dependency.iter().zip(0..)) {
            let modifier = match (public.contains(&index), weak.contains(&index)) {
                (true, _) => "public ",
                (_, true) => "weak ",
                _ => "",
            };
            self.line(&format!("import {modifier}{};", quote(path)));
        }
        self.option_statements(&file.descriptor.options());
    }

    fn items(&mut self, items: &[Item]) {
        for item in items {
            match item {
                Item::Field(member) => self.member(member),
                Item::Oneof(oneof, members) => {
                    self.block(&format!("oneof {}", oneof.name()), |this| {
                        this.option_statements(&oneof.options());
                        members.iter().for_each(|member| this.member(member));
                    });
                }
                Item::Extend(members) => {
                    self.block(&format!("extend {}", members[0].proto.extendee()), |this| {
                        members.iter().for_each(|member| this.member(member));
                    });
                }
                Item::Message(message) => {
                    self.message(&format!("message {}", message.name()), message);
                }
            }
        }
    }

    fn message(&mut self, head: &str, message: &MessageDescriptor) {
        self.block(head, |this| {
            this.option_statements(&message.options());
            this.ranges(message);
            let messages: Vec<_> = message.child_messages().collect();
            let extensions: Vec<_> = message.child_extensions().collect();
            this.items(&order::items(
                this.order,
                Some(message),
                &messages,
                &extensions,
            ));
            message.child_enums().for_each(|e| this.enumeration(&e));
        });
    }

    fn ranges(&mut self, message: &MessageDescriptor) {
        let proto = message.descriptor_proto();
        let is_set = (proto.options.as_ref()).is_some_and(|o| o.message_set_wire_format());
        let max = if is_set {
            i32::MAX - 1
        } else {
            FIELD_NUMBER_MAX
        };
        let ranges = proto
            .reserved_range
            .iter()
            .map(|r| (r.start(), r.end() - 1));
        self.reserved(ranges, max, &proto.reserved_name);
        let ranges = proto.extension_range.iter().zip(0..);
        for (first, last, index) in self.sorted(ranges.map(|(r, i)| (r.start(), r.end() - 1, i))) {
            let options = match proto.extension_range[index].options {
                Some(_) => bracketed(&self.options.of_range(message, index)),
                None => String::new(),
            };
            self.line(&format!("extensions {}{options};", range(first, last, max)));
        }
    }

    fn reserved(&mut self, ranges: impl Iterator<Item = (i32, i32)>, max: i32, names: &[String]) {
        let ranges = self.sorted(ranges).into_iter();
        let ranges: Vec<String> = ranges
            .map(|(first, last)| range(first, last, max))
            .collect();
        for list in [ranges, self.sorted(names.iter().map(|name| quote(name)))] {
            if !list.is_empty() {
                self.line(&format!("reserved {};", list.join(", ")));
            }
        }
    }

    fn member(&mut self, member: &Member) {
        let proto = &member.proto;
        let mut options = Vec::new();
        if let Some(default) = &member.default {
            // An alias would be lost in the number.
            let text = match member.kind {
                Kind::Enum(_) => proto.default_value().to_owned(),
                _ => self.options.value(&member.kind, default),
            };
            options.push(format!("default = {text}"));
        }
        if proto.extendee.is_none() && proto.json_name() != camel_case(proto.name()) {
            options.push(format!("json_name = {}", quote(proto.json_name())));
        }
        options.extend(self.options.assignments(&member.options));
        let tail = format!("= {}{}", proto.number(), bracketed(&options));
        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if proto.proto3_optional() => "optional ",
            Label::Optional if self.is_proto3 || proto.oneof_index.is_some() => "",
            Label::Optional => "optional ",
        };
        let name = proto.name();
        match member
            .kind
            .as_message()
            .filter(|_| member.declares.is_some())
        {
            Some(group) if member.is_group() => {
                self.message(&format!("{label}group {} {tail}", group.name()), group);
            }
            Some(entry) => {
                let key = type_name(&entry.map_entry_key_field().kind());
                let value = type_name(&entry.map_entry_value_field().kind());
                self.line(&format!("map<{key}, {value}> {name} {tail};"));
            }
            None => self.line(&format!(
                "{label}{} {name} {tail};",
                type_name(&member.kind)
            )),
        }
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptor) {
        let proto = enumeration.enum_descriptor_proto();
        let names = proto.value.iter().map(|value| value.name());
        let mut values: Vec<_> = names
            .filter_map(|n| enumeration.get_value_by_name(n))
            .collect();
        // The first value is the default.
        if let (Order::Normalized, [_, rest @ ..]) = (self.order, &mut values[..]) {
            rest.sort_by_key(|value| value.number());
        }
        self.block(&format!("enum {}", enumeration.name()), |this| {
            this.option_statements(&enumeration.options());
            let ranges = proto.reserved_range.iter().map(|r| (r.start(), r.end()));
            this.reserved(ranges, i32::MAX, &proto.reserved_name);
            for value in values {
                let options = bracketed(&this.options.assignments(&value.options()));
                this.line(&format!("{} = {}{options};", value.name(), value.number()));
            }
        });
    }

    fn service(&mut self, service: &ServiceDescriptor) {
        let stream = |is_stream| if is_stream { "stream " } else { "" };
        self.block(&format!("service {}", service.name()), |this| {
            this.option_statements(&service.options());
            for method in service.methods() {
                let head = format!(
                    "rpc {}({}.{}) returns ({}.{})",
                    method.name(),
                    stream(method.is_client_streaming()),
                    method.input().full_name(),
                    stream(method.is_server_streaming()),
                    method.output().full_name(),
                );
                let options = method.options();
                if this.options.assignments(&options).is_empty() {
                    this.line(&format!("{head};"));
                } else {
                    this.block(&head, |this| this.option_statements(&options));
                }
            }
        });
    }
}

fn range(first: i32, last: i32, max: i32) -> String {
    if last == max {
        format!("{first} to max")
    } else if first == last {
        first.to_string()
    } else {
        format!("{first} to {last}")
    }
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() {
        return String::new();
    }
    format!(" [{}]", options.join(", "))
}
