//! The byte layout of a message as given by its table, for code that inspects messages without
//! decoding them.

use crate::codec::{Malformed, Value};

/// The encoding of a field.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// A value of this many bytes.
    Fixed(usize),
    String,
    /// A string with a two-byte length even in flexible versions: the client ID in the request
    /// header.
    ShortString,
    Bytes,
    Structs(&'static [Field]),
    /// An array whose elements have this many bytes.
    Fixeds(usize),
    Strings,
    /// A byte that indicates whether a struct follows.
    OptionalStruct(&'static [Field]),
    Struct(&'static [Field]),
}

/// A field and the inclusive range of versions that have it.
#[derive(Debug, Clone, Copy)]
pub struct Field {
    /// The name and Rust type as written in the table. Both are empty for messages that have no
    /// table.
    pub name: &'static str,
    pub rust_type: &'static str,
    pub kind: Kind,
    pub since: i16,
    pub until: i16,
    /// First version in which the field may be null. For messages without a table, the decoder
    /// checks this.
    pub null_since: Option<i16>,
    pub tag: Option<u32>,
    /// The table's default for versions that lack the field. Empty means zero or no elements.
    pub default: &'static str,
}

impl Field {
    pub const fn new(kind: Kind) -> Self {
        Self::named("", "", kind)
    }

    pub const fn named(name: &'static str, rust_type: &'static str, kind: Kind) -> Self {
        Self {
            name,
            rust_type,
            kind,
            since: 0,
            until: i16::MAX,
            null_since: None,
            tag: None,
            default: "",
        }
    }

    pub const fn since(mut self, version: i16) -> Self {
        self.since = version;
        self
    }

    pub const fn until(mut self, version: i16) -> Self {
        self.until = version;
        self
    }

    pub const fn null_since(mut self, version: i16) -> Self {
        self.null_since = Some(version);
        self
    }

    pub const fn tagged(mut self, tag: u32) -> Self {
        self.tag = Some(tag);
        self
    }

    pub const fn or(mut self, default: &'static str) -> Self {
        self.default = default;
        self
    }

    pub const fn is_in(&self, version: i16) -> bool {
        self.since <= version && version <= self.until
    }

    pub(crate) fn is_plain(&self, version: i16) -> bool {
        self.tag.is_none() && self.is_in(version)
    }

    pub(crate) fn is_tagged(&self, tag: u32, version: i16) -> bool {
        self.tag == Some(tag) && self.is_in(version)
    }

    /// Whether `version` can represent `value`, which it may not if `value` is null.
    pub(crate) fn takes<T: Value>(&self, value: &T, version: i16) -> bool {
        !value.is_null() || self.null_since.is_some_and(|since| since <= version)
    }
}

/// A message's layout in all its versions.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// First version with compact lengths and tagged fields.
    pub flexible: i16,
    pub fields: &'static [Field],
}

/// A message as defined by its table.
#[derive(Debug, Clone, Copy)]
pub struct Table {
    pub name: &'static str,
    /// Lowest and highest version.
    pub versions: (i16, i16),
    pub shape: Shape,
}

impl Table {
    pub(crate) fn is_flexible(&self, version: i16) -> Result<bool, Malformed> {
        let (lowest, highest) = self.versions;
        if (lowest..=highest).contains(&version) {
            Ok(version >= self.shape.flexible)
        } else {
            Err(Malformed::Version(version))
        }
    }
}
