//! Predicts which queues a change of the policies would let discard messages.

use super::mark::{FORMER_POLICIES, keeps_former_policies, marked};
use super::{Catalog, stream_retention};
use std::sync::Arc;
use tidelog_messaging::Shortened;
use tidelog_messaging::catalog::{Overflow, Policy, Queue};

impl Catalog {
    /// Returns the queues that these policies would shorten.
    pub fn shortened_by(&self, policies: Vec<Policy>) -> Vec<Shortened> {
        let mut changed = self.clone();
        for policy in policies {
            // A policy that is refused, or whose namespace is new, shortens nothing.
            let _ = changed.set_policy(policy, 0);
        }
        self.shortened_in(&changed)
    }

    /// Marks the queues that typed settings would shorten. The catalog must not have them yet.
    pub(in crate::metadata) fn keep_former_policies(&mut self) {
        let mut changed = self.clone();
        changed.adopt_typed_settings(0);
        for shortened in self.shortened_in(&changed) {
            self.put_queue(marked(&shortened.queue));
        }
    }

    /// Marks a restored queue that may have had its former policies, if the mark only raises its limits.
    pub(super) fn with_larger_limits(&self, queue: Queue) -> Queue {
        let mut variants = [marked(&queue), queue];
        variants.iter_mut().for_each(|it| self.derive_settings(it));
        let [former, typed] = variants;
        let shortens = |old, new| !self.smaller_limits(old, self, new).is_empty();
        match shortens(&former, &typed) && !shortens(&typed, &former) {
            true => former,
            false => typed,
        }
    }

    /// Returns the marked queues, each with the smaller limits that it would have without its mark.
    pub fn with_former_policies(&self) -> Vec<Shortened> {
        let keeping = || self.queues().filter(|queue| keeps_former_policies(queue));
        let mut changed = self.clone();
        for queue in keeping() {
            let mut queue = Queue::clone(queue);
            let attributes = &mut queue.definition.attributes;
            attributes.retain(|(name, _)| name != FORMER_POLICIES);
            changed.put_queue(queue);
        }
        Vec::from_iter(keeping().filter_map(|queue| self.compared(queue, &changed)))
    }

    /// Returns whether the selection of the queue's policies depends on its type.
    pub(super) fn has_queue_types(&self, queue: &Queue) -> bool {
        self.has_typed_settings && !keeps_former_policies(queue)
    }

    fn shortened_in(&self, changed: &Catalog) -> Vec<Shortened> {
        let all = self
            .queues()
            .filter_map(|queue| self.compared(queue, changed));
        all.filter(|it| !it.limits.is_empty()).collect()
    }

    /// Returns the queue with those of its limits that are smaller in `changed`.
    fn compared(&self, queue: &Arc<Queue>, changed: &Catalog) -> Option<Shortened> {
        let limits = self.smaller_limits(queue, changed, changed.queue_by_id(queue.id)?);
        let queue = queue.clone();
        Some(Shortened { queue, limits })
    }

    /// Returns the limits of `later` in `changed` that are smaller than those of `queue` here.
    pub fn smaller_limits(&self, queue: &Queue, changed: &Catalog, later: &Queue) -> Vec<String> {
        let pairs = self.limits(queue).into_iter().zip(changed.limits(later));
        let mut limits = Vec::from_iter(pairs.filter_map(|((name, old), (_, new))| {
            let new = new.filter(|new| old.is_none_or(|old| *new < old))?;
            Some(format!("{name} {new}"))
        }));
        if queue.settings.dead_letter_exchange.is_some()
            && later.settings.dead_letter_exchange.is_none()
        {
            limits.push("no dead-letter-exchange".to_owned());
        }
        limits
    }

    /// Returns the limits at which the queue gives up messages that it has accepted.
    fn limits(&self, queue: &Queue) -> [(&'static str, Option<u64>); 6] {
        let settings = &queue.settings;
        let drops = |_: &u64| {
            settings
                .overflow
                .is_none_or(|it| it == Overflow::DropOldest)
        };
        let [age_ms, bytes] = stream_retention::effective(self, queue).unwrap_or_default();
        [
            ("max-length", settings.max_length.filter(drops)),
            (
                "max-length-bytes",
                bytes.or(settings.max_length_bytes.filter(drops)),
            ),
            ("message-ttl", settings.message_ttl_ms),
            ("expires", settings.idle_expiry_ms),
            ("delivery-limit", settings.delivery_limit.map(u64::from)),
            ("retention.ms", age_ms),
        ]
    }
}
