//! The effects of a purge and of a seek.

use super::{Comparison, count, label, up_to};
use crate::seek;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{Client, MessageChange, Result, SeekTarget};
use tidelog_values::numbers::counted;

impl Comparison<'_> {
    pub async fn change_messages(
        &mut self,
        client: &Client,
        name: &str,
        change: &MessageChange,
    ) -> Result<()> {
        let queue = match change {
            MessageChange::Purge { .. } => self.core.purgeable_queue(client, name).await?,
            MessageChange::Seek(target) => seek::check(self.core, client, name, target).await?.0,
        };
        self.counts.extend(
            count(self.core, &queue)
                .await
                .map(|counts| (queue.id, counts)),
        );
        match change {
            MessageChange::Purge {
                includes_dead_letters,
            } => self.purge(&queue, *includes_dead_letters),
            MessageChange::Seek(target) => self.seek(&queue, target),
        }
        Ok(())
    }

    fn purge(&mut self, queue: &Queue, includes_dead_letters: bool) {
        let (name, label) = (&*queue.resource, label(queue));
        let waiting = up_to(
            self.count(queue, |it| it.ready + it.delayed),
            "waiting record",
        );
        let text = format!(
            "{waiting} of {label} will be discarded without a dead letter, and so will those that arrive until then"
        );
        self.harm(("queue-purged", name), (), text);
        if let Some(held @ 1..) = self.count(queue, |it| it.leased) {
            self.note(
                "in-flight-kept",
                name,
                format!("the workers keep {} in flight", counted(held, "record")),
            );
        }
        let pending = self.count(queue, |it| it.waiting_dead_letters);
        if includes_dead_letters {
            let text = format!(
                "{} that the queue has not been able to write will be discarded",
                up_to(pending, "dead letter")
            );
            self.harm(("dead-letters-purged", name), (), text);
        } else if let Some(pending @ 1..) = pending {
            let text = format!(
                "the queue keeps {} that it has not been able to write",
                counted(pending, "dead letter")
            );
            self.note("dead-letters-kept", name, text);
        }
    }

    fn seek(&mut self, queue: &Queue, target: &SeekTarget) {
        let (name, label) = (&*queue.resource, label(queue));
        if *target != SeekTarget::Oldest {
            let unfinished = self.count(queue, |it| {
                it.ready + it.delayed + it.leased + it.waiting_dead_letters
            });
            let text = format!(
                "{} of {label} will be skipped",
                up_to(unfinished, "unfinished record")
            );
            self.harm(("records-skipped", name), (), text);
        }
        if *target != SeekTarget::End {
            let text = "an unknown number of records will be delivered again, even if they are finished or a worker is processing them";
            self.harm(("records-repeated", name), (), text.to_owned());
        }
    }
}
