//! Handles the client's PUBLISH and PUBREL packets. The broker acknowledges each publish after its
//! commit, in the order of arrival.

use super::intents::{fingerprint, follow_former_attempt, record_intents};
use super::link::{ALIASES_MAX, Link, RECEIVE_MAX};
use crate::codec::{AckKind, Packet, Publish, Reason, Version, id};
use crate::failure::{Failure, Result};
use crate::server::Routed;
use crate::session::state::Part;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::collections::{HashMap, VecDeque};
use std::future::{poll_fn, ready};
use std::task::{self, Context, Poll};
use std::time::Duration;
use tidelog_messaging::UniqueMessages;
use tidelog_messaging::budget::{Account, Charge};
use tokio::time::Instant;

struct Pending {
    qos: u8,
    id: u16,
    outcome: BoxFuture<'static, Result<()>>,
}

#[derive(Default)]
pub struct Inbound {
    pending: VecDeque<Pending>,
    /// Consecutive QoS 2 publishes of a persistent session, which are collected so that they share
    /// their commits.
    gathered: Vec<(u16, Routed)>,
    /// The packet ids of this connection's QoS 2 publishes for which the client has not sent
    /// PUBREL, with their fingerprints.
    unreleased: HashMap<u16, u64>,
    aliases: HashMap<u32, (String, Charge)>,
    /// The version of the layout under which the pending and the gathered publishes were routed.
    layout: Option<u64>,
    pub throttled_until: Option<Instant>,
}

impl Inbound {
    /// Returns whether the broker has stopped handling packets, because too many publishes are
    /// pending or the client is throttled.
    pub fn is_paused(&self) -> bool {
        // The broker accepts one more publish than a client may send, so that it still reads the
        // pings of a client that stays within its limit.
        self.pending.len() > RECEIVE_MAX || self.throttled_until.is_some()
    }

    fn throttle(&mut self, delay: Duration) {
        if !delay.is_zero() {
            self.throttled_until = Some(Instant::now() + delay);
        }
    }

    fn decided(&mut self, qos: u8, id: u16, outcome: Result<()>) {
        self.pending.push_back(Pending {
            qos,
            id,
            outcome: ready(outcome).boxed(),
        });
    }

    pub async fn publish(&mut self, link: &mut Link, mut publish: Publish) -> Result<()> {
        self.resolve_alias(&link.client.account, &mut publish)?;
        let (qos, id) = (publish.qos, publish.id);
        if qos == 2
            && self
                .is_repeated(link, id, fingerprint(&publish))
                .boxed()
                .await?
            || link.server.discards(&publish.topic)
        {
            self.append_gathered(link).await?;
            self.decided(qos, id, Ok(()));
            return Ok(());
        }
        let session = &link.session;
        let is_unique =
            qos == 2 && (session.is_persistent() || session.state.receipts.contains_key(&id));
        let mut routed = match link
            .server
            .route(&link.client, &session.client_id, publish)
            .await
        {
            Ok(routed) => routed,
            Err(failure) => {
                self.drain(link).await?;
                return self.refuse(link, qos, id, failure);
            }
        };
        if routed.target.layout != self.layout {
            // The new layout may have moved the name, and writes only keep their order within one
            // partition, so the earlier publishes must be committed first.
            self.drain(link).boxed().await?;
            self.layout = routed.target.layout;
        }
        if !is_unique {
            self.append_gathered(link).await?;
            self.append(link, (qos, id), routed).await;
        } else if link.session.state.receipts.contains_key(&id)
            && follow_former_attempt(link, id, &mut routed).boxed().await?
        {
            self.append_gathered(link).await?;
            self.decided(qos, id, Ok(()));
        } else {
            self.gathered.push((id, routed));
        }
        Ok(())
    }

    async fn append(&mut self, link: &mut Link, (qos, id): (u8, u16), routed: Routed) {
        let Routed {
            target,
            message,
            is_retained,
        } = routed;
        let to = (&target.topic, target.partition);
        let produced = link.server.core.produce(&link.client, to, &message).await;
        self.throttle(produced.throttle);
        let (server, committed) = (link.server.clone(), produced.committed);
        let outcome = Box::pin(async move {
            let end = committed.await? + 1;
            server.complete(&target, is_retained, end).await
        });
        self.pending.push_back(Pending { qos, id, outcome });
    }

    /// Returns whether the log already has the QoS 2 publish with this packet id.
    async fn is_repeated(&mut self, link: &mut Link, id: u16, fingerprint: u64) -> Result<bool> {
        if self.unreleased.contains_key(&id) {
            // The first attempt may still be rejected, so its outcome must be known first.
            self.drain(link).await?;
        }
        let known = self.unreleased.insert(id, fingerprint);
        let stored = link
            .session
            .state
            .receipts
            .get(&id)
            .and_then(|intent| intent.fingerprint);
        if known
            .or(stored)
            .is_some_and(|earlier| earlier != fingerprint)
        {
            // The client has lost its state. Like Mosquitto, the broker takes the message as a new one.
            let client_id = &link.session.client_id;
            tracing::info!("MQTT client {client_id:?} has reused the unreleased packet id {id}");
            forget_receipt(link, id);
        }
        if link.socket.version == Version::V5 && self.unreleased.len() > RECEIVE_MAX {
            return Err(Failure::new(
                Reason::RECEIVE_MAXIMUM_EXCEEDED,
                format!("more than {RECEIVE_MAX} publishes are incomplete"),
            ));
        }
        Ok(known == Some(fingerprint)
            || link
                .session
                .state
                .receipts
                .get(&id)
                .is_some_and(|intent| intent.is_done))
    }

    fn resolve_alias(&mut self, account: &Account, publish: &mut Publish) -> Result<()> {
        let violation = |text| Failure::new(Reason::PROTOCOL_ERROR, text);
        if publish.properties.get(id::SUBSCRIPTION_ID).is_some() {
            return Err(violation(
                "a client's PUBLISH cannot have a subscription identifier",
            ));
        }
        match publish.properties.number(id::TOPIC_ALIAS) {
            Some(alias) if !(1..=ALIASES_MAX).contains(&(alias as usize)) => {
                return Err(Failure::new(
                    Reason::INVALID_ALIAS,
                    format!("topic aliases are 1 to {ALIASES_MAX}"),
                ));
            }
            alias if publish.topic.is_empty() => {
                let known = alias.and_then(|alias| Some(&self.aliases.get(&alias)?.0));
                publish.topic.clone_from(
                    known.ok_or_else(|| {
                        violation("a PUBLISH has neither a name nor a known alias")
                    })?,
                );
            }
            Some(alias) => {
                let memory = account.reserve(publish.topic.len())?;
                self.aliases.insert(alias, (publish.topic.clone(), memory));
            }
            None => {}
        }
        Ok(())
    }

    /// Queues an acknowledgement that rejects the publish. Fails if no acknowledgement can report
    /// the failure to this client.
    fn refuse(&mut self, link: &mut Link, qos: u8, id: u16, failure: Failure) -> Result<()> {
        check_reportable(link, qos, &failure)?;
        if qos == 2 {
            forget_receipt(link, id);
        }
        self.decided(qos, id, Err(failure));
        Ok(())
    }

    /// Handles a PUBREL packet, and responds with PUBCOMP.
    pub fn release(&mut self, link: &mut Link, id: u16) -> Result<()> {
        if self.gathered.iter().any(|(other, _)| *other == id) {
            return Err(Failure::new(
                Reason::PROTOCOL_ERROR,
                "PUBREL came before PUBREC",
            ));
        }
        let is_known = forget_receipt(link, id) | self.unreleased.remove(&id).is_some();
        let reason = if is_known {
            Reason::SUCCESS
        } else {
            Reason::UNKNOWN_PACKET_ID
        };
        link.socket.send(&Packet::Ack(AckKind::PubComp, id, reason));
        Ok(())
    }

    pub async fn append_gathered(&mut self, link: &mut Link) -> Result<()> {
        match self.gathered.is_empty() {
            true => Ok(()),
            false => self.append_unique(link).boxed().await,
        }
    }

    async fn append_unique(&mut self, link: &mut Link) -> Result<()> {
        let mut gathered = std::mem::take(&mut self.gathered);
        record_intents(link, &mut gathered, &self.unreleased).await?;
        link.commit().await?;
        poll_fn(|context| self.poll_responses(link, context)).await?;
        let partition = |routed: &Routed| (routed.target.topic.id, routed.target.partition);
        for run in gathered.chunk_by(|(_, a), (_, b)| partition(a) == partition(b)) {
            match self.append_run(link, run).await {
                Err(failure) if failure.is_refusal() => {
                    // The messages are appended again one by one, so that only those fail that the
                    // topic rejects on their own.
                    for single in run.chunks(1) {
                        if let Err(failure) = self.append_run(link, single).await {
                            self.refuse(link, 2, single[0].0, failure)?;
                        }
                    }
                }
                appended => appended?,
            }
        }
        Ok(())
    }

    /// Appends QoS 2 publishes that go to the same partition. Their intents must already be
    /// committed.
    async fn append_run(&mut self, link: &mut Link, run: &[(u16, Routed)]) -> Result<()> {
        let (session, target) = (&mut link.session, &run[0].1.target);
        let since = run
            .iter()
            .map(|(id, _)| session.state.receipts[id].since)
            .min()
            .unwrap_or(0);
        let messages: Vec<_> = run
            .iter()
            .map(|(_, routed)| routed.message.clone())
            .collect();
        let unique = UniqueMessages {
            writer: &session.client_id,
            since,
            messages: &messages,
        };
        let (end, delay) = link
            .server
            .core
            .produce_once(&link.client, (&target.topic, target.partition), unique)
            .await?;
        self.throttle(delay);
        for (_, routed) in run {
            link.server
                .complete(&routed.target, routed.is_retained, end)
                .await?;
        }
        for (id, _) in run {
            session
                .state
                .receipts
                .entry(*id)
                .and_modify(|intent| intent.is_done = true);
            session.touch(Part::Receipt(*id));
            self.decided(2, *id, Ok(()));
        }
        Ok(())
    }

    /// Acknowledges the publishes that are committed. Returns `Ready` when no publish is pending.
    pub fn poll_responses(&mut self, link: &mut Link, context: &mut Context) -> Poll<Result<()>> {
        while let Some(first) = self.pending.front_mut() {
            let (qos, id, outcome) = (
                first.qos,
                first.id,
                task::ready!(first.outcome.poll_unpin(context)),
            );
            self.pending.pop_front();
            let mut reason = Reason::SUCCESS;
            if let Err(failure) = outcome {
                check_reportable(link, qos, &failure)?;
                self.unreleased.remove(&id);
                reason = failure.reason;
            }
            if qos > 0 {
                let kind = if qos == 1 {
                    AckKind::PubAck
                } else {
                    AckKind::PubRec
                };
                link.socket.send(&Packet::Ack(kind, id, reason));
            }
        }
        self.pending.shrink_to(16);
        Poll::Ready(Ok(()))
    }

    /// Waits until all publishes that have arrived so far are acknowledged.
    pub async fn drain(&mut self, link: &mut Link) -> Result<()> {
        self.append_gathered(link).await?;
        poll_fn(|context| self.poll_responses(link, context)).await
    }

    /// Waits for the pending publishes of a connection that has ended, so that its will is appended
    /// after them.
    pub async fn finish(self) {
        for pending in self.pending {
            if pending
                .outcome
                .await
                .is_err_and(|failure| !failure.is_refusal())
            {
                return;
            }
        }
    }
}

fn check_reportable(link: &Link, qos: u8, failure: &Failure) -> Result<()> {
    match qos > 0 && link.socket.version == Version::V5 && failure.is_refusal() {
        true => Ok(()),
        false => Err(failure.clone()),
    }
}

/// Removes the receipt of a QoS 2 publish, and returns whether it existed. The client may reuse the
/// packet id after the next response, so that response is held until the session is saved.
fn forget_receipt(link: &mut Link, id: u16) -> bool {
    let existed = link.session.state.receipts.remove(&id).is_some();
    if existed {
        link.session.touch(Part::Receipt(id));
        link.socket.hold();
    }
    existed
}
