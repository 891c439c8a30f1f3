//! Carries the messages of a peer's open connections until one of them ends.

use super::Connection;
use super::open::{Bulk, Dialer, Opened};
use super::supervision::Channel;
use crate::lineage::fence::Pass;
use crate::tasks;
use crate::transport::append_window::AppendId;
use crate::transport::bulk;
use crate::transport::bulk_pool::{BulkPool, Thresholds};
use crate::transport::outbox::Outbox;
use prost::Message as _;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_net::WriteHalf;
use tidelog_proto_peer::peer::{Envelope, message::Body};
use tokio::io::AsyncRead;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;

impl Dialer {
    /// Makes these the peer's connections. Returns the reason why they have ended.
    pub async fn serve(&self, opened: Opened) -> String {
        let Opened {
            address,
            via,
            mut control,
            bulk,
        } = opened;
        let (peer, _client) = (&self.peer, control.client);
        let thresholds = Thresholds::of(&self.transport.host);
        let pool = BulkPool::new(bulk.channel.outbox.clone(), thresholds);
        let mut bulk_tasks = JoinSet::new();
        let bulk = self.start_bulk(bulk, &pool, &mut bulk_tasks);
        bulk_tasks.spawn(tasks::erased(
            self.clone().keep_extra(address.clone(), pool.clone()),
        ));
        let (open, mut closed) = oneshot::channel();
        peer.addresses.lock().set_working(&address);
        peer.is_tunnelled.store(via.is_some(), Ordering::Release);
        *peer.connection.lock() = Some(Connection {
            control: control.channel,
            bulk,
            extra: Vec::new(),
            pool: pool.clone(),
            via,
            opened: Instant::now(),
            bulk_used: Instant::now(),
            unsampled: Duration::ZERO,
            pending: HashMap::new(),
            pass: control.pass.clone(),
            _open: open,
        });
        peer.connections.fetch_add(1, Ordering::Relaxed);
        peer.liveness.record_contact();
        peer.liveness.record_connection();
        peer.disconnect_if_invalid();
        peer.on_connect.notify_waiters();
        self.transport.send_report(peer);
        self.handler.connected(peer.id);
        while !peer.closed.load(Ordering::Acquire) {
            let envelope = tokio::select! {
                biased;
                _ = &mut closed => break,
                _ = bulk_tasks.join_next() => break,
                envelope = control.replies.message() => envelope,
            };
            match envelope {
                Ok(Some(envelope)) => {
                    self.transport
                        .count_in(Some(peer.id), envelope.encoded_len());
                    if !self.dispatch(&control.pass, &pool, envelope) {
                        break;
                    }
                }
                Ok(None) => break,
                Err(status) => return format!("stream: {}", status.message()),
            }
        }
        "the stream ended".to_owned()
    }

    /// Starts the tasks that write and read a bulk connection.
    pub fn start_bulk(
        &self,
        bulk: Bulk,
        pool: &Arc<BulkPool>,
        bulk_tasks: &mut JoinSet<()>,
    ) -> Channel {
        let outbox = bulk.channel.outbox.clone();
        outbox.carry_appends(self.transport.follower_memory_bytes() / 2);
        bulk_tasks.spawn(tasks::erased(self.clone().send_bulk(bulk.to, outbox)));
        let receiving = self
            .clone()
            .receive_bulk(bulk.from, bulk.pass, pool.clone());
        bulk_tasks.spawn(tasks::erased(receiving));
        bulk.channel
    }

    async fn send_bulk(self, mut to: WriteHalf, outbox: Arc<Outbox>) {
        if let Err(error) = bulk::send_all(&mut to, &outbox, &self.transport).await {
            self.log_bulk_error(&error);
        }
    }

    async fn receive_bulk(self, mut from: impl AsyncRead + Unpin, pass: Pass, pool: Arc<BulkPool>) {
        while let Ok(Some((envelope, bytes))) = bulk::read_frame(&mut from)
            .await
            .inspect_err(|e| self.log_bulk_error(e))
        {
            self.transport.count_in(Some(self.peer.id), bytes);
            if !self.dispatch(&pass, &pool, envelope) {
                return;
            }
        }
    }

    fn log_bulk_error(&self, error: &io::Error) {
        tracing::debug!(peer = self.peer.id.0, "bulk connection: {error}");
    }

    /// Delivers replies. Returns false if the peer has been replaced since its hello.
    fn dispatch(&self, pass: &Pass, pool: &BulkPool, envelope: Envelope) -> bool {
        let Some(_held) = pass.hold() else {
            return false;
        };
        let peer = &self.peer;
        peer.liveness.record_contact();
        self.transport
            .timelines
            .observe(&pass.claim, envelope.journal_end);
        for message in envelope.messages {
            match message.body {
                Some(Body::Receipt(_)) | None => {}
                Some(Body::Refused(refused)) if message.request == 0 => {
                    tracing::debug!(peer = peer.id.0, "rejected: {}", refused.reason);
                }
                Some(body) if message.request % 2 == 1 => {
                    let (group, request) = (message.group, message.request);
                    // The groups that have waited come before this one.
                    let resume = |group| self.handler.on_queue_space(peer.id, group);
                    pool.on_response(AppendId { group, request }, resume);
                    self.handler.on_response(peer.id, group, request, &body);
                }
                Some(body) => peer.complete(message.request, body),
            }
        }
        true
    }
}
