//! Checks that a produced key or value names a schema of the subject that its topic requires.

use crate::rules::parse;
use crate::store::{Definition, Store};
use std::sync::Arc;
use tidelog_broker_api::{ProducedPart, RecordPart, SchemaViolation, SubjectNameStrategy};
use tidelog_schemas::wire::{self, SchemaId};

/// See [`tidelog_broker_api::SchemaRegistry::validate`].
pub fn validate(
    store: &Store,
    produced: &ProducedPart<'_>,
    may_block: bool,
) -> Result<(), SchemaViolation> {
    let prefixed = produced.header.unwrap_or(produced.payload);
    let is_valid = |id| is_registered(store, id, produced, may_block);
    let is_valid = match wire::split(prefixed).ok_or(SchemaViolation::MissingId)? {
        (SchemaId::Id(id), _) => is_valid(id),
        (SchemaId::Guid(guid), _) => {
            let ids: Vec<i32> = store.state().ids_with_guid(guid).collect();
            ids.into_iter().any(is_valid)
        }
    };
    is_valid.then_some(()).ok_or(SchemaViolation::NotRegistered)
}

fn is_registered(store: &Store, id: i32, produced: &ProducedPart<'_>, may_block: bool) -> bool {
    let is_in = |subject: &str| {
        let state = store.state();
        let mut versions = state.holders_in(id, subject);
        versions.any(|(_, version)| !version.is_deleted)
    };
    let in_topic = |suffix: &str| is_in(&[produced.topic, suffix].join("-"));
    let any_name = |test: &dyn Fn(&str) -> bool| {
        let definition: Option<Arc<Definition>> = store.state().definition(id).cloned();
        let derived = definition.as_ref().and_then(|definition| match may_block {
            true => parse::derived(store, definition),
            false => definition.derived.get()?.as_deref(),
        });
        derived.is_some_and(|derived| derived.record_names.iter().any(|name| test(name)))
    };
    match (produced.strategy, produced.part) {
        (SubjectNameStrategy::Topic, RecordPart::Key) => in_topic("key"),
        (SubjectNameStrategy::Topic, RecordPart::Value) => in_topic("value"),
        (SubjectNameStrategy::Record, _) => any_name(&is_in),
        (SubjectNameStrategy::TopicRecord, _) => any_name(&in_topic),
    }
}
