//! Checks and compiles the keywords of one subschema. Keywords that its draft lacks are ignored.

use super::compiler::{Compiler, Place, Resource};
use super::nodes::{ANYTHING, Arrays, Bound, Count, Kind, NodeId, Objects, Plain, TypeSet};
use crate::error::SchemaError;
use crate::json::{Json, Object, Style};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A version of JSON Schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Draft {
    Four,
    Six,
    Seven,
    Of2019,
    Of2020,
}

impl Draft {
    /// The draft that `$schema` names, if it is a known one.
    pub fn of(schema: &Json) -> Option<Draft> {
        let uri = schema.get("$schema")?.as_str()?.trim_end_matches('#');
        match uri.split_once("://json-schema.org/")?.1 {
            "draft-04/schema" => Some(Draft::Four),
            "draft-06/schema" => Some(Draft::Six),
            "draft-07/schema" => Some(Draft::Seven),
            "draft/2019-09/schema" => Some(Draft::Of2019),
            "draft/2020-12/schema" => Some(Draft::Of2020),
            _ => None,
        }
    }

    fn has(self, keyword: &str) -> bool {
        match keyword {
            "const" | "contains" | "propertyNames" => self >= Draft::Six,
            "if" | "then" | "else" => self >= Draft::Seven,
            "dependentRequired"
            | "dependentSchemas"
            | "minContains"
            | "maxContains"
            | "unevaluatedItems"
            | "unevaluatedProperties" => self >= Draft::Of2019,
            "$recursiveRef" => self == Draft::Of2019,
            "prefixItems" | "$dynamicRef" => self == Draft::Of2020,
            "additionalItems" => self < Draft::Of2020,
            _ => true,
        }
    }
}

const SCALAR_KEYWORDS: [&str; 11] = [
    "type",
    "enum",
    "const",
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
    "minLength",
    "maxLength",
    "pattern",
];
const ARRAY_KEYWORDS: [&str; 8] = [
    "items",
    "prefixItems",
    "additionalItems",
    "unevaluatedItems",
    "minItems",
    "maxItems",
    "uniqueItems",
    "contains",
];
const OBJECT_KEYWORDS: [&str; 11] = [
    "properties",
    "patternProperties",
    "additionalProperties",
    "unevaluatedProperties",
    "required",
    "minProperties",
    "maxProperties",
    "propertyNames",
    "dependencies",
    "dependentRequired",
    "dependentSchemas",
];

pub struct Keywords<'c, 'a> {
    compiler: &'c mut Compiler<'a>,
    object: &'a Object,
    resource: &'c Resource<'a>,
    place: Rc<Place<'a>>,
}

impl<'c, 'a> Keywords<'c, 'a> {
    pub fn new(
        compiler: &'c mut Compiler<'a>,
        object: &'a Object,
        resource: &'c Resource<'a>,
        place: Rc<Place<'a>>,
    ) -> Self {
        Keywords {
            compiler,
            object,
            resource,
            place,
        }
    }

    pub fn compile(mut self) -> Result<NodeId, SchemaError> {
        for keyword in ["$schema", "title", "description", "format"] {
            self.read(keyword, "a string", Json::as_str)?;
        }
        self.schema_map("definitions")?;
        self.schema_map("$defs")?;
        let mut parts = Vec::new();
        // Dynamic references are resolved like static ones.
        for keyword in ["$ref", "$recursiveRef", "$dynamicRef"] {
            if let Some(target) = self.read(keyword, "a string", Json::as_str)? {
                parts.push(self.compiler.reference(target, self.resource, &self.place));
            }
        }
        // Before 2019, the keywords beside a reference have no effect.
        if parts.is_empty() || self.resource.draft >= Draft::Of2019 {
            self.combinators(&mut parts)?;
            let plain = self.plain(!parts.is_empty())?;
            parts.splice(..0, plain);
        }
        let id = match parts[..] {
            [] => ANYTHING,
            [only] => only,
            _ => self.compiler.add(Kind::All(parts), TypeSet::ALL),
        };
        Ok(match self.get("default") {
            Some(_) => self.compiler.with_default(id),
            None => id,
        })
    }

    fn combinators(&mut self, parts: &mut Vec<NodeId>) -> Result<(), SchemaError> {
        parts.extend(self.schema_list("allOf")?);
        let mut kinds = Vec::new();
        for (keyword, is_exclusive) in [("anyOf", false), ("oneOf", true)] {
            let branches = self.schema_list(keyword)?;
            kinds.extend((!branches.is_empty()).then_some(Kind::Any {
                branches,
                is_exclusive,
            }));
        }
        kinds.extend(self.schema("not")?.map(Kind::Not));
        let then = self.schema("then")?.unwrap_or(ANYTHING);
        let otherwise = self.schema("else")?.unwrap_or(ANYTHING);
        kinds.extend(
            self.schema("if")?
                .map(|test| Kind::If([test, then, otherwise])),
        );
        for kind in kinds {
            parts.push(self.compiler.add(kind, TypeSet::ALL));
        }
        Ok(())
    }

    /// `is_combined` says whether other subschemas apply to the same value.
    fn plain(&mut self, is_combined: bool) -> Result<Option<NodeId>, SchemaError> {
        let has_any = |keywords: &[&str]| keywords.iter().any(|key| self.get(key).is_some());
        let (has_arrays, has_objects) = (has_any(&ARRAY_KEYWORDS), has_any(&OBJECT_KEYWORDS));
        if !has_arrays && !has_objects && !has_any(&SCALAR_KEYWORDS) {
            return Ok(None);
        }
        let (mut plain, types) = self.scalars()?;
        if has_arrays {
            plain.arrays = Some(self.arrays(is_combined)?);
        }
        if has_objects {
            plain.objects = Some(self.objects(is_combined)?);
        }
        Ok(Some(self.compiler.add(Kind::Plain(plain), types)))
    }

    fn scalars(&mut self) -> Result<(Box<Plain>, TypeSet), SchemaError> {
        let expected = "null, boolean, integer, number, string, array, object, or a list of them";
        let types = self.read("type", expected, |json| {
            let names = json.as_strings().or_else(|| Some(vec![json.as_str()?]))?;
            let mut sets = names.into_iter().map(TypeSet::parse);
            let first = sets.next()??;
            sets.try_fold(first, |all, one| Some(all | one?))
        })?;
        let mut types = types.unwrap_or(TypeSet::ALL);
        let values = self.values()?;
        if let Some(values) = &values {
            let present = values.values().map(TypeSet::of);
            types = types & present.fold(TypeSet::NONE, |all, one| all | one);
        }
        let pattern = self.read("pattern", "a string", Json::as_str)?;
        let positive = |json: &Json| json.as_decimal().filter(|number| number.signum() > 0);
        let plain = Plain {
            values,
            minimum: self.bound("minimum", "exclusiveMinimum", false)?,
            maximum: self.bound("maximum", "exclusiveMaximum", true)?,
            multiple_of: self.read("multipleOf", "a number above 0", positive)?,
            length: self.count("minLength", "maxLength", 0)?,
            pattern: pattern
                .map(|text| self.compiler.pattern(text))
                .transpose()?,
            arrays: None,
            objects: None,
        };
        Ok((Box::new(plain), types))
    }

    fn values(&self) -> Result<Option<BTreeMap<String, Json>>, SchemaError> {
        let entry = |value: &Json| (value.text(Style::CANONICAL), value.clone());
        let listed = self.read("enum", "an array", Json::as_array)?;
        let listed = listed.map(|values| BTreeMap::from_iter(values.iter().map(entry)));
        let Some(constant) = self.get("const").map(entry) else {
            return Ok(listed);
        };
        let is_listed = listed.is_none_or(|listed| listed.contains_key(&constant.0));
        Ok(Some(BTreeMap::from_iter(is_listed.then_some(constant))))
    }

    /// The tighter of an inclusive and an exclusive bound.
    fn bound(
        &self,
        inclusive: &str,
        exclusive: &str,
        is_upper: bool,
    ) -> Result<Option<Bound>, SchemaError> {
        let read = |keyword, is_exclusive| {
            let value = self.read(keyword, "a number", Json::as_decimal)?;
            Ok(value.map(|value| Bound {
                value,
                is_exclusive,
            }))
        };
        if self.resource.draft == Draft::Four {
            let is_exclusive = self.read(exclusive, "a boolean in draft 4", Json::as_bool)?;
            return read(inclusive, is_exclusive.unwrap_or(false));
        }
        Ok(match (read(inclusive, false)?, read(exclusive, true)?) {
            (Some(wide), Some(tight)) if wide.includes(&tight, is_upper) => Some(tight),
            (first, second) => first.or(second),
        })
    }

    fn count(&self, min: &str, max: &str, default_min: usize) -> Result<Count, SchemaError> {
        let read = |keyword| {
            self.read(keyword, "an integer that is not negative", |json| {
                let number = json.as_decimal()?;
                let count = number.scaled(0).and_then(|n| usize::try_from(n).ok());
                (number.is_integer() && number.signum() >= 0).then(|| count.unwrap_or(usize::MAX))
            })
        };
        Ok(Count {
            min: read(min)?.unwrap_or(default_min),
            max: read(max)?,
        })
    }

    fn arrays(&mut self, is_combined: bool) -> Result<Box<Arrays>, SchemaError> {
        let mut arrays = Box::<Arrays>::default();
        arrays.count = self.count("minItems", "maxItems", 0)?;
        arrays.is_unique = self.read("uniqueItems", "a boolean", Json::as_bool)? == Some(true);
        let additional = self.schema("additionalItems")?;
        let tuple = self.get("items").and_then(Json::as_array);
        let rest = match tuple.filter(|_| self.resource.draft < Draft::Of2020) {
            Some([]) => additional,
            Some(_) => {
                arrays.prefix = self.schema_list("items")?;
                additional
            }
            None => {
                arrays.prefix = self.schema_list("prefixItems")?;
                self.schema("items")?
            }
        };
        let matches = self.count("minContains", "maxContains", 1)?;
        arrays.contains = self.schema("contains")?.map(|id| (id, matches));
        let unevaluated = self.schema("unevaluatedItems")?.unwrap_or(ANYTHING);
        match rest {
            Some(rest) => arrays.rest = rest,
            None if is_combined || arrays.contains.is_some() => arrays.unevaluated = unevaluated,
            None => arrays.rest = unevaluated,
        }
        Ok(arrays)
    }

    fn objects(&mut self, is_combined: bool) -> Result<Box<Objects>, SchemaError> {
        let mut objects = Box::<Objects>::default();
        objects.count = self.count("minProperties", "maxProperties", 0)?;
        let required = self.read("required", "an array of strings", names)?;
        objects.required = required.unwrap_or_default();
        for (name, id) in self.schema_map("properties")? {
            objects.properties.insert(name.to_owned(), id);
        }
        for (source, id) in self.schema_map("patternProperties")? {
            let pattern = self.compiler.pattern(source)?;
            objects.patterns.insert(source.to_owned(), (pattern, id));
        }
        objects.names = self.schema("propertyNames")?.unwrap_or(ANYTHING);
        self.dependencies(&mut objects)?;
        let is_combined = is_combined || !objects.dependent_schemas.is_empty();
        let unevaluated = self.schema("unevaluatedProperties")?.unwrap_or(ANYTHING);
        match self.schema("additionalProperties")? {
            Some(additional) => objects.additional = additional,
            None if is_combined => objects.unevaluated = unevaluated,
            None => objects.additional = unevaluated,
        }
        Ok(objects)
    }

    fn dependencies(&mut self, objects: &mut Objects) -> Result<(), SchemaError> {
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            let members = self.read(keyword, "an object", Json::as_object)?;
            for (name, json) in members.into_iter().flat_map(Object::iter) {
                let place = self.place.child(keyword.to_owned(), Some(name));
                match (names(json), keyword) {
                    (None, "dependentRequired") => {
                        return Err(place.invalid("expected an array of strings"));
                    }
                    (None, _) | (_, "dependentSchemas") => {
                        let id = self.compiler.subschema(json, self.resource, place)?;
                        objects.dependent_schemas.insert(name.to_owned(), id);
                    }
                    (Some(names), _) => {
                        let entry = objects.dependent_required.entry(name.to_owned());
                        entry.or_default().extend(names);
                    }
                }
            }
        }
        Ok(())
    }

    fn schema(&mut self, keyword: &str) -> Result<Option<NodeId>, SchemaError> {
        let Some(json) = self.get(keyword) else {
            return Ok(None);
        };
        let place = self.place.child(keyword.to_owned(), None);
        Ok(Some(self.compiler.subschema(json, self.resource, place)?))
    }

    /// Empty if the keyword is absent.
    fn schema_list(&mut self, keyword: &str) -> Result<Vec<NodeId>, SchemaError> {
        let items = self.read(keyword, "an array of at least one schema", |json| {
            json.as_array().filter(|items| !items.is_empty())
        })?;
        let mut ids = Vec::new();
        for (index, json) in items.unwrap_or_default().iter().enumerate() {
            let place = self.place.child(format!("{keyword}/{index}"), None);
            ids.push(self.compiler.subschema(json, self.resource, place)?);
        }
        Ok(ids)
    }

    fn schema_map(&mut self, keyword: &str) -> Result<Vec<(&'a str, NodeId)>, SchemaError> {
        let members = self.read(keyword, "an object", Json::as_object)?;
        let mut ids = Vec::new();
        for (name, json) in members.into_iter().flat_map(Object::iter) {
            let place = self.place.child(keyword.to_owned(), Some(name));
            ids.push((name, self.compiler.subschema(json, self.resource, place)?));
        }
        Ok(ids)
    }

    fn get(&self, keyword: &str) -> Option<&'a Json> {
        let json = self.object.get(keyword);
        json.filter(|_| self.resource.draft.has(keyword))
    }

    fn read<T>(
        &self,
        keyword: &str,
        expected: &str,
        convert: impl FnOnce(&'a Json) -> Option<T>,
    ) -> Result<Option<T>, SchemaError> {
        let Some(json) = self.get(keyword) else {
            return Ok(None);
        };
        convert(json).map(Some).ok_or_else(|| {
            let found = json.describe();
            let reason = format!("\"{keyword}\" must be {expected}, but is {found}");
            self.place.invalid(&reason)
        })
    }
}

fn names(json: &Json) -> Option<BTreeSet<String>> {
    Some(json.as_strings()?.into_iter().map(str::to_owned).collect())
}
