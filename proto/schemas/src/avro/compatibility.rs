//! Whether one schema reads another's records: "Schema Resolution" in Avro's specification. The
//! kinds of incompatibility have the names that Avro-Java gives them.

use super::Schema;
use super::name::simple;
use super::types::{Enum, Kind, Primitive, Record, Type, TypeId, Types, list};
use super::union::Union;
use crate::comparison::{self, Rules, Step};
use crate::error::{Incompatibility, SchemaError};
use crate::json::excerpt;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

/// The reader's type, and the writer's type that it must read.
type Goal = (TypeId, TypeId);
type Conditions<'a> = comparison::Conditions<'a, Goal>;

pub fn check(reader: &Schema, writer: &Schema) -> Result<Vec<Incompatibility>, SchemaError> {
    let mut rules = Resolution {
        reader: &reader.types,
        writer: &writer.types,
        branches: HashMap::new(),
    };
    comparison::check(&mut rules, (reader.root, writer.root), reader.root_name())
}

struct Resolution<'a> {
    reader: &'a Types,
    writer: &'a Types,
    /// For the reader's unions, the branches by the names of the types that they may read.
    branches: HashMap<TypeId, HashMap<&'a str, Vec<TypeId>>>,
}

impl<'a> Rules<'a> for Resolution<'a> {
    type Goal = Goal;

    fn expand(&mut self, goal: Goal, out: &mut Conditions<'a>) -> Result<(), SchemaError> {
        let (reader, writer) = (&self.reader[goal.0], &self.writer[goal.1]);
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(union)) => {
                for &branch in &union.branches {
                    out.need(Step::Here, (goal.0, branch));
                }
            }
            (Kind::Union(union), _) => self.union(goal, union, out)?,
            (Kind::Primitive(read), Kind::Primitive(written))
                if readable(*read).contains(written) => {}
            (Kind::Array(read), Kind::Array(written)) => out.need(Step::AnyItem, (*read, *written)),
            (Kind::Map(read), Kind::Map(written)) => out.need(Step::AnyField, (*read, *written)),
            (Kind::Record(read), Kind::Record(written)) => {
                names(reader, writer, out)?;
                fields(read, written, out)?;
            }
            (Kind::Enum(read), Kind::Enum(written)) => {
                names(reader, writer, out)?;
                symbols(read, written, out)?;
            }
            (Kind::Fixed(read), Kind::Fixed(written)) => {
                names(reader, writer, out)?;
                if read != written {
                    out.fail(Step::Here, "FIXED_SIZE_MISMATCH", || {
                        format!("the reader's size is {read}, and the writer's is {written}")
                    });
                }
            }
            _ => out.fail(Step::Here, "TYPE_MISMATCH", || {
                let (read, written) = (reader.describe(), writer.describe());
                format!("the reader's {read} cannot read the writer's {written}")
            }),
        }
        Ok(())
    }
}

impl<'a> Resolution<'a> {
    fn union(
        &mut self,
        goal: Goal,
        union: &Union,
        out: &mut Conditions<'a>,
    ) -> Result<(), SchemaError> {
        let (types, writer) = (self.reader, &self.writer[goal.1]);
        let by_name = match self.branches.entry(goal.0) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(index_branches(union, types, out)?),
        };
        let name = writer.full_name();
        out.spend_on(name)?;
        let short = Some(simple(name)).filter(|&short| short != name);
        let keys = std::iter::once(name).chain(short);
        let found: Vec<_> = keys.filter_map(|key| by_name.get(key)).flatten().collect();
        out.spend(found.len())?;
        let is_alike = |branch: &Type| match (&branch.kind, &writer.kind) {
            (Kind::Primitive(_), Kind::Primitive(_)) => true,
            (read, written) => read.name() == written.name(),
        };
        let found = found.into_iter().filter(|&&id| is_alike(&types[id]));
        let alternatives: Vec<Goal> = found.map(|&id| (id, goal.1)).collect();
        if alternatives.is_empty() {
            out.fail(Step::Here, "MISSING_UNION_BRANCH", || {
                let written = writer.describe();
                format!("the reader's union has no branch for the writer's {written}")
            });
        } else {
            out.either(Step::Here, alternatives);
        }
        Ok(())
    }
}

fn index_branches<'a>(
    union: &Union,
    types: &'a Types,
    out: &mut Conditions<'a>,
) -> Result<HashMap<&'a str, Vec<TypeId>>, SchemaError> {
    let mut by_name: HashMap<&str, Vec<TypeId>> = HashMap::new();
    for &id in &union.branches {
        let names = match (&types[id].kind, &types[id].named) {
            (Kind::Primitive(read), _) => readable(*read).iter().map(|p| p.name()).collect(),
            (_, Some(named)) => {
                let aliases = named.aliases.iter().map(|alias| alias.full());
                aliases.chain([named.name.simple()]).collect()
            }
            (kind, None) => vec![kind.name()],
        };
        for name in names {
            out.spend_on(name)?;
            by_name.entry(name).or_default().push(id);
        }
    }
    Ok(by_name)
}

/// The primitives that `reader` reads.
fn readable(reader: Primitive) -> &'static [Primitive] {
    use Primitive::{Boolean, Bytes, Double, Float, Int, Long, Null, String};
    match reader {
        Null => &[Null],
        Boolean => &[Boolean],
        Int => &[Int],
        Long => &[Int, Long],
        Float => &[Int, Long, Float],
        Double => &[Int, Long, Float, Double],
        Bytes | String => &[Bytes, String],
    }
}

fn names(reader: &Type, writer: &Type, out: &mut Conditions<'_>) -> Result<(), SchemaError> {
    let (Some(read), Some(written)) = (&reader.named, &writer.named) else {
        return Ok(());
    };
    if read.name.simple() == written.name.simple() {
        return Ok(());
    }
    out.spend(read.aliases.len())?;
    if !read.aliases.contains(&written.name) {
        out.fail(Step::Here, "NAME_MISMATCH", || {
            let (read, written) = (reader.describe(), excerpt(writer.full_name()));
            format!("the reader's {read} has neither the writer's name {written} nor that alias")
        });
    }
    Ok(())
}

fn fields<'a>(
    reader: &'a Record,
    writer: &Record,
    out: &mut Conditions<'a>,
) -> Result<(), SchemaError> {
    for field in &reader.fields {
        let step = Step::Field(&field.name);
        let aliases = field.aliases.iter().filter(|&alias| *alias != field.name);
        let mut matches = Vec::new();
        for name in std::iter::once(&field.name).chain(aliases) {
            out.spend_on(name)?;
            matches.extend(writer.positions.get(name).map(|&at| &writer.fields[at]));
        }
        match matches[..] {
            [] if field.default.is_some() => {}
            [] => out.fail(step, "READER_FIELD_MISSING_DEFAULT_VALUE", || {
                "the reader's field has no default, and the writer lacks it".to_owned()
            }),
            [written] => out.need(step, (field.type_id, written.type_id)),
            _ => out.fail(step, "AMBIGUOUS_FIELD_ALIAS", || {
                let names = list(matches.iter().map(|written| written.name.as_str()));
                format!("the reader's field matches several fields of the writer: {names}")
            }),
        }
    }
    Ok(())
}

fn symbols(reader: &Enum, writer: &Enum, out: &mut Conditions<'_>) -> Result<(), SchemaError> {
    if reader.default.is_some() {
        return Ok(());
    }
    let mut missing = Vec::new();
    for symbol in &writer.symbols {
        out.spend_on(symbol)?;
        if !reader.positions.contains_key(symbol) {
            missing.push(symbol.as_str());
        }
    }
    if !missing.is_empty() {
        out.fail(Step::Here, "MISSING_ENUM_SYMBOLS", || {
            let missing = list(missing.into_iter());
            format!("the reader's enum has no default, and lacks the writer's symbols {missing}")
        });
    }
    Ok(())
}
