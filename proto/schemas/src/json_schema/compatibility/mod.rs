//! Whether the reader's schema accepts every value that the writer's accepts.
//!
//! The rules compare keywords, so they may reject an equivalent schema that is structured
//! differently. As in Confluent's registry, a newly required property passes if it has a default,
//! and `oneOf` counts as `anyOf`. The kinds of incompatibility have Confluent's names where it has one.

mod arrays;
mod objects;
mod scalars;

use super::Schema;
use super::nodes::{self, ANYTHING, Kind, NOTHING, NodeId, Nodes, Plain, TypeSet};
use super::validator::Validator;
use crate::comparison::{self, Rules, Step};
use crate::error::{Incompatibility, SchemaError};
use crate::json::{Json, Mismatch, excerpt};
use std::collections::BTreeMap;
use std::mem::discriminant;

type Conditions<'a> = comparison::Conditions<'a, Goal>;

/// The claim that `reader` accepts all values of `types` that `writer` accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Goal {
    reader: NodeId,
    writer: NodeId,
    types: TypeSet,
    /// Whether `reader` is a node of the writer's schema and vice versa, as below `not`.
    is_reversed: bool,
    method: Method,
}

/// How a goal is to be shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Method {
    /// By whichever rule applies.
    Any,
    /// By the reader's branches, without taking the writer apart.
    Branches,
    /// By pairing the subschemas of two conditionals.
    Pairs,
}

impl Goal {
    /// A goal for the same value.
    fn with(self, reader: NodeId, writer: NodeId) -> Goal {
        Goal {
            reader,
            writer,
            method: Method::Any,
            ..self
        }
    }

    /// A goal for a value of any type, such as a property.
    fn inner(self, reader: NodeId, writer: NodeId) -> Goal {
        let types = TypeSet::ALL;
        Goal { types, ..self }.with(reader, writer)
    }

    fn reversed(self) -> Goal {
        Goal {
            reader: self.writer,
            writer: self.reader,
            is_reversed: !self.is_reversed,
            ..self
        }
    }

    fn by(self, method: Method) -> Goal {
        Goal { method, ..self }
    }
}

pub fn check(reader: &Schema, writer: &Schema) -> Result<Vec<Incompatibility>, SchemaError> {
    let root = Goal {
        reader: reader.root,
        writer: writer.root,
        types: TypeSet::ALL,
        is_reversed: false,
        method: Method::Any,
    };
    let mut schemas = Schemas([&reader.nodes, &writer.nodes]);
    comparison::check(&mut schemas, root, reader.root_name())
}

/// The reader's nodes and the writer's.
struct Schemas<'a>([&'a Nodes; 2]);

impl<'a> Rules<'a> for Schemas<'a> {
    type Goal = Goal;

    fn expand(&mut self, mut goal: Goal, out: &mut Conditions<'a>) -> Result<(), SchemaError> {
        let readers = self.0[usize::from(goal.is_reversed)];
        let writers = self.0[usize::from(!goal.is_reversed)];
        let reader = nodes::resolve(readers, goal.reader);
        let writer = nodes::resolve(writers, goal.writer);
        if (reader, writer) != (goal.reader, goal.writer) {
            out.need(Step::Here, goal.with(reader, writer));
            return Ok(());
        }
        goal.types = goal.types & writers[writer].types;
        if reader == ANYTHING || goal.types == TypeSet::NONE {
            return Ok(());
        }
        let mut pair = Pair {
            goal,
            readers,
            writers,
            out,
        };
        pair.expand()
    }
}

/// A goal whose nodes are no references, and the place for its conditions.
struct Pair<'a, 'c> {
    goal: Goal,
    readers: &'a Nodes,
    writers: &'a Nodes,
    out: &'c mut Conditions<'a>,
}

impl<'a> Pair<'a, '_> {
    fn expand(&mut self) -> Result<(), SchemaError> {
        let goal = self.goal;
        let (reader, writer) = (&self.readers[goal.reader], &self.writers[goal.writer]);
        if let Kind::Plain(plain) = &writer.kind
            && let Some(values) = &plain.values
        {
            return self.values(values);
        }
        match (&reader.kind, &writer.kind) {
            (Kind::Any { branches, .. }, _) if goal.method == Method::Branches => {
                self.reader_branches(branches)?;
            }
            (Kind::All(parts), _) => self.reader_parts(parts),
            (_, Kind::Any { branches, .. }) => self.writer_branches(branches),
            (_, Kind::All(parts)) => self.writer_parts(parts),
            (Kind::Any { branches, .. }, _) => self.reader_branches(branches)?,
            (Kind::Not(inner), _) => self.not(*inner),
            (Kind::If(parts), _) => self.conditional(*parts),
            (Kind::Plain(read), Kind::Plain(written)) => self.plain(read, written)?,
            (_, Kind::If([_, then, otherwise])) => {
                self.out.need(Step::Here, goal.with(goal.reader, *then));
                self.out
                    .need(Step::Here, goal.with(goal.reader, *otherwise));
            }
            _ => self.out.need(Step::Here, goal.with(goal.reader, ANYTHING)),
        }
        Ok(())
    }

    /// The writer lists its values, so each can be tried.
    fn values(&mut self, values: &BTreeMap<String, Json>) -> Result<(), SchemaError> {
        let goal = self.goal;
        let too_large = |limit: Mismatch| SchemaError::TooLarge(limit.explain("").1);
        for (text, value) in values {
            let mut reader = Validator::new(self.readers, 0);
            let mut writer = Validator::new(self.writers, 0);
            let is_rejected = goal.types.overlaps(TypeSet::of(value))
                && reader
                    .attempt(goal.reader, value)
                    .map_err(too_large)?
                    .is_some()
                && writer
                    .attempt(goal.writer, value)
                    .map_err(too_large)?
                    .is_none();
            self.out.spend(1 + reader.steps() + writer.steps())?;
            if is_rejected {
                self.out.fail(Step::Here, "ENUM_ARRAY_NARROWED", || {
                    format!("the reader rejects the writer's value {}", excerpt(text))
                });
            }
        }
        Ok(())
    }

    fn reader_parts(&mut self, parts: &[NodeId]) {
        let goal = self.goal;
        let written = match &self.writers[goal.writer].kind {
            Kind::All(written) if written.len() == parts.len() => &written[..],
            _ => &[],
        };
        for (index, &part) in parts.iter().enumerate() {
            // The part in the same position is the likely match, and saves a search.
            let writers = written.get(index).into_iter().chain([&goal.writer]);
            let alternatives = writers.map(|&writer| goal.with(part, writer));
            self.out.either(Step::Here, alternatives.collect());
        }
    }

    fn writer_parts(&mut self, parts: &[NodeId]) {
        let goal = self.goal;
        let reader = &self.readers[goal.reader].kind;
        let mut parts = parts.to_vec();
        // A part of the reader's kind explains a failure best.
        parts.sort_by_key(|&part| {
            let written = &self.writers[nodes::resolve(self.writers, part)].kind;
            discriminant(written) != discriminant(reader)
        });
        let parts = parts.into_iter().map(|part| goal.with(goal.reader, part));
        let whole = matches!(reader, Kind::Any { .. }).then(|| goal.by(Method::Branches));
        self.out.either(Step::Here, parts.chain(whole).collect());
    }

    fn writer_branches(&mut self, branches: &[NodeId]) {
        let goal = self.goal;
        let read = match &self.readers[goal.reader].kind {
            Kind::Any { branches, .. } => &branches[..],
            _ => &[],
        };
        for (index, &branch) in branches.iter().enumerate() {
            // The branches in the same position from either end are the likely matches.
            let from_end = (index + read.len()).checked_sub(branches.len());
            let positions = [Some(index), from_end.filter(|&other| other != index)];
            let likely = positions
                .into_iter()
                .filter_map(|at| read.get(at?).copied());
            let types = self.writers[branch].types;
            let likely = likely.filter(|&id| self.readers[id].types.overlaps(types));
            let readers = likely.chain([goal.reader]);
            let alternatives = readers.map(|reader| goal.with(reader, branch)).collect();
            if read.is_empty() || read.len() >= branches.len() {
                self.out.either(Step::Here, alternatives);
            } else {
                self.out
                    .any(Step::Here, alternatives, "SUM_TYPE_NARROWED", || {
                        let number = index + 1;
                        format!("no branch of the reader accepts the writer's branch {number}")
                    });
            }
        }
    }

    /// For each type, one branch must accept all of the writer's values.
    fn reader_branches(&mut self, branches: &[NodeId]) -> Result<(), SchemaError> {
        let missing = self
            .goal
            .types
            .without(self.readers[self.goal.reader].types);
        if missing != TypeSet::NONE {
            self.out.fail(Step::Here, "SUM_TYPE_NARROWED", || {
                let missing = missing.describe();
                format!("no branch of the reader accepts the writer's {missing}")
            });
        }
        for types in self.goal.types.without(missing).each() {
            self.out.spend(branches.len() / 16)?;
            let goal = Goal { types, ..self.goal };
            let suits = |branch: &&NodeId| self.readers[**branch].types.overlaps(types);
            let suitable = branches.iter().filter(suits);
            let alternatives: Vec<_> = suitable.map(|&id| goal.with(id, goal.writer)).collect();
            if let [only] = alternatives[..] {
                self.out.need(Step::Here, only);
                continue;
            }
            let kind = "COMBINED_TYPE_SUBSCHEMAS_CHANGED";
            self.out.any(Step::Here, alternatives, kind, || {
                let types = types.describe();
                format!("no branch of the reader accepts every {types} of the writer")
            });
        }
        Ok(())
    }

    fn not(&mut self, excluded: NodeId) {
        let goal = self.goal;
        if !self.readers[excluded].types.overlaps(goal.types) {
            return;
        }
        let written = match self.writers[goal.writer].kind {
            Kind::Not(written) => written,
            _ => NOTHING,
        };
        let alternatives = vec![goal.with(excluded, written).reversed()];
        self.out
            .any(Step::Here, alternatives, "NOT_TYPE_EXTENDED", || {
                "the reader's \"not\" excludes values that the writer allows".to_owned()
            });
    }

    fn conditional(&mut self, [test, then, otherwise]: [NodeId; 3]) {
        let goal = self.goal;
        let mut outcomes = [goal.writer; 2];
        match (&self.writers[goal.writer].kind, goal.method) {
            (Kind::If(_), Method::Any) => {
                let methods = vec![goal.by(Method::Pairs), goal.by(Method::Branches)];
                return self.out.either(Step::Here, methods);
            }
            (Kind::If([written, rest @ ..]), Method::Pairs) => {
                let tests = goal.with(test, *written);
                for direction in [tests, tests.reversed()] {
                    self.out
                        .any(Step::Here, vec![direction], "CONDITION_CHANGED", || {
                            "the reader's \"if\" differs from the writer's".to_owned()
                        });
                }
                outcomes = *rest;
            }
            _ => {}
        }
        self.out.need(Step::Here, goal.with(then, outcomes[0]));
        self.out.need(Step::Here, goal.with(otherwise, outcomes[1]));
    }

    fn plain(&mut self, reader: &'a Plain, writer: &'a Plain) -> Result<(), SchemaError> {
        let (accepted, written) = (self.readers[self.goal.reader].types, self.goal.types);
        if written.without(accepted) != TypeSet::NONE {
            let is_narrowed = written.overlaps(accepted);
            let kind = if is_narrowed {
                "TYPE_NARROWED"
            } else {
                "TYPE_CHANGED"
            };
            self.out.fail(Step::Here, kind, || {
                let (accepted, written) = (accepted.describe(), written.describe());
                format!("the reader accepts {accepted}, and the writer allows {written}")
            });
        }
        self.goal.types = written & accepted;
        self.scalars(reader, writer)?;
        if self.goal.types.overlaps(TypeSet::ARRAY) {
            self.arrays(reader.arrays(), writer.arrays());
        }
        if self.goal.types.overlaps(TypeSet::OBJECT) {
            self.objects(reader.objects(), writer.objects())?;
        }
        Ok(())
    }

    /// Compares the schemas of a keyword such as `additionalProperties`. `kinds` are for a reader
    /// that forbids, and one that restricts, what the writer leaves open.
    fn remainder(
        &mut self,
        step: Step<'a>,
        (reader, writer): (NodeId, NodeId),
        kinds: [&'static str; 2],
        what: &str,
    ) {
        let goal = self.goal.inner(reader, writer);
        let (kind, verb) = match (reader, writer) {
            (ANYTHING, _) | (_, NOTHING) => return,
            (NOTHING, _) => (kinds[0], "forbids"),
            (_, ANYTHING) => (kinds[1], "restricts"),
            _ => return self.out.need(step, goal),
        };
        self.out.any(step, vec![goal], kind, || {
            format!("the reader {verb} {what}, which the writer allows")
        });
    }
}
