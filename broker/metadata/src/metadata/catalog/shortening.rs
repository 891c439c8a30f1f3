//! Predicts which queues a change of the policies would let discard messages.

use super::{Catalog, stream_retention};
use crate::metadata::version::FIRST_WITH_TYPED_SETTINGS;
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

    /// Returns the queues that the rules of this `metadata.version` would shorten.
    pub fn shortened_at(&self, version: u32) -> Vec<Shortened> {
        if self.has_typed_settings || version < FIRST_WITH_TYPED_SETTINGS {
            return Vec::new();
        }
        let mut changed = self.clone();
        changed.adopt_typed_settings(0);
        self.shortened_in(&changed)
    }

    fn shortened_in(&self, changed: &Catalog) -> Vec<Shortened> {
        let all = self.queues().filter_map(|queue| {
            let later = changed.queue_by_id(queue.id)?;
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
            (!limits.is_empty()).then(|| Shortened {
                queue: queue.clone(),
                limits,
            })
        });
        all.collect()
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
