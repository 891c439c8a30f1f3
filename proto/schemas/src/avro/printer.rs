//! Prints a schema as Avro-Java does, byte for byte: connectors take another text for another schema.
//!
//! The printer has its own stack, because types that are inlined can nest arbitrarily deep.

use super::name::Name;
use super::types::{Field, Kind, Named, Type, TypeId, Types};
use crate::json::{Numbers, Object, Style, write_string};
use std::collections::HashSet;

/// Which text to print.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// The types of dependencies are names.
    Stored,
    /// Like `Stored`, with sorted properties and aliases.
    Normalized,
    /// The types of dependencies are inline.
    Resolved,
    /// Like `Normalized`, but all types other than the root are names.
    Definition,
    /// Like `Definition`, without `doc`.
    UndocumentedDefinition,
}

/// What remains to be printed.
enum Task<'a> {
    /// A type, within a namespace.
    Type(TypeId, &'a str),
    /// The attributes after a type's fields, items or values.
    TypeEnd(&'a Type),
    Field(&'a Field, &'a str),
    FieldEnd(&'a Field),
    Text(&'static str),
}

pub fn print(types: &Types, root: TypeId, form: Form) -> String {
    let mut printer = Printer {
        types,
        form,
        style: Style {
            sorts_keys: !matches!(form, Form::Stored | Form::Resolved),
            numbers: Numbers::Double,
        },
        defined: HashSet::new(),
        tasks: vec![Task::Type(root, "")],
        out: String::new(),
    };
    while let Some(task) = printer.tasks.pop() {
        match task {
            Task::Type(id, namespace) => printer.begin_type(id, namespace),
            Task::TypeEnd(ended) => printer.end_type(ended),
            Task::Field(field, namespace) => printer.begin_field(field, namespace),
            Task::FieldEnd(field) => printer.end_field(field),
            Task::Text(text) => printer.out.push_str(text),
        }
    }
    printer.out
}

struct Printer<'a> {
    types: &'a Types,
    form: Form,
    style: Style,
    defined: HashSet<TypeId>,
    tasks: Vec<Task<'a>>,
    out: String,
}

impl<'a> Printer<'a> {
    fn begin_type(&mut self, id: TypeId, mut namespace: &'a str) {
        let current = &self.types[id];
        let keyword = match (&current.kind, &current.named) {
            (_, Some(named)) if !self.defines(id, named) => {
                return write_string(named.name.relative_to(namespace), &mut self.out);
            }
            (Kind::Primitive(primitive), _) if current.properties.is_empty() => {
                return write_string(primitive.name(), &mut self.out);
            }
            (Kind::Union(union), _) => {
                return self.list(union.branches.iter().map(|&id| Task::Type(id, namespace)));
            }
            (Kind::Record(record), _) if record.is_error => "error",
            (kind, _) => kind.name(),
        };
        self.out.push_str("{\"type\":");
        write_string(keyword, &mut self.out);
        if let Some(named) = &current.named {
            self.attribute("name", Some(named.name.simple()));
            let own = named.name.namespace();
            self.attribute("namespace", (own != namespace).then_some(own));
            self.doc(named.doc.as_deref());
            namespace = own;
        }
        self.tasks.push(Task::TypeEnd(current));
        match &current.kind {
            Kind::Record(record) => {
                self.key("fields");
                self.list(record.fields.iter().map(|f| Task::Field(f, namespace)));
            }
            Kind::Enum(enumeration) => {
                self.strings("symbols", &enumeration.symbols);
                self.attribute("default", enumeration.default.as_deref());
            }
            Kind::Fixed(size) => {
                self.key("size");
                self.out.push_str(&size.to_string());
            }
            Kind::Array(items) => self.inner_type("items", *items, namespace),
            Kind::Map(values) => self.inner_type("values", *values, namespace),
            Kind::Primitive(_) | Kind::Union(_) | Kind::Undefined => {}
        }
    }

    /// Whether this use of a named type is printed as its definition.
    fn defines(&mut self, id: TypeId, named: &Named) -> bool {
        let is_inline = match self.form {
            Form::Stored | Form::Normalized => !named.is_imported,
            Form::Resolved => true,
            Form::Definition | Form::UndocumentedDefinition => self.defined.is_empty(),
        };
        is_inline && self.defined.insert(id)
    }

    fn end_type(&mut self, ended: &Type) {
        self.properties(&ended.properties, ended.decimal.is_some());
        if let Some(named) = &ended.named {
            let namespace = named.name.namespace();
            let spell = |alias: &Name| match alias.namespace() {
                // Avro-Java omits the dot, which moves the alias into the type's namespace.
                "" if !namespace.is_empty() => format!(".{}", alias.full()),
                _ => alias.relative_to(namespace).to_owned(),
            };
            let mut aliases: Vec<&Name> = named.aliases.iter().collect();
            if self.style.sorts_keys {
                aliases.sort();
            }
            self.aliases(&aliases.into_iter().map(spell).collect::<Vec<_>>());
        }
        self.out.push('}');
    }

    fn begin_field(&mut self, field: &'a Field, namespace: &'a str) {
        self.out.push_str("{\"name\":");
        write_string(&field.name, &mut self.out);
        self.tasks.push(Task::FieldEnd(field));
        self.inner_type("type", field.type_id, namespace);
    }

    fn end_field(&mut self, field: &Field) {
        self.doc(field.doc.as_deref());
        if let Some(default) = &field.default {
            self.key("default");
            default.write(self.style, &mut self.out);
        }
        self.attribute("order", field.order);
        let mut aliases = field.aliases.clone();
        if self.style.sorts_keys {
            aliases.sort();
        }
        self.aliases(&aliases);
        self.properties(&field.properties, false);
        self.out.push('}');
    }

    fn inner_type(&mut self, key: &str, id: TypeId, namespace: &'a str) {
        self.key(key);
        self.tasks.push(Task::Type(id, namespace));
    }

    fn list(&mut self, items: impl DoubleEndedIterator<Item = Task<'a>>) {
        self.out.push('[');
        self.tasks.push(Task::Text("]"));
        for (index, item) in items.rev().enumerate() {
            self.tasks.extend((index > 0).then_some(Task::Text(",")));
            self.tasks.push(item);
        }
    }

    fn properties(&mut self, properties: &Object, is_decimal: bool) {
        let mut members: Vec<_> = properties.iter().collect();
        if self.style.sorts_keys {
            // Confluent's normal form begins with the logical type.
            let is_logical = |key: &str| {
                key == "logicalType" || is_decimal && matches!(key, "precision" | "scale")
            };
            members.sort_by_key(|&(key, _)| (!is_logical(key), key));
        }
        for (key, value) in members {
            self.key(key);
            value.write(self.style, &mut self.out);
        }
    }

    fn aliases(&mut self, aliases: &[String]) {
        if !aliases.is_empty() {
            self.strings("aliases", aliases);
        }
    }

    fn doc(&mut self, doc: Option<&str>) {
        if self.form != Form::UndocumentedDefinition {
            self.attribute("doc", doc);
        }
    }

    fn strings(&mut self, key: &str, strings: &[String]) {
        self.key(key);
        self.out.push('[');
        for (index, string) in strings.iter().enumerate() {
            self.out.push_str(if index == 0 { "" } else { "," });
            write_string(string, &mut self.out);
        }
        self.out.push(']');
    }

    fn attribute(&mut self, key: &str, value: Option<&str>) {
        if let Some(value) = value {
            self.key(key);
            write_string(value, &mut self.out);
        }
    }

    fn key(&mut self, key: &str) {
        self.out.push(',');
        write_string(key, &mut self.out);
        self.out.push(':');
    }
}
