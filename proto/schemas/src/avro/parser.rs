//! Parses the text of a schema.

use super::decimal::DecimalType;
use super::name::{self, Name};
use super::printer::{self, Form};
use super::types::{Enum, Field, Kind, Named, Primitive, Record, Type, TypeId, Types};
use super::union::{Candidates, Union};
use super::{defaults, encoder};
use crate::Dependency;
use crate::error::SchemaError;
use crate::json::{Json, Object, Syntax, excerpt};
use crate::limits::TOTAL_BYTES_MAX;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;

/// The size of a full name, a field's name or a symbol.
const NAME_BYTES_MAX: usize = 1_024;
/// The size of all names with their namespaces, which a short text can repeat many times.
const ALL_NAMES_BYTES_MAX: usize = 4 * TOTAL_BYTES_MAX;

/// The attributes that are no properties of a type. Those that do not apply to it are dropped.
pub const TYPE_ATTRIBUTES: [&str; 10] = [
    "type",
    "name",
    "namespace",
    "doc",
    "aliases",
    "fields",
    "symbols",
    "items",
    "values",
    "size",
];
const FIELD_ATTRIBUTES: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

/// Which checks apply to a schema.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Strictness {
    /// All checks.
    New,
    /// Names and defaults are not checked, because other registries have accepted invalid ones.
    #[default]
    Registered,
}

pub struct Parsed {
    pub types: Types,
    pub root: TypeId,
    /// Whether the first use of a name may not be its definition.
    pub moves_definitions: bool,
}

pub fn parse(
    text: &str,
    dependencies: &[Dependency<'_>],
    strictness: Strictness,
) -> Result<Parsed, SchemaError> {
    let mut parser = Parser {
        is_dependency: true,
        ..Parser::default()
    };
    for dependency in dependencies {
        let parsed = parser.document(dependency.text);
        parsed.map_err(|error| crate::json::in_dependency(error, dependency.name))?;
    }
    parser.is_dependency = false;
    parser.moves_definitions = false;
    parser.strictness = strictness;
    let root = parser.document(text)?;
    let mut types = parser.types;
    for id in 0..types.len() {
        if let Kind::Union(union) = &types[id].kind {
            let candidates = Candidates::new(&union.branches, &types);
            if let Kind::Union(union) = &mut types[id].kind {
                union.candidates = candidates;
            }
        }
    }
    if strictness == Strictness::New {
        defaults::check(&types, text.len())?;
    }
    Ok(Parsed {
        types,
        root,
        moves_definitions: parser.moves_definitions,
    })
}

#[derive(Default)]
struct Parser {
    types: Types,
    ids: HashMap<Name, TypeId>,
    /// The types whose definition has begun in the current text.
    defined: HashSet<TypeId>,
    /// The types that were used before their definition, each with the place of that use.
    forward: Vec<(TypeId, String)>,
    /// The names of the outermost type and of the fields that are being parsed.
    place: Vec<String>,
    name_bytes: usize,
    is_dependency: bool,
    strictness: Strictness,
    moves_definitions: bool,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<TypeId, SchemaError> {
        self.defined = HashSet::new();
        let root = self.any_type(&Json::parse(text, Syntax::Comments)?, "")?;
        for (id, place) in self.forward.drain(..) {
            if !self.defined.contains(&id) {
                return Err(SchemaError::Invalid(format!(
                    "{place}the type {} is neither defined in the schema nor in its references",
                    excerpt(self.types[id].full_name())
                )));
            }
        }
        Ok(root)
    }

    fn any_type(&mut self, json: &Json, namespace: &str) -> Result<TypeId, SchemaError> {
        let object = match json {
            Json::String(name) => return self.reference(name, namespace),
            Json::Array(branches) => return self.union(branches, namespace),
            Json::Object(object) => object,
            _ => return Err(self.invalid(&format!("{} is not a type", json.describe()))),
        };
        let kind = match self.required(object, "type", "a string", Json::as_str)? {
            keyword @ ("record" | "error" | "enum" | "fixed") => {
                return self.definition(keyword, object, namespace);
            }
            "array" => Kind::Array(self.inner_type(object, "items", namespace)?),
            "map" => Kind::Map(self.inner_type(object, "values", namespace)?),
            name => match Primitive::parse(name) {
                Some(primitive) => Kind::Primitive(primitive),
                // Avro-Java long accepted a reference in this form.
                None => return self.reference(name, namespace),
            },
        };
        Ok(self.add(with_properties(kind, object)))
    }

    fn inner_type(
        &mut self,
        object: &Object,
        key: &str,
        namespace: &str,
    ) -> Result<TypeId, SchemaError> {
        self.any_type(self.required(object, key, "a type", Some)?, namespace)
    }

    fn add(&mut self, new: Type) -> TypeId {
        self.types.push(new);
        self.types.len() - 1
    }

    fn reference(&mut self, text: &str, namespace: &str) -> Result<TypeId, SchemaError> {
        if let Some(primitive) = Primitive::parse(text) {
            return Ok(self.add(Type::new(Kind::Primitive(primitive))));
        }
        if text.starts_with('.') {
            // The stored text has no such dot, so there the name could mean another type.
            return Err(self.invalid(&format!("the name {} begins with a dot", excerpt(text))));
        }
        let name = self.name(text, namespace)?;
        let known = self.ids.get(&name);
        if let Some(&id) = known.or_else(|| self.ids.get(&Name::new(text, ""))) {
            return Ok(id);
        }
        let id = self.declare(name);
        self.forward.push((id, self.prefix()));
        self.moves_definitions = true;
        Ok(id)
    }

    fn declare(&mut self, name: Name) -> TypeId {
        let mut declared = Type::new(Kind::Undefined);
        declared.named = Some(Box::new(Named {
            name: name.clone(),
            doc: None,
            aliases: Vec::new(),
            is_imported: self.is_dependency,
        }));
        let id = self.add(declared);
        self.ids.insert(name, id);
        id
    }

    fn union(&mut self, items: &[Json], namespace: &str) -> Result<TypeId, SchemaError> {
        let mut branches = Vec::new();
        let mut positions = HashMap::new();
        for item in items {
            if item.as_array().is_some() {
                return Err(self.invalid("a union cannot contain a union"));
            }
            let id = self.any_type(item, namespace)?;
            let name = self.types[id].full_name();
            if positions.insert(name.to_owned(), branches.len()).is_some() {
                return Err(self.invalid(&format!("the union has {} twice", excerpt(name))));
            }
            branches.push(id);
        }
        Ok(self.add(Type::new(Kind::Union(Box::new(Union {
            branches,
            positions,
            candidates: Candidates::default(),
        })))))
    }

    fn definition(
        &mut self,
        keyword: &str,
        object: &Object,
        namespace: &str,
    ) -> Result<TypeId, SchemaError> {
        let named = self.named(object, namespace)?;
        let known = self.ids.get(&named.name).copied();
        let id = known.unwrap_or_else(|| self.declare(named.name.clone()));
        let is_repeated = !self.defined.insert(id);
        let is_complete = !matches!(self.types[id].kind, Kind::Undefined);
        let depth = self.place.len();
        if depth == 0 {
            self.place.push(excerpt(named.name.simple()));
        }
        let kind = match keyword {
            "enum" => Kind::Enum(self.enumeration(object)?),
            "fixed" => Kind::Fixed(self.required(object, "size", "a number of bytes", |size| {
                usize::try_from(size.as_integer::<i32>()?).ok()
            })?),
            _ => Kind::Record(self.record(object, keyword, named.name.namespace())?),
        };
        let mut new = with_properties(kind, object);
        new.named = Some(Box::new(named));
        if is_repeated || is_complete {
            // Avro-Java allows a second definition that is equal to the first.
            let form = if is_repeated {
                Form::Definition
            } else {
                Form::UndocumentedDefinition
            };
            let before = is_complete.then(|| printer::print(&self.types, id, form));
            self.types[id] = new;
            if before != Some(printer::print(&self.types, id, form)) {
                let name = excerpt(self.types[id].full_name());
                return Err(self.invalid(&format!("the type {name} has two different definitions")));
            }
            self.moves_definitions = true;
        } else {
            self.types[id] = new;
        }
        self.place.truncate(depth);
        Ok(id)
    }

    fn named(&mut self, object: &Object, namespace: &str) -> Result<Named, SchemaError> {
        let namespace = text(object, "namespace").unwrap_or(namespace);
        let name = self.required(object, "name", "a string", Json::as_str)?;
        let name = self.name(name, namespace)?;
        for part in name.full().split('.') {
            self.check_identifier(part, "name")?;
        }
        if Primitive::parse(name.full()).is_some() {
            return Err(self.invalid(&format!("a type cannot be named {}", name.full())));
        }
        let mut aliases = Vec::new();
        for alias in self.aliases(object)? {
            self.check_identifier(name::simple(alias), "alias")?;
            aliases.push(self.name(alias, name.namespace())?);
        }
        Ok(Named {
            name,
            doc: text(object, "doc").map(str::to_owned),
            aliases: distinct(aliases),
            is_imported: self.is_dependency,
        })
    }

    fn record(
        &mut self,
        object: &Object,
        keyword: &str,
        namespace: &str,
    ) -> Result<Record, SchemaError> {
        let mut fields = Vec::new();
        let mut positions = HashMap::new();
        for json in self.required(object, "fields", "an array", Json::as_array)? {
            let Some(object) = json.as_object() else {
                return Err(self.invalid(&format!("{} is not a field", json.describe())));
            };
            let name = self.required(object, "name", "a string", Json::as_str)?;
            self.check_identifier(name, "field name")?;
            self.place.push(excerpt(name));
            if positions.insert(name.to_owned(), fields.len()).is_some() {
                return Err(self.invalid("the record has this field twice"));
            }
            fields.push(self.field(name, object, namespace)?);
            self.place.pop();
        }
        Ok(Record {
            is_error: keyword == "error",
            fields,
            positions,
        })
    }

    fn field(&mut self, name: &str, object: &Object, space: &str) -> Result<Field, SchemaError> {
        let type_id = self.inner_type(object, "type", space)?;
        let order = object.get("order").map(|order| order.as_str());
        let order = match order
            .map(|order| order.unwrap_or("").to_ascii_lowercase())
            .as_deref()
        {
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            _ => return Err(self.invalid("\"order\" must be ascending, descending or ignore")),
        };
        let mut default = object.get("default").cloned();
        if self.types[type_id].kind.is_floating()
            && let Some(number) = text(object, "default").and_then(encoder::quoted_number)
        {
            default = Some(Json::Number(format!("{number:?}").into()));
        }
        let aliases = distinct(self.aliases(object)?).into_iter();
        Ok(Field {
            name: name.to_owned(),
            type_id,
            doc: text(object, "doc").map(str::to_owned),
            default,
            order,
            aliases: aliases.map(str::to_owned).collect(),
            properties: properties(object, |key| FIELD_ATTRIBUTES.contains(&key)),
        })
    }

    fn enumeration(&self, object: &Object) -> Result<Enum, SchemaError> {
        let symbols = self.required(object, "symbols", "an array of strings", Json::as_strings)?;
        let mut positions = HashMap::new();
        for (position, &symbol) in symbols.iter().enumerate() {
            self.check_identifier(symbol, "symbol")?;
            if positions.insert(symbol.to_owned(), position).is_some() {
                let symbol = excerpt(symbol);
                return Err(self.invalid(&format!("the enum has the symbol {symbol} twice")));
            }
        }
        let default = text(object, "default");
        if let Some(default) = default.filter(|&default| !positions.contains_key(default)) {
            let default = excerpt(default);
            return Err(self.invalid(&format!("the enum's default {default} is not a symbol")));
        }
        Ok(Enum {
            symbols: symbols.into_iter().map(str::to_owned).collect(),
            positions,
            default: default.map(str::to_owned),
        })
    }

    fn aliases<'j>(&self, object: &'j Object) -> Result<Vec<&'j str>, SchemaError> {
        match object.get("aliases") {
            Some(_) => self.required(object, "aliases", "an array of strings", Json::as_strings),
            None => Ok(Vec::new()),
        }
    }

    fn name(&mut self, text: &str, namespace: &str) -> Result<Name, SchemaError> {
        let name = Name::new(text, namespace);
        self.check_length(name.full())?;
        self.name_bytes += name.full().len();
        if self.name_bytes > ALL_NAMES_BYTES_MAX {
            return Err(SchemaError::TooLarge(format!(
                "the full names in the schema exceed the limit of {ALL_NAMES_BYTES_MAX} bytes"
            )));
        }
        Ok(name)
    }

    fn check_length(&self, name: &str) -> Result<(), SchemaError> {
        if name.len() <= NAME_BYTES_MAX {
            return Ok(());
        }
        Err(SchemaError::TooLarge(format!(
            "{}the name {} exceeds the limit of {NAME_BYTES_MAX} bytes",
            self.prefix(),
            excerpt(name)
        )))
    }

    fn check_identifier(&self, text: &str, what: &str) -> Result<(), SchemaError> {
        if self.strictness == Strictness::New && !name::is_identifier(text) {
            return Err(self.invalid(&format!(
                "invalid {what} \"{}\": use letters, digits and '_', and do not begin with a digit",
                excerpt(text)
            )));
        }
        self.check_length(text)
    }

    fn required<'j, T>(
        &self,
        object: &'j Object,
        key: &str,
        expected: &str,
        convert: impl FnOnce(&'j Json) -> Option<T>,
    ) -> Result<T, SchemaError> {
        let Some(json) = object.get(key) else {
            return Err(self.invalid(&format!("the attribute \"{key}\" is missing")));
        };
        convert(json).ok_or_else(|| self.invalid(&format!("\"{key}\" must be {expected}")))
    }

    /// The beginning of an error message: the outermost type and the innermost fields.
    fn prefix(&self) -> String {
        match &self.place[..] {
            [] => String::new(),
            [root, _, _, .., a, b, c, d] => format!("{root}.(...).{a}.{b}.{c}.{d}: "),
            place => format!("{}: ", place.join(".")),
        }
    }

    fn invalid(&self, reason: &str) -> SchemaError {
        SchemaError::Invalid(self.prefix() + reason)
    }
}

/// An optional attribute. As in Avro-Java, a value that is not a string counts as absent.
fn text<'j>(object: &'j Object, key: &str) -> Option<&'j str> {
    object.get(key)?.as_str()
}

fn properties(object: &Object, is_reserved: impl Fn(&str) -> bool) -> Object {
    let members = object.iter().filter(|(key, _)| !is_reserved(key));
    let members = members.map(|(key, value)| (key.into(), value.clone()));
    Object::new(members.collect())
}

fn with_properties(kind: Kind, object: &Object) -> Type {
    let is_enum = matches!(kind, Kind::Enum(_));
    let is_reserved = |key: &str| TYPE_ATTRIBUTES.contains(&key) || is_enum && key == "default";
    let properties = properties(object, is_reserved);
    Type {
        decimal: DecimalType::new(&kind, &properties),
        kind,
        named: None,
        properties,
    }
}

fn distinct<T: Clone + Eq + Hash>(mut items: Vec<T>) -> Vec<T> {
    let mut seen = HashSet::new();
    items.retain(|item| seen.insert(item.clone()));
    items
}
