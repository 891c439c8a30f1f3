//! Compares a new schema with the versions of a subject.

use super::parse;
use super::settings::Level;
use crate::error::{ApiError, Code, Result};
use crate::store::{Definition, Store};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_schemas::Schema;

/// A transitive check begins no further version after this time.
const TIME_MAX: Duration = Duration::from_secs(5);

/// The reasons why `schema` cannot become the subject's next version. Empty if it can.
pub fn with_subject(store: &Store, subject: &str, schema: &Schema) -> Result<Vec<String>> {
    let (level, versions) = {
        let state = store.state();
        let level = Level::of(&state, subject);
        let count = if level.is_transitive() { usize::MAX } else { 1 };
        let newest = state.live_versions(subject).rev().take(count);
        let versions = newest.map(|(number, version)| (number, version.definition.clone()));
        (level, versions.collect::<Vec<(i32, Arc<Definition>)>>())
    };
    let began = Instant::now();
    for (number, definition) in &versions {
        if began.elapsed() > TIME_MAX {
            return Err(Code::TooLarge.error(format!(
                "The comparison with {} versions takes longer than {TIME_MAX:?}: delete old \
                 versions, or use a level that is not transitive",
                versions.len()
            )));
        }
        let reasons = with_version(store, level, schema, (*number, definition))?;
        if !reasons.is_empty() {
            return Ok(reasons);
        }
    }
    Ok(Vec::new())
}

/// The reasons why `schema` is incompatible with one version, in the directions of `level`.
pub fn with_version(
    store: &Store,
    level: Level,
    schema: &Schema,
    (number, definition): (i32, &Definition),
) -> Result<Vec<String>> {
    if !level.is_backward() && !level.is_forward() {
        return Ok(Vec::new());
    }
    let old = parse::stored(store, definition).map_err(|error| ApiError {
        message: format!(
            "Version {number} cannot be compared; delete it, or set the compatibility level to \
             NONE. {}",
            error.message
        ),
        ..error
    })?;
    let mut reasons = Vec::new();
    if level.is_backward() {
        let found = schema.check_reads(&old)?.into_iter();
        reasons.extend(found.map(|reason| {
            format!("The new schema (reader) cannot read version {number} (writer): {reason}")
        }));
    }
    if level.is_forward() {
        let found = old.check_reads(schema)?.into_iter();
        reasons.extend(found.map(|reason| {
            format!("Version {number} (reader) cannot read the new schema (writer): {reason}")
        }));
    }
    Ok(reasons)
}
