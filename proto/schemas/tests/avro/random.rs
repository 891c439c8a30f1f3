//! Seeded random schemas and values.
//!
//! Each part of a schema has its own seed, so a *variant* can differ in a few parts and agree in the
//! rest. The *spelling* selects one of the texts that mean the same schema.

use serde_json::{Map, Value, json};
use std::hash::{DefaultHasher, Hash, Hasher};

const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];
const TEXTS: [&str; 6] = [
    "",
    "NaN",
    "a \"b\"\\/",
    "é€😀",
    "\u{1}\u{1f}\n\u{7f}",
    "map",
];

pub fn derive(seed: u64, label: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (seed, label).hash(&mut hasher);
    hasher.finish()
}

fn pick<T: Clone>(seed: u64, options: &[T]) -> T {
    options[seed as usize % options.len()].clone()
}

/// A schema in which all names are full names.
pub struct RandomSchema {
    root: Value,
    /// The named types. A record is `null` until it is complete.
    definitions: Map<String, Value>,
    variant: u64,
}

impl RandomSchema {
    /// Variant 0 is the original.
    pub fn new(seed: u64, variant: u64) -> RandomSchema {
        let mut schema = RandomSchema {
            root: Value::Null,
            definitions: Map::new(),
            variant,
        };
        schema.root = match derive(seed, "root") % 5 {
            0 => schema.any_type(seed, 0),
            _ => schema.named(seed, "record", 0),
        };
        schema
    }

    fn choice(&self, seed: u64, label: &str) -> u64 {
        let changed = derive(seed, (label, self.variant));
        if self.variant != 0 && derive(changed, ()).is_multiple_of(20) {
            return changed;
        }
        derive(seed, label)
    }

    fn chance(&self, seed: u64, label: &str, one_in: u64) -> bool {
        self.choice(seed, label).is_multiple_of(one_in)
    }

    fn any_type(&mut self, seed: u64, depth: u32) -> Value {
        if !self.chance(seed, "union", 3) {
            return self.branch(seed, depth);
        }
        let mut branches: Vec<Value> = Vec::new();
        for index in 0..=self.choice(seed, "branches") % 4 {
            let before = self.definitions.clone();
            let branch = self.branch(
                if index == 0 {
                    seed
                } else {
                    derive(seed, index)
                },
                depth,
            );
            if branch.is_array()
                || branches
                    .iter()
                    .any(|other| name_of(other) == name_of(&branch))
            {
                self.definitions = before;
            } else {
                branches.push(branch);
            }
        }
        branches.extend(branches.is_empty().then(|| json!("null")));
        branches.into()
    }

    fn branch(&mut self, seed: u64, depth: u32) -> Value {
        let inner = derive(seed, "inner");
        let mut chosen = match self.choice(seed, "kind") % if depth < 4 { 16 } else { 11 } {
            0..=6 => json!({"type": pick(self.choice(seed, "primitive"), &PRIMITIVES)}),
            7 => json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}),
            8 => return self.named(seed, "enum", depth),
            9 => return self.named(seed, "fixed", depth),
            10 | 11 if !self.definitions.is_empty() => {
                let names = Vec::from_iter(self.definitions.keys().map(String::as_str));
                return self.reference(pick(self.choice(seed, "target"), &names), seed);
            }
            12 => json!({"type": "array", "items": self.any_type(inner, depth + 1)}),
            13 => json!({"type": "map", "values": self.any_type(inner, depth + 1)}),
            _ => return self.named(seed, "record", depth),
        };
        self.annotate(&mut chosen, seed);
        chosen
    }

    fn reference(&self, name: &str, seed: u64) -> Value {
        match self.definitions[name] {
            Value::Null => pick(
                seed,
                &[
                    json!(["null", name]),
                    json!({"type": "array", "items": name}),
                ],
            ),
            _ => json!(name),
        }
    }

    fn named(&mut self, seed: u64, keyword: &str, depth: u32) -> Value {
        let namespace = |choice| pick(choice, &["a", "a", "a.b", "é"]);
        let original = format!(
            "{}.T{}",
            namespace(derive(seed, "space")),
            derive(seed, "name") % 12
        );
        let name = format!(
            "{}.T{}",
            namespace(self.choice(seed, "space")),
            self.choice(seed, "name") % 12
        );
        if self.definitions.contains_key(&name) {
            return self.reference(&name, seed);
        }
        self.definitions.insert(name.clone(), Value::Null);
        let mut named = json!({"type": keyword, "name": name});
        let count = self.choice(seed, "count") % 5;
        match keyword {
            "fixed" => named["size"] = count.into(),
            "enum" => {
                named["symbols"] = json!(["A", "NaN", "b", "_c", "map"][..=count as usize]);
                if self.chance(seed, "default", 3) {
                    named["default"] = "A".into();
                }
            }
            _ => {
                let fields = (0..count + u64::from(depth == 0)).map(|n| self.field(seed, n, depth));
                named["fields"] = fields.collect();
            }
        }
        if self.chance(seed, "aliases", 3) {
            named["aliases"] = json!(["z.Old", original]);
        }
        self.document(&mut named, seed);
        self.definitions.insert(name, named.clone());
        named
    }

    fn field(&mut self, record: u64, index: u64, depth: u32) -> Value {
        let seed = derive(record, ("field", index));
        let name = |choice| match choice % 4 {
            0 => format!("g{index}"),
            _ => ["map", "int", "f2", "f3", "f4"][index as usize].to_owned(),
        };
        let of = self.any_type(seed, depth + 1);
        let mut field = json!({"name": name(self.choice(seed, "field")), "type": of});
        if self.chance(seed, "has default", 2) {
            field["default"] = self.value_of(&of, derive(seed, "default"), 2, true);
        }
        if self.chance(seed, "field aliases", 4) && field["name"] != name(derive(seed, "field")) {
            field["aliases"] = json!(["old", name(derive(seed, "field"))]);
        }
        if self.chance(seed, "order", 6) {
            field["order"] = pick(seed, &["descending", "ignore"]).into();
        }
        self.document(&mut field, derive(seed, "of the field"));
        field
    }

    fn document(&self, part: &mut Value, seed: u64) {
        if self.chance(seed, "has doc", 4) {
            part["doc"] = pick(self.choice(seed, "doc"), &TEXTS).into();
        }
        self.annotate(part, seed);
    }

    fn annotate(&self, part: &mut Value, seed: u64) {
        let values = [
            json!({"b": [1, null], "a": true}),
            json!(TEXTS),
            json!([1e7, 1e-3, 9.5e-4, -0.0, 1234567.25, 1e300, i64::MAX]),
        ];
        for key in ["x", "connect.name"] {
            if self.chance(seed, key, 8) {
                part[key] = pick(derive(seed, (key, 1)), &values);
            }
        }
    }

    /// A value in Avro's JSON encoding.
    pub fn value(&self, seed: u64) -> Value {
        self.value_of(&self.root, seed, 0, false)
    }

    fn value_of(&self, of: &Value, seed: u64, depth: u32, is_default: bool) -> Value {
        let inner = |of, label| self.value_of(of, derive(seed, label), depth + 1, is_default);
        let is_open = |of: &Value| self.definitions.get(name_of(of)) == Some(&Value::Null);
        let count = |of| {
            if depth > 4 || is_open(of) {
                0
            } else {
                seed % 3
            }
        };
        let bytes =
            |length| String::from_iter((0..length).map(|n| char::from(derive(seed, n) as u8)));
        let integer = seed.cast_signed() >> (derive(seed, "shift") % 64);
        match (of, of["type"].as_str().unwrap_or("")) {
            (Value::String(name), _) => match self.definitions.get(name) {
                Some(defined) => self.value_of(defined, seed, depth, is_default),
                None => self.value_of(&json!({"type": name}), seed, depth, is_default),
            },
            (Value::Array(branches), _) if is_default => inner(&branches[0], 0),
            (Value::Array(branches), _) => {
                let branch = &branches[if depth > 4 {
                    0
                } else {
                    seed as usize % branches.len()
                }];
                match name_of(branch) {
                    "null" => Value::Null,
                    name => json!({name: inner(branch, 0)}),
                }
            }
            (_, "null") => Value::Null,
            (_, "boolean") => seed.is_multiple_of(2).into(),
            (_, "int") => (integer as i32).into(),
            (_, "long") => integer.into(),
            (_, "float" | "double") => (f64::from(integer as i16) / 8.0).into(),
            (_, "string") => pick(seed, &TEXTS).into(),
            (_, "bytes") => bytes(seed % 6).into(),
            (_, "fixed") => bytes(of["size"].as_u64().expect("a size")).into(),
            (_, "enum") => pick(seed, of["symbols"].as_array().expect("symbols")),
            (_, "array") => (0..count(&of["items"]))
                .map(|n| inner(&of["items"], n))
                .collect(),
            (_, "map") => (0..count(&of["values"]))
                .map(|n| (pick(derive(seed, n), &TEXTS), inner(&of["values"], n)))
                .collect(),
            _ => (0..)
                .zip(of["fields"].as_array().expect("fields"))
                .map(|(n, field)| {
                    (
                        field["name"].as_str().expect("a name"),
                        inner(&field["type"], n),
                    )
                })
                .collect(),
        }
    }

    /// One of the texts for this schema. They have the same normal form.
    pub fn text(&self, spelling: u64) -> String {
        let mut speller = Speller(spelling);
        let spelled = speller.any_type(&self.root, "");
        speller.write(&spelled)
    }

    /// The text of a dependency that defines the types, and of a schema that only references them.
    pub fn split(&self) -> Option<(String, String)> {
        let name = self.root["name"].as_str()?;
        let user = json!({"type": "record", "name": "a.User", "fields": [
            {"name": "root", "type": name},
            {"name": "any", "type": Vec::from_iter(self.definitions.keys())},
        ]});
        Some((self.text(0), user.to_string()))
    }
}

/// The name of a branch.
fn name_of(of: &Value) -> &str {
    let name = of.as_str().or(of["name"].as_str()).or(of["type"].as_str());
    name.unwrap_or("union")
}

/// Chooses among equivalent ways to write a schema.
struct Speller(u64);

impl Speller {
    fn next(&mut self) -> u64 {
        self.0 = derive(self.0, ());
        self.0
    }

    fn flip(&mut self) -> bool {
        self.next().is_multiple_of(2)
    }

    fn any_type(&mut self, of: &Value, namespace: &str) -> Value {
        let mut spelled = of.clone();
        let (own, simple) = name_of(of)
            .rsplit_once('.')
            .unwrap_or((namespace, name_of(of)));
        match of {
            Value::String(_) if own == namespace && self.flip() => return simple.into(),
            Value::Array(all) => return all.iter().map(|b| self.any_type(b, namespace)).collect(),
            Value::Object(object) if object.len() == 1 && self.flip() => return simple.into(),
            Value::Object(_) => {}
            _ => return spelled,
        }
        if of["name"].is_null() && self.flip() {
            spelled["doc"] = "dropped".into();
        } else if of["name"].is_string() && self.flip() {
            spelled["name"] = simple.into();
            if own != namespace || self.flip() {
                spelled["namespace"] = own.into();
            }
        }
        for key in ["items", "values"]
            .into_iter()
            .filter(|&key| !of[key].is_null())
        {
            spelled[key] = self.any_type(&of[key], namespace);
        }
        let fields = spelled.get_mut("fields").and_then(Value::as_array_mut);
        for field in fields.into_iter().flatten() {
            field["type"] = self.any_type(&field["type"], own);
            if field["order"].is_null() && self.flip() {
                field["order"] = "ascending".into();
            }
        }
        spelled
    }

    /// Writes JSON with keys in any order, and with white space.
    fn write(&mut self, json: &Value) -> String {
        let comma = pick(self.next(), &[",", ", ", " ,\r\n\t"]);
        match json {
            Value::Array(items) => {
                format!(
                    "[{}]",
                    Vec::from_iter(items.iter().map(|item| self.write(item))).join(comma)
                )
            }
            Value::Object(object) => {
                let member = |(key, value)| format!("{}:{}", json!(key), self.write(value));
                let mut members = Vec::from_iter(object.iter().map(member));
                members.sort_by_cached_key(|_| self.next());
                format!("{{{}}}", members.join(comma))
            }
            _ if self.flip() => json.to_string().replace('é', "\\u00e9"),
            _ => json.to_string(),
        }
    }
}
