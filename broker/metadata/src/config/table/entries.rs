//! The syntax of the settings tables. Each entry generates a table row, a typed field and the code
//! that parses it.
//!
//! ```text
//! /// description, also used in the documentation
//! num_partitions: i32 = 1, COUNT, "num.partitions";
//! ```
//!
//! An entry has the field, its type and default, the accepted values, and the setting's name. It
//! may end with the broker setting that provides the default. An entry does not compile if the
//! field is not named after the setting, or if its type cannot hold every accepted value.

use super::{BROKER, Kind, Scope, Setting, TopicSetting};

/// An entry in any of the tables.
pub struct Entry {
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub doc: &'static str,
    /// The broker setting that provides the default; at most one.
    pub broker: &'static [&'static str],
}

macro_rules! settings {
    (
        $(#[$about:meta])*
        $values:ident, $table:ident: $row:ty = $make:ident;
        $(
            $(#[doc = $doc:literal])+
            $field:ident: $type:ty = $default:literal, $kind:expr, $name:literal $(, $broker:literal)?;
        )+
    ) => {
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq)]
        pub struct $values {
            $(
                $(#[doc = $doc])+
                pub $field: $type,
            )+
        }

        /// The entries, sorted by name.
        pub const $table: &[$row] = &[$($make(&$crate::config::table::entries::Entry {
            name: $name,
            kind: $kind,
            default: $crate::config::table::entries::unquoted(stringify!($default)),
            doc: concat!($($doc),+).trim_ascii(),
            broker: &[$($broker)?],
        })),+];

        $(const _: () = {
            use $crate::config::{table::entries::is_field_of, value::Value};
            assert!(is_field_of($name, stringify!($field)), "the field must be named after the setting");
            assert!(<$type as Value>::TAKES.all_of($kind), "the type must be able to hold all accepted values");
        };)+

        impl Default for $values {
            fn default() -> Self {
                use $crate::config::value::Value;
                $values {
                    $($field: <$type as Value>::of($default),)+
                }
            }
        }

        impl $crate::config::value::Values for $values {
            fn set(&mut self, name: &str, text: &str) -> bool {
                match name {
                    $($name => $crate::config::value::put(&mut self.$field, text),)+
                    _ => false,
                }
            }
        }
    };
}
pub(super) use settings;

/// A broker setting that is fixed at startup.
pub const fn fixed(entry: &Entry) -> Setting {
    broker(entry, Scope::Static)
}

/// A broker setting that can change at runtime.
pub const fn dynamic(entry: &Entry) -> Setting {
    broker(entry, Scope::Dynamic)
}

const fn broker(entry: &Entry, scope: Scope) -> Setting {
    Setting {
        name: entry.name,
        kind: entry.kind,
        default: entry.default,
        scope,
        doc: entry.doc,
    }
}

/// A setting of a topic, a group or a subscription.
pub const fn topic(entry: &Entry) -> TopicSetting {
    TopicSetting {
        name: entry.name,
        kind: entry.kind,
        default: entry.default,
        broker: match entry.broker {
            [name, ..] => Some(broker_name(name)),
            [] => None,
        },
        doc: entry.doc,
    }
}

/// Returns `name`, which must be a broker setting. In a constant, a misspelled name fails to
/// compile.
pub const fn broker_name(name: &'static str) -> &'static str {
    let mut at = 0;
    while at < BROKER.len() {
        if is_same(BROKER[at].name, name) {
            return name;
        }
        at += 1;
    }
    panic!("there is no such broker setting")
}

/// Strips the quotes from a string literal; other literals are returned unchanged.
pub const fn unquoted(literal: &'static str) -> &'static str {
    match literal.as_bytes() {
        [b'"', .., b'"'] => literal.split_at(literal.len() - 1).0.split_at(1).1,
        _ => literal,
    }
}

/// Whether `field` is `name` with underscores for its dots.
pub const fn is_field_of(name: &str, field: &str) -> bool {
    let (name, field) = (name.as_bytes(), field.as_bytes());
    let mut at = 0;
    while at < name.len() && at < field.len() {
        let expected = if name[at] == b'.' { b'_' } else { name[at] };
        if field[at] != expected {
            return false;
        }
        at += 1;
    }
    name.len() == field.len()
}

const fn is_same(a: &str, b: &str) -> bool {
    !is_before(a, b) && !is_before(b, a)
}

/// Merges two tables that are sorted by name.
pub const fn merged<const N: usize>(a: &[Setting], b: &[Setting]) -> [Setting; N] {
    let mut all = [a[0]; N];
    let (mut i, mut j) = (0, 0);
    while i + j < N {
        let from_a = j == b.len() || (i < a.len() && is_before(a[i].name, b[j].name));
        if from_a {
            all[i + j] = a[i];
            i += 1;
        } else {
            all[i + j] = b[j];
            j += 1;
        }
    }
    all
}

const fn is_before(a: &str, b: &str) -> bool {
    let (a, b) = (a.as_bytes(), b.as_bytes());
    let mut at = 0;
    while at < a.len() && at < b.len() {
        if a[at] != b[at] {
            return a[at] < b[at];
        }
        at += 1;
    }
    a.len() < b.len()
}
