//! Compares the keywords for numbers and strings, and limits on counts.

use super::Pair;
use crate::comparison::Step;
use crate::error::SchemaError;
use crate::json::{Decimal, excerpt};
use crate::json_schema::nodes::{Bound, Count, Plain, TypeSet};

/// The kinds for a lower limit that is added or increased, and an upper one added or decreased.
pub type LimitKinds = [&'static str; 4];

const NUMBER: LimitKinds = [
    "MINIMUM_ADDED",
    "MINIMUM_INCREASED",
    "MAXIMUM_ADDED",
    "MAXIMUM_DECREASED",
];
const LENGTH: LimitKinds = [
    "MIN_LENGTH_ADDED",
    "MIN_LENGTH_INCREASED",
    "MAX_LENGTH_ADDED",
    "MAX_LENGTH_DECREASED",
];

impl Pair<'_, '_> {
    /// The writer lists no values.
    pub(super) fn scalars(&mut self, reader: &Plain, writer: &Plain) -> Result<(), SchemaError> {
        let types = self.goal.types;
        if let Some(values) = &reader.values {
            let lists = |text: &str| values.contains_key(text);
            let is_complete = |one| match one {
                TypeSet::NULL => lists("null"),
                TypeSet::BOOLEAN => lists("true") && lists("false"),
                _ => false,
            };
            if !types.each().all(is_complete) {
                self.out.fail(Step::Here, "ENUM_ADDED", || {
                    "the reader accepts only listed values, and the writer lists none".to_owned()
                });
            }
        }
        if types.overlaps(TypeSet::NUMBER) {
            self.bound(reader.minimum.as_ref(), writer.minimum.as_ref(), false);
            self.bound(reader.maximum.as_ref(), writer.maximum.as_ref(), true);
            self.multiple(reader, writer);
        }
        if types.overlaps(TypeSet::STRING) {
            self.count(reader.length, writer.length, LENGTH, "characters");
            self.pattern(reader, writer)?;
        }
        Ok(())
    }

    fn bound(&mut self, reader: Option<&Bound>, writer: Option<&Bound>, is_upper: bool) {
        let is_tighter = |read: &&Bound| writer.is_none_or(|w| !read.includes(w, is_upper));
        if let Some(reader) = reader.filter(is_tighter) {
            let describe = |bound: &Bound| bound.describe(is_upper);
            let kind = NUMBER[2 * usize::from(is_upper) + usize::from(writer.is_some())];
            self.out.fail(Step::Here, kind, || {
                tightened(&describe(reader), writer.map(describe))
            });
        }
    }

    fn multiple(&mut self, reader: &Plain, writer: &Plain) {
        let Some(divisor) = &reader.multiple_of else {
            return;
        };
        let one = (!self.goal.types.overlaps(TypeSet::FRACTION)).then(|| Decimal::new("1"));
        let mut steps = writer.multiple_of.iter().chain(&one);
        if !steps.any(|step| step.is_multiple_of(divisor)) {
            let written = writer.multiple_of.as_ref();
            let kind = written.map_or("MULTIPLE_OF_ADDED", |_| "MULTIPLE_OF_CHANGED");
            let describe = |divisor: &Decimal| format!("a multiple of {divisor}");
            self.out.fail(Step::Here, kind, || {
                tightened(&describe(divisor), written.map(describe))
            });
        }
    }

    fn pattern(&mut self, reader: &Plain, writer: &Plain) -> Result<(), SchemaError> {
        let written = writer.pattern.as_ref().map(|pattern| pattern.source());
        if let Some(read) = reader.pattern.as_ref().map(|pattern| pattern.source()) {
            self.out.spend_on(read)?;
            if written != Some(read) {
                let kind = written.map_or("PATTERN_ADDED", |_| "PATTERN_CHANGED");
                let describe = |source| format!("the pattern {}", excerpt(source));
                self.out.fail(Step::Here, kind, || {
                    tightened(&describe(read), written.map(describe))
                });
            }
        }
        Ok(())
    }

    pub(super) fn count(&mut self, reader: Count, writer: Count, kinds: LimitKinds, unit: &str) {
        if reader.min > writer.min {
            let written = Some(writer.min).filter(|&min| min > 0);
            let describe = |min| format!("at least {min} {unit}");
            let kind = kinds[usize::from(written.is_some())];
            self.out.fail(Step::Here, kind, || {
                tightened(&describe(reader.min), written.map(describe))
            });
        }
        if let Some(max) = reader.max.filter(|&max| writer.max.is_none_or(|w| w > max)) {
            let describe = |max| format!("at most {max} {unit}");
            let kind = kinds[2 + usize::from(writer.max.is_some())];
            self.out.fail(Step::Here, kind, || {
                tightened(&describe(max), writer.max.map(describe))
            });
        }
    }
}

fn tightened(reader: &str, writer: Option<String>) -> String {
    match writer {
        Some(writer) => format!("the reader requires {reader}, and the writer {writer}"),
        None => format!("the reader requires {reader}, and the writer does not"),
    }
}
