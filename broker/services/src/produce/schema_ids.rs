//! Schema id validation: each key or value must name a schema that is registered for the topic.

use super::ProduceError;
use super::validation::{InvalidRecord, MAX_LISTED, ValidationError};
use std::sync::Arc;
use tidelog_broker_api::{ProducedPart, RecordPart, SchemaRegistry, SchemaViolation};
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::config::TopicConfig;
use tidelog_storage::batch::{RecordView, for_each_record};

/// The check of one batch.
#[derive(Clone)]
pub struct SchemaIdCheck {
    registry: Arc<dyn SchemaRegistry>,
    topic: String,
    config: Arc<TopicConfig>,
}

impl SchemaIdCheck {
    /// `None` if the topic does not validate schema ids.
    ///
    /// # Errors
    /// Fails if it does, and this broker runs no registry.
    pub fn of(
        cluster: &Cluster,
        topic: &str,
        config: &Arc<TopicConfig>,
    ) -> Result<Option<SchemaIdCheck>, ProduceError> {
        if config.key_subjects.is_none() && config.value_subjects.is_none() {
            return Ok(None);
        }
        if !cluster.config.fixed.schema_registry_enable {
            return Err(ProduceError::NoRegistry);
        }
        let starting = || ProduceError::RegistryUnavailable("it is starting".to_owned());
        Ok(Some(SchemaIdCheck {
            registry: cluster.schema_registry().ok_or_else(starting)?,
            topic: topic.to_owned(),
            config: config.clone(),
        }))
    }

    /// Waits until this broker knows every registered schema.
    pub async fn catch_up(&self) -> Result<(), ProduceError> {
        let caught_up = self.registry.catch_up().await;
        caught_up.map_err(ProduceError::RegistryUnavailable)
    }

    /// Checks a batch whose records are known to be well-formed and within the size limits.
    /// `may_block` is as for [`SchemaRegistry::validate`].
    pub fn run(&self, batch: &[u8], may_block: bool) -> Result<(), ValidationError> {
        let (mut invalid, mut index) = (Vec::new(), 0);
        for_each_record(batch, |record| {
            if let Err(reason) = self.check_record(&record, may_block) {
                invalid.push((index, reason));
            }
            index += 1;
            invalid.len() < MAX_LISTED
        })?;
        match invalid.first() {
            Some((_, reason)) => Err(ValidationError::Records(*reason, invalid)),
            None => Ok(()),
        }
    }

    fn check_record(&self, record: &RecordView<'_>, may_block: bool) -> Result<(), InvalidRecord> {
        for (part, strategy, payload) in [
            (RecordPart::Key, self.config.key_subjects, record.key),
            (RecordPart::Value, self.config.value_subjects, record.value),
        ] {
            // A null needs no schema, so that tombstones pass.
            if let (Some(strategy), Some(payload)) = (strategy, payload) {
                let produced = ProducedPart {
                    topic: &self.topic,
                    part,
                    strategy,
                    payload,
                    header: record.last_header(part.header().as_bytes()),
                };
                let checked = self.registry.validate(&produced, may_block);
                checked.map_err(|violation| InvalidRecord::Schema(part, violation))?;
            }
        }
        Ok(())
    }
}

/// Whether the batch was rejected for a schema that may have been registered a moment ago.
pub fn has_unknown_id<T>(result: &Result<T, ValidationError>) -> bool {
    let Err(ValidationError::Records(_, records)) = result else {
        return false;
    };
    let mut reasons = records.iter().map(|(_, reason)| reason);
    reasons.any(|reason| {
        matches!(
            reason,
            InvalidRecord::Schema(_, SchemaViolation::NotRegistered)
        )
    })
}
