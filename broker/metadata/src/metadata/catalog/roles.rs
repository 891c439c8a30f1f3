//! Stores the roles that are [inferred](crate::metadata::history::roles) for old queues.

use super::Catalog;
use super::records::QueueRecord;
use super::records::Stored as _;
use crate::metadata::history::Rule;
use crate::metadata::history::roles::{DEAD_LETTER_SUFFIX, has_dead_letter_queue, infer, role_of};
use crate::metadata::image::MetadataImage;
use crate::metadata::version::FIRST_WITH_SAFE_DEFAULTS;
use std::sync::Arc;
use tidelog_messaging::Value;
use tidelog_messaging::catalog::{FALLBACK_TARGET, Parent, Queue, QueueDefinition, Role};
use tidelog_messaging::record::encode_table;

/// Removes the fields that the cluster's version does not store, as its older brokers do.
pub(super) fn restrict(image: &MetadataImage, queue: &mut QueueDefinition) {
    if !image.follows(Rule::Roles) {
        (queue.is_role_inferred, queue.dead_letter_owner) = (true, None);
    }
    queue.settings.discards_dead_letters &= image.metadata_version() >= FIRST_WITH_SAFE_DEFAULTS;
}

/// Brings a queue of this cluster into the form that its version stores.
pub(super) fn conform(image: &MetadataImage, queue: &mut QueueDefinition) {
    restrict(image, queue);
    if image.follows(Rule::Roles) {
        image.catalog.settle_role(queue);
    }
}

/// Removes what the restore of an older backup may have added, so that a queue equals its backup.
pub(super) fn remove_inferable(record: &mut QueueRecord) {
    let mut queue = record.entry().definition;
    if queue.role == Role::General || queue.role == role_of(&queue) {
        record.role = None;
    }
    queue.attributes.retain(|(name, _)| name != FALLBACK_TARGET);
    record.attributes = encode_table(&queue.attributes);
}

impl Catalog {
    /// Stores the inferred roles of all queues, when the cluster reaches `metadata.version` 9.
    pub(in crate::metadata) fn settle_roles(&mut self) {
        for queue in Vec::from_iter(self.queues().cloned()) {
            let mut queue = Arc::unwrap_or_clone(queue);
            self.settle_role(&mut queue.definition);
            self.put_queue(queue);
        }
    }

    fn settle_role(&self, queue: &mut QueueDefinition) {
        infer(queue);
        if !std::mem::take(&mut queue.is_role_inferred) {
            return;
        }
        if queue.role == Role::ServiceBusDeadLetters && self.served_entity(queue).is_none() {
            (queue.role, queue.parent) = (Role::General, None);
        }
        if queue.role == Role::General
            && queue.settings.discards_expired
            && queue.attribute(FALLBACK_TARGET).is_none()
            && let Some(target) = queue.dead_letter_queue()
            && target.strip_suffix(DEAD_LETTER_SUFFIX) == Some(&queue.name)
        {
            let target = Value::text(target);
            queue.attributes.push((FALLBACK_TARGET.to_owned(), target));
        }
    }

    /// Returns the parent of a dead-letter queue, while it has the settings with which Service Bus
    /// sends its dead letters there.
    pub fn served_entity(&self, queue: &QueueDefinition) -> Option<&Arc<Queue>> {
        let Some(Parent::Queue(name)) = &queue.parent else {
            return None;
        };
        self.queue(&queue.namespace, name).filter(|parent| {
            let parent = &parent.definition;
            has_dead_letter_queue(parent)
                && (parent.role != Role::General
                    || parent.settings.discards_expired
                    || parent.has_fallback_target())
        })
    }
}
