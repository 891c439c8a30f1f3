//! Uploads the objects, asks the peers to download their sections, and deletes the objects again.

use super::Relay;
use super::object::{Layout, Object};
use super::queue::Outcome;
use crate::ids::BrokerId;
use crate::tasks;
use crate::transport::{RequestError, Transport};
use futures_util::future::join_all;
use std::sync::Arc;
use tidelog_proto_peer::peer::{Preload, message::Body};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

impl Relay {
    /// Starts the transfer of each object when it is due. Transfers overlap.
    pub async fn run(self: Arc<Self>, transport: Arc<Transport>) {
        let mut transfers = JoinSet::new();
        loop {
            let due = self.state.lock().objects.next_due(self.config.linger);
            tokio::select! {
                biased;
                Some(ended) = transfers.join_next() => {
                    tasks::propagate_panic(ended);
                    continue;
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                () = self.objects_changed.notified() => continue,
            }
            let object = self.state.lock().objects.take();
            if let Some(object) = object {
                let transfer = self.clone().transfer(transport.clone(), object);
                transfers.spawn(tasks::erased(transfer));
            }
        }
    }

    async fn transfer(self: Arc<Self>, transport: Arc<Transport>, object: Object) {
        if !object.is_worthwhile(self.config.object_bytes_min) {
            for peer in object.peers() {
                self.finish(peer, object.id, Ok(Outcome::Direct));
            }
            return self.state.lock().objects.release(object);
        }
        let deadline = Instant::now() + self.config.timeout;
        let name = self.store.new_name();
        let Layout { content, requests } = object.layout(&name);
        for peer in object.peers().filter(|peer| !requests.contains_key(peer)) {
            self.finish(peer, object.id, Ok(Outcome::Direct));
        }
        let uploaded = timeout_at(deadline, self.store.put(&name, content)).await;
        let uploaded = uploaded.unwrap_or_else(|_| Err(self.timeout_reason("the upload")));
        self.state.lock().metrics.uploads += u64::from(uploaded.is_ok());
        let (relay, transport, id) = (&*self, &*transport, object.id);
        let mut downloads = Vec::new();
        for (peer, request) in requests {
            match &uploaded {
                Ok(()) => downloads.push(async move {
                    let outcome = relay.preload(transport, peer, request, deadline).await;
                    relay.finish(peer, id, outcome);
                }),
                Err(reason) => self.finish(peer, id, Err(reason.clone())),
            }
        }
        join_all(downloads).await;
        self.state.lock().objects.release(object);
        // An upload that has failed may still have taken effect.
        self.store.delete(&name).await;
    }

    async fn preload(
        &self,
        transport: &Transport,
        peer: BrokerId,
        request: Preload,
        deadline: Instant,
    ) -> Result<Outcome, String> {
        let Some(peer) = transport.peer(peer) else {
            return Ok(Outcome::Direct);
        };
        // Under the lock, so that the message which releases the section cannot overtake the request.
        let sent = {
            let mut state = self.state.lock();
            let route = state.routes.get_mut(&peer.id);
            let route = route.filter(|route| !route.outbox.is_closed());
            let is_awaited = route.is_some_and(|route| route.queue.mark_requested(request.object));
            is_awaited.then(|| peer.start_request(0, Body::Preload(request), true))
        };
        let Some(sent) = sent.flatten() else {
            return Ok(Outcome::Direct);
        };
        let time_left = deadline.saturating_duration_since(Instant::now());
        match peer.await_reply(sent, time_left).await {
            Ok(Body::PreloadReply(_)) => Ok(Outcome::Preloaded),
            Ok(_) => Err(RequestError::Unexpected(peer.id).to_string()),
            Err(RequestError::Rejected { reason, .. }) => {
                Err(format!("its download has failed: {reason}"))
            }
            Err(RequestError::Timeout(_)) => Err(self.timeout_reason("its download")),
            // The loss of a connection says nothing about the store.
            Err(_) => Ok(Outcome::Direct),
        }
    }

    fn timeout_reason(&self, step: &str) -> String {
        let timeout_ms = self.config.timeout.as_millis();
        format!("{step} did not end within remote.replication.timeout.ms ({timeout_ms} ms)")
    }
}
