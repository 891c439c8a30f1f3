//! Sends pushes to the brokers of consumers, in order. A push to another broker is a copy of its
//! messages, so a large one waits for memory.

use super::{Actor, Event, PUSH_TIMEOUT};
use crate::Holder;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tidelog_broker_cluster::rpc::{self, PeerCall, Push, QueueStatus};
use tidelog_budget::Charge;

impl Actor {
    pub(super) fn push_in_order(&mut self, pushes: Vec<Push>) {
        let is_waiting = !self.unsent_pushes.is_empty();
        self.unsent_pushes.extend(pushes);
        if !is_waiting {
            self.send_pushes(None);
        }
    }

    /// Sends the committed pushes in order. `granted` is the memory that the first push has waited
    /// for.
    pub(super) fn send_pushes(&mut self, mut granted: Option<Charge>) {
        while let Some(push) = self.unsent_pushes.pop_front() {
            let is_remote = |holder: Holder| holder.broker != self.queues.cluster.id;
            let bytes = rpc::charged_bytes(push.records.iter().map(|it| it.fields.len()).sum());
            let mut charge = granted.take();
            if charge.is_none() && bytes > 0 && Holder::parse(&push.holder).is_some_and(is_remote) {
                let mut new = self.queues.account.charge();
                if !new.resize_if_free(bytes) {
                    self.unsent_pushes.push_front(push);
                    return self.events.push(Box::pin(async move {
                        // The result can be ignored, because the broker's own account is never
                        // closed.
                        let _ = new.resize(bytes).await;
                        Event::PushMemory(new)
                    }));
                }
                charge = Some(new);
            }
            if let Some(outcome) = self.push(push, charge) {
                self.events.push(outcome);
            }
        }
    }

    /// Sends a push. Returns its outcome, unless it is known to have succeeded.
    pub(super) fn push(
        &self,
        mut push: Push,
        charge: Option<Charge>,
    ) -> Option<BoxFuture<'static, Event>> {
        push.partition = self.partition.spec().partition;
        let (holder, session) = (push.holder.clone(), push.session);
        let (cluster, to) = (&self.queues.cluster, Holder::parse(&holder)?.broker);
        let reply = match to == cluster.id {
            true => Some(self.queues.inboxes.deliver(push))
                .filter(|r| r.status() != QueueStatus::Ok)?
                .ready(),
            false => rpc::send_charged(cluster, to, (PeerCall::Push(push), charge), PUSH_TIMEOUT),
        };
        let outcome = reply.map(move |reply| match reply.status() {
            QueueStatus::Ok => Event::None,
            status => Event::PushFailed {
                holder,
                session,
                is_gone: status == QueueStatus::Gone,
            },
        });
        Some(outcome.boxed())
    }
}
