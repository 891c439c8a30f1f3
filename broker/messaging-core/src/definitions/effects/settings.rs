//! The effects of new queues, and of changes of the effective settings, which include those of policies.

use super::fate::Fate;
use super::{Comparison, label, up_to};
use std::sync::Arc;
use tidelog_messaging::catalog::{Overflow, Queue, QueueKind, QueueSettings, Storage};
use tidelog_messaging::plans::{MESSAGES_DISCARDED, TARGET_LOST};
use tidelog_storage::log::DeadReason;
use tidelog_values::numbers::{count, counted, duration, size};

const STRICTER: &str = "limit-lowered";

/// Returns the new limit if it is lower than the old one.
fn lowered<T: PartialOrd + Copy>(old: Option<T>, new: Option<T>) -> Option<T> {
    new.filter(|new| old.is_none_or(|old| *new < old))
}

fn target_of(settings: &QueueSettings) -> (&Option<String>, &Option<String>) {
    (
        &settings.dead_letter_exchange,
        &settings.dead_letter_routing_key,
    )
}

impl Comparison<'_> {
    pub fn settings(&mut self, changed: &[&Arc<Queue>]) {
        let (before, after) = (&self.before.catalog, &self.after.catalog);
        for old in changed {
            match after.queue_by_id(old.id) {
                Some(new) if matches!(new.definition.kind, QueueKind::Stream { .. }) => {
                    self.stream_limits(old, new)
                }
                Some(new) if new.settings != old.settings => {
                    self.length_limits(old, new);
                    self.other_limits(old, new);
                    self.targets(old, new);
                }
                _ => {}
            }
        }
        for id in before.queues_changed_since(after) {
            if let Some(new) = after
                .queue_by_id(id)
                .filter(|_| before.queue_by_id(id).is_none())
            {
                self.creation(new);
            }
        }
    }

    fn creation(&mut self, queue: &Arc<Queue>) {
        if queue.definition.kind != QueueKind::Queue {
            return;
        }
        let (label, topic) = (label(queue), queue.topic());
        let text = match queue.storage {
            Storage::Subscribed { .. } => format!(
                "the {label} will deliver the records that are produced to {topic} from now on"
            ),
            Storage::Adopted => format!(
                "the {label} will deliver the records of the existing topic {topic}, from the oldest one"
            ),
            _ => format!(
                "the {label} will store its records in a new topic {topic} with {}",
                counted(queue.definition.partitions.max(1), "partition")
            ),
        };
        self.note("queue-created", &queue.resource, text);
        self.failed_records(queue);
        if queue.storage == Storage::Adopted {
            let unlimited = Arc::new(Queue {
                settings: QueueSettings::default(),
                ..Queue::clone(queue)
            });
            self.length_limits(&unlimited, queue);
            self.other_limits(&unlimited, queue);
        }
    }

    /// Says where rejected records go.
    fn failed_records(&mut self, queue: &Arc<Queue>) {
        let fate = Fate::of(self.after, queue, DeadReason::Rejected);
        let detail = match (
            queue.default_dead_letter_queue(),
            self.after.catalog.missing_target_cause(queue),
        ) {
            (Some(target), _) => format!(" in the queue {target}"),
            (_, Some(cause)) => format!(", because {cause}"),
            _ => String::new(),
        };
        let code = if matches!(
            fate,
            Fate::Forwarded | Fate::ForwardedIfBound | Fate::ForwardedToLimit
        ) {
            "dead-letters"
        } else {
            "target-unusable"
        };
        let text = format!(
            "records that fail in the {} {}{detail}",
            label(queue),
            fate.text()
        );
        self.note(code, &queue.resource, text);
    }

    fn stream_limits(&mut self, old: &Queue, new: &Queue) {
        let limits = self
            .before
            .catalog
            .smaller_limits(old, &self.after.catalog, new);
        if !limits.is_empty() {
            let text = format!(
                "the {} gets {}, which deletes an unknown number of records",
                label(new),
                limits.join(", ")
            );
            self.harm((MESSAGES_DISCARDED, &new.resource), limits, text);
        }
    }

    fn length_limits(&mut self, old: &Queue, new: &Arc<Queue>) {
        let (earlier, later, name) = (&old.settings, &new.settings, &*new.resource);
        let drops = |it: &QueueSettings| it.overflow.is_none_or(|it| it == Overflow::DropOldest);
        let kept = |limit: Option<u64>| limit.filter(|_| drops(earlier) || !drops(later));
        let records = lowered(kept(earlier.max_length), later.max_length);
        let bytes = lowered(kept(earlier.max_length_bytes), later.max_length_bytes);
        let limits = [
            records.map(|it| (counted(it, "record"), it)),
            // Any of the present records may be beyond a limit in bytes.
            bytes.map(|it| (size(it), 0)),
        ];
        let (label, fate) = (label(new), Fate::of(self.after, new, DeadReason::Overflow));
        for (limit, records_kept) in limits.into_iter().flatten() {
            if !drops(later) {
                self.note(
                    STRICTER,
                    name,
                    format!("at {limit}, the {label} will refuse further records"),
                );
                continue;
            }
            let text = format!(
                "beyond {limit}, the oldest records of the {label} {}",
                fate.text()
            );
            self.harm((STRICTER, name), (&limit, fate), text);
            let excess = self.count(new, |it| {
                (it.ready + it.delayed + it.leased).saturating_sub(records_kept)
            });
            if excess != Some(0) {
                let text = format!(
                    "{} that the queue has now {}",
                    up_to(excess, "record"),
                    fate.text()
                );
                self.harm((MESSAGES_DISCARDED, name), &limit, text);
            }
        }
    }

    fn other_limits(&mut self, old: &Queue, new: &Arc<Queue>) {
        let (earlier, later, name, label) =
            (&old.settings, &new.settings, &*new.resource, label(new));
        let unfinished = self.count(new, |it| it.ready + it.delayed + it.leased);
        if let Some(ms) = lowered(earlier.message_ttl_ms, later.message_ttl_ms) {
            let fate = Fate::of(self.after, new, DeadReason::Expired);
            let present = match unfinished {
                Some(0) => String::new(),
                count => format!(", including {} that it has now", up_to(count, "record")),
            };
            let text = format!(
                "records of the {label} that are older than {} {}{present}",
                duration(ms),
                fate.text()
            );
            let is_requested = new.definition.settings.message_ttl_ms == Some(ms);
            let is_side_effect = !is_requested && fate == Fate::Discarded && unfinished != Some(0);
            let code = if is_side_effect {
                MESSAGES_DISCARDED
            } else {
                STRICTER
            };
            self.harm((code, name), ("ttl", ms, fate), text);
        }
        if let Some(limit) = lowered(earlier.delivery_limit, later.delivery_limit) {
            let fate = Fate::of(self.after, new, DeadReason::Exhausted);
            let text = format!(
                "records of the {label} with more than {} failed deliveries {}",
                count(u32::from(limit)),
                fate.text()
            );
            self.harm((STRICTER, name), ("deliveries", limit, fate), text);
        }
        if let Some(ms) = lowered(earlier.idle_expiry_ms, later.idle_expiry_ms) {
            let text = format!(
                "after {} without use, the {label} will be deleted with its records",
                duration(ms)
            );
            self.harm((STRICTER, name), ("expiry", ms), text);
        }
        if later.retention_ms < earlier.retention_ms {
            let text = format!(
                "the finished records of the {label} will be deleted earlier, and no seek can return to them"
            );
            self.harm((STRICTER, name), ("retention", later.retention_ms), text);
        }
    }

    fn targets(&mut self, old: &Arc<Queue>, new: &Arc<Queue>) {
        let (name, label) = (&*new.resource, label(new));
        let (before, after) = (self.before, self.after);
        let is_lost = |reason| {
            Fate::of(after, new, reason) == Fate::Discarded
                && Fate::of(before, old, reason) != Fate::Discarded
        };
        if is_lost(DeadReason::Rejected) {
            let text = format!(
                "records that fail in the {label} will be discarded, instead of becoming dead letters"
            );
            self.harm((TARGET_LOST, name), "failed", text);
            self.discard_waiting(new);
            return;
        }
        if target_of(&old.settings) != target_of(&new.settings) {
            self.failed_records(new);
        }
        if is_lost(DeadReason::Overflow) {
            let text = format!(
                "records of the {label} that expire or exceed a length limit will be discarded, instead of becoming dead letters"
            );
            self.harm((TARGET_LOST, name), "expired", text);
        }
        let stops_waiting = before.dead_letters_wait(old) && !after.dead_letters_wait(new);
        if stops_waiting && new.settings.dead_letter_exchange.is_some() {
            let text = format!(
                "the dead letters of the {label} will be discarded whenever their target is missing"
            );
            self.harm((TARGET_LOST, name), "missing", text);
            self.discard_waiting(new);
        }
    }

    fn discard_waiting(&mut self, queue: &Queue) {
        let waiting = self.count(queue, |it| it.waiting_dead_letters);
        if waiting != Some(0) {
            let text = format!(
                "{} will be discarded",
                up_to(waiting, "waiting dead letter")
            );
            self.harm((MESSAGES_DISCARDED, &queue.resource), "waiting", text);
        }
    }
}
