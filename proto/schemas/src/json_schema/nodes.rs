//! The subschemas of a compiled schema. They refer to each other by index, and are the same for all
//! drafts. A subschema with several kinds of keywords is a [`Kind::All`] with one node for each.

use super::pattern::Pattern;
use crate::json::{Decimal, Json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{BitAnd, BitOr};
use std::sync::{Arc, LazyLock};

/// An index into [`Nodes`].
pub type NodeId = usize;
pub type Nodes = Vec<Node>;

/// The schema `true`.
pub const ANYTHING: NodeId = 0;
/// The schema `false`.
pub const NOTHING: NodeId = 1;

#[derive(Debug)]
pub struct Node {
    pub kind: Kind,
    /// The node accepts no value of another type.
    pub types: TypeSet,
    pub has_default: bool,
}

#[derive(Debug)]
pub enum Kind {
    Plain(Box<Plain>),
    /// The target is no reference.
    Reference(NodeId),
    All(Vec<NodeId>),
    /// `anyOf`, or `oneOf` if it is exclusive.
    Any {
        branches: Vec<NodeId>,
        is_exclusive: bool,
    },
    Not(NodeId),
    /// The subschemas of `if`, `then` and `else`.
    If([NodeId; 3]),
}

/// The keywords that do not combine subschemas.
#[derive(Debug, Default)]
pub struct Plain {
    /// What `enum` and `const` allow, by canonical text.
    pub values: Option<BTreeMap<String, Json>>,
    pub minimum: Option<Bound>,
    pub maximum: Option<Bound>,
    pub multiple_of: Option<Decimal>,
    pub length: Count,
    pub pattern: Option<Arc<Pattern>>,
    pub arrays: Option<Box<Arrays>>,
    pub objects: Option<Box<Objects>>,
}

#[derive(Debug, Clone)]
pub struct Bound {
    pub value: Decimal,
    pub is_exclusive: bool,
}

/// Inclusive limits on a number of characters, items or properties.
#[derive(Debug, Clone, Copy, Default)]
pub struct Count {
    pub min: usize,
    pub max: Option<usize>,
}

#[derive(Debug, Default)]
pub struct Arrays {
    pub count: Count,
    pub is_unique: bool,
    pub prefix: Vec<NodeId>,
    /// The schema of the items after the prefix.
    pub rest: NodeId,
    pub contains: Option<(NodeId, Count)>,
    /// `unevaluatedItems`, if other keywords keep it from being `rest`.
    pub unevaluated: NodeId,
}

#[derive(Debug, Default)]
pub struct Objects {
    pub count: Count,
    pub required: BTreeSet<String>,
    pub properties: BTreeMap<String, NodeId>,
    /// By the pattern's text.
    pub patterns: BTreeMap<String, (Arc<Pattern>, NodeId)>,
    pub additional: NodeId,
    /// `unevaluatedProperties`, if other keywords keep it from being `additional`.
    pub unevaluated: NodeId,
    pub names: NodeId,
    pub dependent_required: BTreeMap<String, BTreeSet<String>>,
    pub dependent_schemas: BTreeMap<String, NodeId>,
}

impl Kind {
    /// The subschemas that apply to the same value as this one.
    pub fn operands(&self) -> Vec<NodeId> {
        match self {
            Kind::Plain(plain) => plain
                .objects()
                .dependent_schemas
                .values()
                .copied()
                .collect(),
            Kind::Reference(id) | Kind::Not(id) => vec![*id],
            Kind::All(ids) | Kind::Any { branches: ids, .. } => ids.clone(),
            Kind::If(ids) => ids.to_vec(),
        }
    }
}

/// Follows a reference.
pub fn resolve(nodes: &Nodes, id: NodeId) -> NodeId {
    match nodes[id].kind {
        Kind::Reference(target) => target,
        _ => id,
    }
}

impl Plain {
    pub fn arrays(&self) -> &Arrays {
        static ANY: LazyLock<Arrays> = LazyLock::new(Arrays::default);
        self.arrays.as_deref().unwrap_or(&ANY)
    }

    pub fn objects(&self) -> &Objects {
        static ANY: LazyLock<Objects> = LazyLock::new(Objects::default);
        self.objects.as_deref().unwrap_or(&ANY)
    }
}

impl Arrays {
    pub fn item(&self, index: usize) -> NodeId {
        self.prefix.get(index).copied().unwrap_or(self.rest)
    }
}

impl Bound {
    /// Whether this bound allows all that `other` allows. Both are upper bounds, or both lower ones.
    pub fn includes(&self, other: &Bound, is_upper: bool) -> bool {
        if self.value == other.value {
            return other.is_exclusive || !self.is_exclusive;
        }
        (self.value > other.value) == is_upper
    }

    /// Such as `less than 5`.
    pub fn describe(&self, is_upper: bool) -> String {
        let relation = match (is_upper, self.is_exclusive) {
            (true, true) => "less than",
            (true, false) => "at most",
            (false, true) => "more than",
            (false, false) => "at least",
        };
        format!("{relation} {}", self.value)
    }
}

/// A set of JSON types, in which numbers are either integers or fractions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TypeSet(u8);

impl TypeSet {
    pub const NONE: TypeSet = TypeSet(0);
    pub const NULL: TypeSet = TypeSet(1);
    pub const BOOLEAN: TypeSet = TypeSet(2);
    pub const INTEGER: TypeSet = TypeSet(4);
    pub const FRACTION: TypeSet = TypeSet(8);
    pub const NUMBER: TypeSet = TypeSet(4 | 8);
    pub const STRING: TypeSet = TypeSet(16);
    pub const ARRAY: TypeSet = TypeSet(32);
    pub const OBJECT: TypeSet = TypeSet(64);
    pub const ALL: TypeSet = TypeSet(127);

    const NAMES: [(&str, TypeSet); 7] = [
        ("null", TypeSet::NULL),
        ("boolean", TypeSet::BOOLEAN),
        ("integer", TypeSet::INTEGER),
        ("number", TypeSet::NUMBER),
        ("string", TypeSet::STRING),
        ("array", TypeSet::ARRAY),
        ("object", TypeSet::OBJECT),
    ];

    pub fn parse(name: &str) -> Option<TypeSet> {
        let found = TypeSet::NAMES.iter().find(|(known, _)| *known == name);
        found.map(|&(_, types)| types)
    }

    pub fn of(value: &Json) -> TypeSet {
        match value {
            Json::Null => TypeSet::NULL,
            Json::Bool(_) => TypeSet::BOOLEAN,
            Json::Number(text) if Decimal::new(text).is_integer() => TypeSet::INTEGER,
            Json::Number(_) => TypeSet::FRACTION,
            Json::String(_) => TypeSet::STRING,
            Json::Array(_) => TypeSet::ARRAY,
            Json::Object(_) => TypeSet::OBJECT,
        }
    }

    pub fn overlaps(self, other: TypeSet) -> bool {
        self & other != TypeSet::NONE
    }

    pub fn without(self, other: TypeSet) -> TypeSet {
        TypeSet(self.0 & !other.0)
    }

    /// Each type of the set.
    pub fn each(self) -> impl Iterator<Item = TypeSet> {
        let all = (0..7).map(|bit| TypeSet(1 << bit));
        all.filter(move |&one| self.overlaps(one))
    }

    /// Such as `null or string`.
    pub fn describe(self) -> String {
        let is_shown = |types| match types {
            TypeSet::INTEGER => self & TypeSet::NUMBER == TypeSet::INTEGER,
            TypeSet::NUMBER => self.overlaps(TypeSet::FRACTION),
            _ => self.overlaps(types),
        };
        let shown = TypeSet::NAMES.iter().filter(|&&(_, types)| is_shown(types));
        match self {
            TypeSet::NONE => "no value".to_owned(),
            TypeSet::ALL => "any type".to_owned(),
            _ => Vec::from_iter(shown.map(|&(name, _)| name)).join(" or "),
        }
    }
}

impl BitAnd for TypeSet {
    type Output = TypeSet;

    fn bitand(self, other: TypeSet) -> TypeSet {
        TypeSet(self.0 & other.0)
    }
}

impl BitOr for TypeSet {
    type Output = TypeSet;

    fn bitor(self, other: TypeSet) -> TypeSet {
        TypeSet(self.0 | other.0)
    }
}
