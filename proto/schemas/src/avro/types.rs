//! The types of a parsed schema. They refer to each other by index, because they can form cycles.

use super::decimal::DecimalType;
use super::name::Name;
use super::union::Union;
use crate::json::{Json, Object, excerpt};
use std::collections::HashMap;

/// An index into [`Types`].
pub type TypeId = usize;
/// The types of a schema and of its dependencies.
pub type Types = Vec<Type>;

#[derive(Debug)]
pub struct Type {
    pub kind: Kind,
    pub named: Option<Box<Named>>,
    /// The attributes that Avro does not reserve, such as `logicalType`.
    pub properties: Object,
    pub decimal: Option<DecimalType>,
}

#[derive(Debug)]
pub enum Kind {
    Primitive(Primitive),
    Record(Record),
    Enum(Enum),
    Fixed(usize),
    Array(TypeId),
    Map(TypeId),
    Union(Box<Union>),
    /// A name whose definition the parser has not completed.
    Undefined,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Primitive {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
}

/// What records, enums and fixed types have in common.
#[derive(Debug)]
pub struct Named {
    pub name: Name,
    pub doc: Option<String>,
    pub aliases: Vec<Name>,
    /// Whether only a dependency defines the type.
    pub is_imported: bool,
}

#[derive(Debug)]
pub struct Record {
    /// Whether the type is `error`, which protocols use, rather than `record`.
    pub is_error: bool,
    pub fields: Vec<Field>,
    pub positions: HashMap<String, usize>,
}

#[derive(Debug)]
pub struct Field {
    pub name: String,
    pub type_id: TypeId,
    pub doc: Option<String>,
    pub default: Option<Json>,
    /// `None` is ascending.
    pub order: Option<&'static str>,
    pub aliases: Vec<String>,
    pub properties: Object,
}

#[derive(Debug)]
pub struct Enum {
    pub symbols: Vec<String>,
    pub positions: HashMap<String, usize>,
    pub default: Option<String>,
}

impl Primitive {
    pub fn parse(name: &str) -> Option<Primitive> {
        use Primitive::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
        let mut all = [Null, Boolean, Int, Long, Float, Double, Bytes, String].into_iter();
        all.find(|primitive| primitive.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Primitive::Null => "null",
            Primitive::Boolean => "boolean",
            Primitive::Int => "int",
            Primitive::Long => "long",
            Primitive::Float => "float",
            Primitive::Double => "double",
            Primitive::Bytes => "bytes",
            Primitive::String => "string",
        }
    }
}

impl Kind {
    pub fn name(&self) -> &'static str {
        match self {
            Kind::Primitive(primitive) => primitive.name(),
            Kind::Record(_) => "record",
            Kind::Enum(_) => "enum",
            Kind::Fixed(_) => "fixed",
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
            Kind::Union(_) => "union",
            Kind::Undefined => "undefined",
        }
    }

    pub fn is_floating(&self) -> bool {
        matches!(self, Kind::Primitive(Primitive::Float | Primitive::Double))
    }
}

impl Type {
    pub fn new(kind: Kind) -> Type {
        Type {
            kind,
            named: None,
            properties: Object::default(),
            decimal: None,
        }
    }

    /// The name that identifies the type among the branches of a union.
    pub fn full_name(&self) -> &str {
        let named = self.named.as_ref();
        named.map_or(self.kind.name(), |named| named.name.full())
    }

    /// Whether the schema calls the type a decimal, even one that cannot be converted to a number.
    pub fn is_decimal(&self) -> bool {
        let logical = || self.properties.get("logicalType")?.as_str();
        matches!(
            self.kind,
            Kind::Fixed(_) | Kind::Primitive(Primitive::Bytes)
        ) && matches!(logical(), Some("decimal" | "big-decimal"))
    }

    /// A description for messages, such as `int` or `record shop.Order`.
    pub fn describe(&self) -> String {
        if let Some(decimal) = self.decimal {
            return decimal.describe();
        }
        match &self.named {
            Some(named) => format!("{} {}", self.kind.name(), excerpt(named.name.full())),
            None => self.kind.name().to_owned(),
        }
    }
}

/// Lists the first few names for a message.
pub fn list<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let mut shown: Vec<String> = names.by_ref().take(10).map(excerpt).collect();
    shown.extend(names.next().map(|_| "...".to_owned()));
    format!("[{}]", shown.join(", "))
}
