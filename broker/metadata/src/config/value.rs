//! The types that settings are parsed into.

use super::Secret;
use super::connections::parse_overrides;
use super::table::Kind;
use std::collections::BTreeMap;
use std::net::IpAddr;
use tidelog_broker_api::SubjectNameStrategy;
use tidelog_storage::compression::Compression;

/// A type that settings are parsed into.
pub trait Value: Sized {
    /// The type of its default values in the tables.
    type Literal;
    /// The values that the type can hold.
    const TAKES: Takes;

    fn of(default: Self::Literal) -> Self;

    /// Parses `text`. Returns `None` if it is not a value of this type, which cannot happen for
    /// text validated against a kind that the type can hold.
    fn read(text: &str) -> Option<Self>;
}

/// The settings of one table, each in a typed field.
pub trait Values: Default {
    /// Sets the setting `name` from `text`. Returns `false` if the name is unknown or the text
    /// cannot be parsed.
    fn set(&mut self, name: &str, text: &str) -> bool;

    /// Like [`Values::set`], for values that were validated when they were set. Only a different
    /// version can have accepted a value that this one cannot parse.
    fn layer(&mut self, name: &str, text: &str) {
        if !self.set(name, text) {
            tracing::warn!("ignoring {name} = {text:?}, which this version does not support");
        }
    }

    /// Applies `overrides` on top of these values.
    fn with(mut self, overrides: &BTreeMap<String, String>) -> Self {
        for (name, text) in overrides {
            self.layer(name, text);
        }
        self
    }
}

/// Parses `text` into `field`, and returns whether it succeeded.
pub fn put<T: Value>(field: &mut T, text: &str) -> bool {
    let value = T::read(text);
    let is_value = value.is_some();
    if let Some(value) = value {
        *field = value;
    }
    is_value
}

/// The values that a type can hold.
#[derive(Debug, Clone, Copy)]
pub enum Takes {
    Bool,
    /// Integers within these inclusive bounds.
    Whole(i128, i128),
    Fraction,
    Text,
    Secret,
}

impl Takes {
    /// Whether the type can hold every value of `kind`. Checked at compile time for each table
    /// entry.
    pub const fn all_of(self, kind: Kind) -> bool {
        match (self, kind) {
            (_, Kind::Only(kind, ..)) => self.all_of(*kind),
            (Takes::Bool, Kind::Bool) | (Takes::Fraction, Kind::Double | Kind::Number) => true,
            (Takes::Whole(min, max), Kind::Int(from, to)) => {
                min <= from as i128 && to as i128 <= max
            }
            (Takes::Whole(min, max), Kind::IntOr(other, from, to)) => {
                let is_in = min <= other as i128 && other as i128 <= max;
                is_in && min <= from as i128 && to as i128 <= max
            }
            (Takes::Secret, Kind::Secret) => true,
            (Takes::Text, kind) => !matches!(
                kind,
                Kind::Secret
                    | Kind::Bool
                    | Kind::Int(..)
                    | Kind::IntOr(..)
                    | Kind::Double
                    | Kind::Number
            ),
            _ => false,
        }
    }
}

impl Value for bool {
    type Literal = bool;
    const TAKES: Takes = Takes::Bool;

    fn of(default: bool) -> bool {
        default
    }

    fn read(text: &str) -> Option<bool> {
        text.parse().ok()
    }
}

macro_rules! whole_numbers {
    ($($type:ty),+) => {
        $(impl Value for $type {
            type Literal = $type;
            const TAKES: Takes = Takes::Whole(<$type>::MIN as i128, <$type>::MAX as i128);

            fn of(default: $type) -> $type {
                default
            }

            fn read(text: &str) -> Option<$type> {
                text.trim().parse().ok()
            }
        })+
    };
}

whole_numbers!(i16, i32, i64, u32, u64, usize);

/// Kafka uses -1 for "none".
impl Value for Option<u64> {
    type Literal = i64;
    const TAKES: Takes = Takes::Whole(-1, u64::MAX as i128);

    fn of(default: i64) -> Option<u64> {
        u64::try_from(default).ok()
    }

    fn read(text: &str) -> Option<Option<u64>> {
        match text.trim() {
            "-1" => Some(None),
            text => text.parse().ok().map(Some),
        }
    }
}

impl Value for f64 {
    type Literal = f64;
    const TAKES: Takes = Takes::Fraction;

    fn of(default: f64) -> f64 {
        default
    }

    fn read(text: &str) -> Option<f64> {
        text.trim().parse().ok()
    }
}

impl Value for Secret {
    type Literal = &'static str;
    const TAKES: Takes = Takes::Secret;

    fn of(default: &'static str) -> Secret {
        default.into()
    }

    fn read(text: &str) -> Option<Secret> {
        Some(text.into())
    }
}

/// Types that can be built from any text, which has already been validated against the setting's
/// kind.
macro_rules! texts {
    ($($type:ty: $read:expr;)+) => {
        $(impl Value for $type {
            type Literal = &'static str;
            const TAKES: Takes = Takes::Text;

            fn of(default: &'static str) -> $type {
                $read(default)
            }

            fn read(text: &str) -> Option<$type> {
                Some($read(text))
            }
        })+
    };
}

texts! {
    String: str::to_owned;
    Cleanup: Cleanup::named;
    TimestampType: TimestampType::named;
    Option<Compression>: codec;
    Counts: all_counts;
    SubjectNameStrategy: subject_name_strategy;
}

/// Parses the name of one of Confluent's strategy classes.
fn subject_name_strategy(class: &str) -> SubjectNameStrategy {
    match class.rsplit('.').next() {
        Some("RecordNameStrategy") => SubjectNameStrategy::Record,
        Some("TopicRecordNameStrategy") => SubjectNameStrategy::TopicRecord,
        _ => SubjectNameStrategy::Topic,
    }
}

/// Connection limits by IP address.
pub type Counts = Vec<(IpAddr, usize)>;

fn all_counts(text: &str) -> Counts {
    parse_overrides(text).flatten().collect()
}

/// The cleanup policy. If no flag is set, records are kept forever.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cleanup {
    pub compact: bool,
    pub delete: bool,
    pub consumed: bool,
}

impl Cleanup {
    fn named(text: &str) -> Cleanup {
        Cleanup {
            compact: text.contains("compact"),
            delete: text.contains("delete"),
            consumed: text.contains("consumed"),
        }
    }
}

/// Which clock a record's timestamp comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer's.
    Create,
    /// The broker's.
    LogAppend,
}

impl TimestampType {
    fn named(text: &str) -> TimestampType {
        match text {
            "LogAppendTime" => TimestampType::LogAppend,
            _ => TimestampType::Create,
        }
    }
}

/// The codec that batches are stored with; `None` for `producer`, which stores them as received.
fn codec(name: &str) -> Option<Compression> {
    Some(match name {
        "uncompressed" => Compression::None,
        "gzip" => Compression::Gzip,
        "snappy" => Compression::Snappy,
        "lz4" => Compression::Lz4,
        "zstd" => Compression::Zstd,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::table::dynamic::DYNAMIC;
    use crate::config::table::read_only::FIXED;
    use crate::config::table::{
        DynamicValues, FixedValues, GROUP, GroupValues, TOPIC, TopicValues,
    };
    use std::fmt::Debug;

    fn check<V: Values + PartialEq + Debug>(
        settings: impl Iterator<Item = (&'static str, Kind, &'static str)>,
    ) {
        let mut values = V::default();
        for (name, kind, default) in settings {
            if let Kind::Int(min, max) | Kind::IntOr(_, min, max) = kind {
                for bound in [min, max] {
                    assert!(values.set(name, &bound.to_string()), "{name} = {bound}");
                }
                assert!(!values.set(name, "many"), "{name}");
            }
            assert!(values.set(name, default), "{name} = {default}");
        }
        assert_eq!(values, V::default());
    }

    #[test]
    fn every_setting_parses_into_its_type() {
        check::<FixedValues>(FIXED.iter().map(|s| (s.name, s.kind, s.default)));
        check::<DynamicValues>(DYNAMIC.iter().map(|s| (s.name, s.kind, s.default)));
        check::<TopicValues>(TOPIC.iter().map(|s| (s.name, s.kind, s.default)));
        check::<GroupValues>(GROUP.iter().map(|s| (s.name, s.kind, s.default)));
        assert!(!GroupValues::default().set("consumer.session.timeout", "1"));
    }
}
