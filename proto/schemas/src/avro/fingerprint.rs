//! Hashes a schema's text in one pass, ignoring all that the printer drops or rearranges.
//!
//! A named type counts as its simple name wherever it appears, and its definition and its namespace
//! go into a set. So it makes no difference where a type is defined or how its name is spelled.

use super::encoder::quoted_number;
use super::name::simple;
use super::parser::TYPE_ATTRIBUTES;
use super::types::Primitive;
use crate::json::hash::{self, mix};
use crate::json::{Reader, Syntax, SyntaxError, Token};
use std::borrow::Cow;

pub fn fingerprint(text: &str) -> u64 {
    match any_type(&mut Reader::new(text, Syntax::Comments)) {
        Ok(part) => mix(part.hash, hash::set(part.definitions)),
        Err(_) => hash::string(text),
    }
}

/// The hash of a part of a schema, and the hashes of the definitions and namespaces in it.
#[derive(Default)]
struct Part {
    hash: u64,
    definitions: Vec<u64>,
}

impl Part {
    fn new(hash: u64) -> Part {
        let definitions = Vec::new();
        Part { hash, definitions }
    }

    fn reference(name: &str) -> Part {
        Part::new(hash::string(simple(name)))
    }

    fn with(mut self, hashes: &[u64]) -> Part {
        self.hash = hashes.iter().copied().fold(self.hash, mix);
        self
    }
}

type ReadPart = fn(&mut Reader<'_>) -> Result<Part, SyntaxError>;

fn any_type(reader: &mut Reader<'_>) -> Result<Part, SyntaxError> {
    match reader.value()? {
        Token::String(name) => Ok(Part::reference(&name)),
        Token::Array => items(reader, any_type),
        Token::Object => Attributes::read(reader).map(Attributes::into_part),
        _ => Ok(Part::default()),
    }
}

fn items(reader: &mut Reader<'_>, read: ReadPart) -> Result<Part, SyntaxError> {
    let mut all = Part::new(1);
    while reader.has_item()? {
        let item = read(reader)?;
        all.hash = mix(all.hash, item.hash);
        all.definitions.extend(item.definitions);
    }
    Ok(all)
}

/// The attributes of a type. Which of them count is known only at the end, from `type`.
#[derive(Default)]
struct Attributes<'a> {
    keyword: Cow<'a, str>,
    name: Cow<'a, str>,
    namespace: Cow<'a, str>,
    doc: u64,
    aliases: u64,
    symbols: u64,
    size: u64,
    /// The hash, and whether the value is a string.
    default: Option<(u64, bool)>,
    fields: Part,
    items: Part,
    values: Part,
    properties: Vec<(u64, u64)>,
}

impl<'a> Attributes<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Attributes<'a>, SyntaxError> {
        let mut all = Attributes::default();
        while let Some(key) = reader.key()? {
            match &*key {
                "type" => all.keyword = string(reader)?.unwrap_or_default(),
                "name" => all.name = string(reader)?.unwrap_or_default(),
                "namespace" => all.namespace = string(reader)?.unwrap_or_default(),
                "doc" => all.doc = doc(reader)?,
                "aliases" => all.aliases = aliases(reader)?,
                "symbols" => all.symbols = hash::value(reader)?,
                "size" => all.size = hash::value(reader)?,
                "items" => all.items = any_type(reader)?,
                "values" => all.values = any_type(reader)?,
                "fields" => {
                    all.fields = match reader.value()? {
                        Token::Array => items(reader, field)?,
                        token => Part::new(hash::rest(&token, reader)?),
                    }
                }
                "default" => {
                    let token = reader.value()?;
                    let is_string = matches!(token, Token::String(_));
                    all.default = Some((hash::rest(&token, reader)?, is_string));
                }
                key => {
                    debug_assert!(!TYPE_ATTRIBUTES.contains(&key));
                    let value = hash::value(reader)?;
                    all.properties.push((hash::string(key), value));
                }
            }
        }
        Ok(all)
    }

    fn into_part(mut self) -> Part {
        let keyword = &*self.keyword;
        if let Some((default, is_string)) = self.default
            && (is_string || keyword != "enum")
        {
            self.properties.push((hash::string("default"), default));
        }
        let has_properties = !self.properties.is_empty();
        let own = [hash::string(keyword), hash::members(self.properties)];
        let body = match keyword {
            "record" | "error" => self.fields,
            "enum" => Part::new(self.symbols),
            "fixed" => Part::new(self.size),
            "array" => return self.items.with(&own),
            "map" => return self.values.with(&own),
            _ if has_properties && Primitive::parse(keyword).is_some() => {
                return Part::default().with(&own);
            }
            _ => return Part::reference(keyword),
        };
        let split = self.name.rsplit_once('.');
        let (namespace, name) = split.unwrap_or((&self.namespace, &self.name));
        let name = hash::string(name);
        let mut part = body.with(&own).with(&[name, self.doc, self.aliases]);
        part.definitions.push(part.hash);
        if !namespace.is_empty() {
            part.definitions.push(hash::string(namespace));
        }
        part.hash = name;
        part
    }
}

fn field(reader: &mut Reader<'_>) -> Result<Part, SyntaxError> {
    let token = reader.value()?;
    if !matches!(token, Token::Object) {
        return hash::rest(&token, reader).map(Part::new);
    }
    let mut part = Part::default();
    let [
        mut name,
        mut documentation,
        mut default,
        mut order,
        mut names,
    ] = [0; 5];
    let mut properties = Vec::new();
    while let Some(key) = reader.key()? {
        match &*key {
            "type" => part = any_type(reader)?,
            "name" => name = hash::value(reader)?,
            "doc" => documentation = doc(reader)?,
            "aliases" => names = aliases(reader)?,
            "order" => {
                let text = string(reader)?.unwrap_or_default().to_ascii_lowercase();
                order = u64::from(text == "descending") + 2 * u64::from(text == "ignore");
            }
            "default" => {
                default = match reader.value()? {
                    Token::String(text) => {
                        quoted_number(&text).map_or_else(|| hash::string(&text), hash::number)
                    }
                    token => hash::rest(&token, reader)?,
                }
            }
            key => properties.push((hash::string(key), hash::value(reader)?)),
        }
    }
    let properties = hash::members(properties);
    Ok(part.with(&[name, documentation, default, order, names, properties]))
}

/// Reads any value, and returns it if it is a string.
fn string<'a>(reader: &mut Reader<'a>) -> Result<Option<Cow<'a, str>>, SyntaxError> {
    match reader.value()? {
        Token::String(text) => Ok(Some(text)),
        token => hash::rest(&token, reader).map(|_| None),
    }
}

fn doc(reader: &mut Reader<'_>) -> Result<u64, SyntaxError> {
    Ok(string(reader)?.map_or(0, |text| hash::string(&text)))
}

/// 0 for an empty list.
fn aliases(reader: &mut Reader<'_>) -> Result<u64, SyntaxError> {
    let token = reader.value()?;
    if !matches!(token, Token::Array) {
        return hash::rest(&token, reader);
    }
    let mut names = Vec::new();
    while reader.has_item()? {
        names.extend(string(reader)?.map(|alias| hash::string(simple(&alias))));
    }
    Ok(hash::set(names))
}
