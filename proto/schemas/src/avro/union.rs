//! Unions, and how their branches are told apart in JSON.
//!
//! A value is written plainly if its JSON type identifies the branch. Otherwise it is wrapped as in
//! Avro's JSON encoding: `{"long":1}`.

use super::types::{Kind, Primitive, Type, TypeId, Types};
use crate::json::Json;
use std::collections::HashMap;

#[derive(Debug)]
pub struct Union {
    pub branches: Vec<TypeId>,
    /// The position of each branch, by [`Type::full_name`].
    pub positions: HashMap<String, usize>,
    pub candidates: Candidates,
}

/// The type of a JSON value.
#[derive(Debug, Clone, Copy)]
enum Shape {
    Null,
    Bool,
    Number,
    String,
    Array,
    Object,
}

/// For each JSON type, the positions of the branches that may accept it, the best first.
#[derive(Debug, Default)]
pub struct Candidates {
    by_shape: [Vec<usize>; 6],
    /// For each branch, whether another one has values of the same JSON type.
    is_ambiguous: Vec<bool>,
}

/// The JSON types of a type's usual values, each with a rank. Branches of a low rank accept fewer
/// values or lose less precision.
fn shapes(of: &Type) -> impl Iterator<Item = (Shape, u8)> {
    let usual = match of.kind {
        Kind::Primitive(Primitive::Null) => (Shape::Null, 0),
        Kind::Primitive(Primitive::Boolean) => (Shape::Bool, 0),
        Kind::Primitive(Primitive::Int | Primitive::Long) => (Shape::Number, 0),
        Kind::Primitive(Primitive::Double) => (Shape::Number, 2),
        Kind::Primitive(Primitive::Float) => (Shape::Number, 3),
        Kind::Enum(_) => (Shape::String, 0),
        Kind::Primitive(Primitive::String) => (Shape::String, 1),
        Kind::Fixed(_) => (Shape::String, 2),
        Kind::Primitive(Primitive::Bytes) => (Shape::String, 3),
        Kind::Array(_) => (Shape::Array, 0),
        Kind::Record(_) => (Shape::Object, 0),
        Kind::Map(_) | Kind::Union(_) | Kind::Undefined => (Shape::Object, 1),
    };
    std::iter::once(usual).chain(of.decimal.map(|_| (Shape::Number, 1)))
}

impl Candidates {
    /// All branches must be defined.
    pub fn new(branches: &[TypeId], types: &Types) -> Candidates {
        let branches = || branches.iter().map(|&id| &types[id]).enumerate();
        let mut ranked = Vec::new();
        for (position, branch) in branches() {
            ranked.extend(shapes(branch).map(|(shape, rank)| (rank, position, shape)));
        }
        ranked.sort_by_key(|&(rank, ..)| rank);
        let mut by_shape: [Vec<usize>; 6] = Default::default();
        for (_, position, shape) in ranked {
            by_shape[shape as usize].push(position);
        }
        let is_shared = |(shape, _)| by_shape[shape as usize].len() > 1;
        let is_ambiguous = branches().map(|(_, branch)| shapes(branch).any(is_shared));
        let is_ambiguous = is_ambiguous.collect();
        // NaN and the infinities are strings.
        let floating = branches().filter(|(_, branch)| branch.kind.is_floating());
        by_shape[Shape::String as usize].extend(floating.map(|(position, _)| position));
        Candidates {
            by_shape,
            is_ambiguous,
        }
    }

    pub fn of(&self, value: &Json) -> &[usize] {
        let shape = match value {
            Json::Null => Shape::Null,
            Json::Bool(_) => Shape::Bool,
            Json::Number(_) => Shape::Number,
            Json::String(_) => Shape::String,
            Json::Array(_) => Shape::Array,
            Json::Object(_) => Shape::Object,
        };
        &self.by_shape[shape as usize]
    }

    pub fn is_ambiguous(&self, position: usize) -> bool {
        self.is_ambiguous[position]
    }

    /// Whether `"NaN"` could belong to several branches.
    pub fn is_nan_ambiguous(&self) -> bool {
        self.by_shape[Shape::String as usize].len() > 1
    }
}
