//! Finds the stored schemas that equal a posted one.

use super::parse::{self, Posted, digest};
use crate::store::{Annotations, Definition, Reference, State, Store, Version};
use std::cell::LazyCell;
use std::sync::Arc;
use tidelog_schemas::fingerprint;

/// The ids and definitions that equal a posted schema apart from annotations, by ascending id.
pub struct Matches(Vec<(i32, Arc<Definition>)>);

impl Matches {
    pub fn of(store: &Store, posted: &Posted) -> Matches {
        let format = posted.schema.format();
        let fingerprint = fingerprint(format, &posted.text);
        let mut candidates: Vec<_> = {
            let state = store.state();
            let ids = state.ids_with_fingerprint(fingerprint);
            ids.filter_map(|id| Some((id, state.definition(id)?.clone())))
                .collect()
        };
        let wanted = LazyCell::new(|| match posted.is_normalized {
            true => digest(&posted.text),
            false => digest(&posted.schema.identity()),
        });
        // The stored text may be of another registry, which prints differently.
        let is_equivalent = |stored: &Definition| {
            parse::derived(store, stored).is_some_and(|derived| match posted.is_normalized {
                true => derived.normalized == *wanted,
                false => derived.identity == *wanted,
            })
        };
        candidates.retain(|(_, stored)| {
            stored.format == format
                && has_references(posted, &stored.references)
                && (*stored.text == posted.text || is_equivalent(stored))
        });
        Matches(candidates)
    }

    /// The subject's latest version with the schema, preferring those that are not deleted.
    /// Annotations that were not `requested` are not compared.
    pub fn in_subject(
        &self,
        state: &State,
        subject: &str,
        requested: &Annotations,
    ) -> Option<(i32, Version)> {
        let wanted = requested.clone().pruned();
        let matches = self.0.iter().filter(|(_, definition)| {
            let stored = &definition.annotations;
            (requested.metadata.is_none() || stored.metadata == wanted.metadata)
                && (requested.rule_set.is_none() || stored.rule_set == wanted.rule_set)
        });
        let versions = matches.flat_map(|(id, _)| state.holders_in(*id, subject));
        let best = versions.max_by_key(|(number, version)| (!version.is_deleted, *number));
        best.map(|(number, version)| (number, version.clone()))
    }

    /// The matches that have exactly these annotations.
    pub fn with<'a>(
        &'a self,
        annotations: &'a Annotations,
    ) -> impl Iterator<Item = &'a (i32, Arc<Definition>)> {
        let all = self.0.iter();
        all.filter(move |(_, definition)| definition.annotations == *annotations)
    }
}

fn has_references(posted: &Posted, stored: &[Reference]) -> bool {
    if !posted.is_normalized {
        return stored == posted.references;
    }
    let mut sorted = stored.to_vec();
    sorted.sort();
    sorted.dedup();
    sorted == posted.references
}
