//! The rules that can be checked before names are resolved: sizes, the shapes on which
//! `prost-reflect` relies, and the rules of `protoc` that it lacks.

use super::lexer::{self, is_identifier};
use super::limits::{
    DEFINITIONS_MAX, ENUM_DEFAULTS_MAX, EXTENSIONS_MAX, NAME_BYTES_MAX, NESTING_MAX,
    ONEOF_FIELDS_MAX, RANGES_MAX, at_most,
};
use super::source::{EDITIONS, Source};
use crate::error::SchemaError;
use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumValueDescriptorProto, FieldDescriptorProto,
    MethodDescriptorProto, OneofDescriptorProto, ServiceDescriptorProto, UninterpretedOption,
};
use std::collections::{HashMap, HashSet};
use std::ops::Range;

type Checked = Result<(), SchemaError>;

/// What a schema and its dependencies have defined so far.
#[derive(Default)]
pub struct Totals {
    definitions: usize,
    extensions: usize,
    enum_defaults: usize,
}

/// What [`link`](super::link) needs to know about a file.
#[derive(Default)]
pub struct Declarations {
    /// Full names.
    pub messages: Vec<String>,
    pub extensions: Vec<Extension>,
}

pub struct Extension {
    pub full_name: String,
    /// As written.
    pub extendee: String,
    pub number: i32,
    pub path: Vec<i32>,
}

struct Checker<'a> {
    source: &'a Source,
    totals: &'a mut Totals,
    found: Declarations,
    /// The field numbers and indexes that lead through the descriptor to the current definition.
    path: Vec<i32>,
    /// The full name of the current definition.
    name: String,
}

/// The options of a definition that are still text.
macro_rules! uninterpreted {
    ($definition:expr) => {
        (($definition.options.as_ref()).map_or(&[][..], |o| &o.uninterpreted_option[..]))
    };
}

/// Whether a Boolean option is true, as text or as a descriptor's field.
macro_rules! is_set {
    ($definition:expr, $option:ident) => {
        $definition.options.as_ref().is_some_and(|options| {
            options.$option() || is_true(&options.uninterpreted_option, stringify!($option))
        })
    };
}

pub fn check(source: &Source, totals: &mut Totals) -> Result<Declarations, SchemaError> {
    let file = &source.file;
    let mut checker = Checker {
        source,
        totals,
        found: Declarations::default(),
        path: Vec::new(),
        name: String::new(),
    };
    checker.require(file.syntax() != "editions", EDITIONS)?;
    let is_known = matches!(file.syntax(), "" | "proto2" | "proto3");
    checker.require(is_known, "the syntax must be proto2 or proto3")?;
    let package = file.package();
    at_most("bytes in a name", package.len(), NAME_BYTES_MAX)?;
    at_most(
        "parts in a package",
        package.split('.').count(),
        NESTING_MAX,
    )?;
    let is_valid = package.is_empty() || package.split('.').all(is_identifier);
    checker.require(is_valid, "the package name is invalid")?;
    checker.name = package.to_owned();
    check_options(uninterpreted!(file))?;
    checker.each(4, &file.message_type, |m| m.name(), Checker::message)?;
    checker.each(5, &file.enum_type, |e| e.name(), Checker::enumeration)?;
    checker.each(6, &file.service, |s| s.name(), Checker::service)?;
    checker.fields(7, &file.extension, &file.message_type, Checker::extension)?;
    Ok(checker.found)
}

impl Checker<'_> {
    fn require(&self, condition: bool, reason: &str) -> Checked {
        if condition {
            return Ok(());
        }
        let reason = match self.name.as_str() {
            "" => reason.to_owned(),
            name => format!("{name}: {reason}"),
        };
        Err(self.source.locations.invalid(&self.path, reason))
    }

    /// Checks the definitions in the descriptor's field `tag`.
    fn each<T>(
        &mut self,
        tag: i32,
        definitions: &[T],
        name: fn(&T) -> &str,
        mut check: impl FnMut(&mut Self, &T) -> Checked,
    ) -> Checked {
        self.totals.definitions += definitions.len();
        at_most("definitions", self.totals.definitions, DEFINITIONS_MAX)?;
        let (scope_length, path_length) = (self.name.len(), self.path.len());
        for (index, definition) in (0..).zip(definitions) {
            self.path.extend([tag, index]);
            let dot = if scope_length == 0 { "" } else { "." };
            self.name.extend([dot, name(definition)]);
            at_most("bytes in a name", self.name.len(), NAME_BYTES_MAX)?;
            self.require(is_identifier(name(definition)), "the name is invalid")?;
            check(self, definition)?;
            self.name.truncate(scope_length);
            self.path.truncate(path_length);
        }
        Ok(())
    }

    fn message(&mut self, message: &DescriptorProto) -> Checked {
        at_most("levels of messages", self.path.len() / 2, NESTING_MAX + 1)?;
        self.found.messages.push(self.name.clone());
        check_options(uninterpreted!(message))?;
        if is_set!(message, map_entry) {
            let reason = "a map entry must have only a key (1) of an integer, bool or string \
                          type, and a value (2)";
            self.require(is_map_entry(message), reason)?;
        }
        let reason = "the fields differ from those in google/protobuf/descriptor.proto";
        self.require(matches_builtin_options(&self.name, message), reason)?;

        let is_proto3 = self.source.file.syntax() == "proto3";
        let is_allowed = !is_proto3 || message.extension_range.is_empty();
        self.require(is_allowed, "proto3 has no extension ranges")?;
        for range in &message.extension_range {
            check_options(uninterpreted!(range))?;
        }
        let reserved = message.reserved_range.iter().map(|r| (r.start(), r.end()));
        let extensions = message.extension_range.iter().map(|r| (r.start(), r.end()));
        let ranges = reserved.chain(extensions);
        self.ranges(ranges.map(|(a, b)| a.into()..b.into()).collect())?;

        let reserved = self.reserved_names(&message.reserved_name)?;
        let mut oneofs = HashMap::new();
        self.fields(2, &message.field, &message.nested_type, |this, field| {
            if let Some(oneof) = field.oneof_index {
                let count = oneofs.entry(oneof).or_insert(0);
                *count += 1;
                at_most("fields in a oneof", *count, ONEOF_FIELDS_MAX)?;
                let is_single = field.label() == Label::Optional;
                this.require(is_single, "a field of a oneof can have no label")?;
            }
            this.require(!reserved.contains(field.name()), "the name is reserved")
        })?;
        self.fields(6, &message.extension, &message.nested_type, Self::extension)?;
        let oneof =
            |_: &mut Self, oneof: &OneofDescriptorProto| check_options(uninterpreted!(oneof));
        self.each(8, &message.oneof_decl, |o| o.name(), oneof)?;
        self.each(4, &message.enum_type, |e| e.name(), Self::enumeration)?;
        self.each(3, &message.nested_type, |m| m.name(), Self::message)
    }

    /// Checks what fields and extensions have in common. `siblings` are the messages beside them.
    fn fields(
        &mut self,
        tag: i32,
        fields: &[FieldDescriptorProto],
        siblings: &[DescriptorProto],
        mut check: impl FnMut(&mut Self, &FieldDescriptorProto) -> Checked,
    ) -> Checked {
        let siblings: HashSet<&str> = siblings.iter().map(|message| message.name()).collect();
        let scope = format!(".{}", self.name);
        let is_proto3 = self.source.file.syntax() == "proto3";
        let check = |this: &mut Self, field: &FieldDescriptorProto| {
            let type_name = field.type_name();
            let longest = type_name.len().max(field.extendee().len());
            at_most("bytes in a name", longest.saturating_sub(1), NAME_BYTES_MAX)?;
            let has_type = field.r#type.is_some_and(|t| Type::try_from(t).is_ok());
            this.require(has_type || !type_name.is_empty(), "the field has no type")?;
            if field.r#type() == Type::Group {
                let name = type_name.strip_prefix(&scope).unwrap_or(type_name);
                let name = name.trim_start_matches('.');
                let is_beside = siblings.contains(name) && name.to_lowercase() == field.name();
                this.require(is_beside, "a group must declare its message")?;
            }
            let is_allowed = !is_proto3 || field.label() != Label::Required;
            this.require(is_allowed, "proto3 has no required fields")?;
            if let Some(default) = &field.default_value {
                this.totals.enum_defaults += usize::from(!type_name.is_empty());
                let count = this.totals.enum_defaults;
                at_most("enum fields with a default", count, ENUM_DEFAULTS_MAX)?;
                let is_valid = field.r#type() != Type::Bytes || has_valid_escapes(default);
                this.require(is_valid, "the default has an invalid escape")?;
            }
            check_options(uninterpreted!(field))?;
            check(this, field)
        };
        self.each(tag, fields, |field| field.name(), check)
    }

    fn extension(&mut self, field: &FieldDescriptorProto) -> Checked {
        self.totals.extensions += 1;
        at_most("extensions", self.totals.extensions, EXTENSIONS_MAX)?;
        self.found.extensions.push(Extension {
            full_name: self.name.clone(),
            extendee: field.extendee().to_owned(),
            number: field.number(),
            path: self.path.clone(),
        });
        Ok(())
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptorProto) -> Checked {
        check_options(uninterpreted!(enumeration))?;
        let ranges = enumeration.reserved_range.iter();
        let ranges = ranges.map(|range| range.start().into()..i64::from(range.end()) + 1);
        self.ranges(ranges.collect())?;
        if is_set!(enumeration, allow_alias) {
            let numbers: HashSet<i32> = enumeration.value.iter().map(|v| v.number()).collect();
            let has_alias = numbers.len() < enumeration.value.len();
            self.require(has_alias, "allow_alias is set, but there are no aliases")?;
        }
        let reserved = self.reserved_names(&enumeration.reserved_name)?;
        let check = |this: &mut Self, value: &EnumValueDescriptorProto| {
            this.require(!reserved.contains(value.name()), "the name is reserved")?;
            check_options(uninterpreted!(value))
        };
        self.each(2, &enumeration.value, |value| value.name(), check)
    }

    fn service(&mut self, service: &ServiceDescriptorProto) -> Checked {
        check_options(uninterpreted!(service))?;
        let check = |_: &mut Self, method: &MethodDescriptorProto| {
            let longest = method.input_type().len().max(method.output_type().len());
            at_most("bytes in a name", longest.saturating_sub(1), NAME_BYTES_MAX)?;
            check_options(uninterpreted!(method))
        };
        self.each(2, &service.method, |method| method.name(), check)
    }

    fn ranges(&self, mut ranges: Vec<Range<i64>>) -> Checked {
        at_most("ranges in a message or enum", ranges.len(), RANGES_MAX)?;
        let are_ascending = ranges.iter().all(|range| range.start < range.end);
        self.require(are_ascending, "a range ends before it begins")?;
        ranges.sort_by_key(|range| range.start);
        let are_apart = ranges.windows(2).all(|pair| pair[0].end <= pair[1].start);
        self.require(are_apart, "reserved or extension ranges overlap")
    }

    fn reserved_names<'n>(&self, names: &'n [String]) -> Result<HashSet<&'n str>, SchemaError> {
        let set: HashSet<&str> = names.iter().map(String::as_str).collect();
        self.require(set.len() == names.len(), "a name is reserved twice")?;
        Ok(set)
    }
}

fn is_true(options: &[UninterpretedOption], name: &str) -> bool {
    options.iter().any(|option| {
        matches!(&option.name[..], [part] if !part.is_extension && part.name_part == name)
            && option.identifier_value() == "true"
    })
}

/// `prost-reflect` parses the value of an option recursively, without a limit.
fn check_options(options: &[UninterpretedOption]) -> Checked {
    for option in options {
        let (mut depth, mut deepest) = (0_usize, 0);
        for token in lexer::tokens(option.aggregate_value()) {
            match token.text {
                "{" | "<" => depth += 1,
                "}" | ">" => depth = depth.saturating_sub(1),
                _ => {}
            }
            deepest = deepest.max(depth);
        }
        at_most(
            "levels in an option",
            option.name.len() + deepest,
            NESTING_MAX,
        )?;
    }
    Ok(())
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    let [key, value] = &message.field[..] else {
        return false;
    };
    let is_plain = |field: &FieldDescriptorProto, name, number| {
        (field.name(), field.number(), field.label()) == (name, number, Label::Optional)
            && field.default_value.is_none()
            && field.r#type() != Type::Group
    };
    is_plain(key, "key", 1)
        && is_plain(value, "value", 2)
        && key.type_name().is_empty()
        && !matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes)
        && message.nested_type.len() + message.enum_type.len() + message.extension.len() == 0
}

/// `prost-reflect` encodes options with the schema's own definition of, for example, `FileOptions`,
/// and panics if the built-in definition cannot decode the result.
fn matches_builtin_options(full_name: &str, message: &DescriptorProto) -> bool {
    if !full_name.starts_with("google.protobuf.") || !full_name.ends_with("Options") {
        return true;
    }
    let Some(builtin) = DescriptorPool::global().get_message_by_name(full_name) else {
        return true;
    };
    let is_equal = |own: &FieldDescriptorProto| {
        builtin.get_field(own.number() as u32).is_none_or(|field| {
            let field = field.field_descriptor_proto();
            let last_part = |name: &str| name.rsplit('.').next().map(str::to_owned);
            (own.name(), own.label()) == (field.name(), field.label())
                && last_part(own.type_name()) == last_part(field.type_name())
                && (own.r#type.is_none() || own.r#type == field.r#type)
        })
    };
    let mut ranges = message.extension_range.iter();
    message.field.iter().all(is_equal)
        && ranges.all(|r| {
            (builtin.fields()).all(|f| !(r.start()..r.end()).contains(&(f.number() as i32)))
        })
}

/// Whether the default of a `bytes` field is ASCII, and its octal escapes fit in a byte.
fn has_valid_escapes(default: &str) -> bool {
    let mut rest = default.as_bytes();
    loop {
        rest = match rest {
            [] => return default.is_ascii(),
            [b'\\', b'4'..=b'7', b'0'..=b'7', b'0'..=b'7', ..] => return false,
            [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        }
    }
}
