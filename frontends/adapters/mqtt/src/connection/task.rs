//! The loop of an open connection. Each iteration handles the buffered packets, delivers as many
//! messages as possible, saves the session if the output depends on its state, and then waits.

use super::inbound::Inbound;
use super::link::Link;
use super::outbound::Outbound;
use super::system_updates::SystemUpdates;
use super::{resumption, subscriptions};
use crate::codec::{AckKind, Options, Packet, Properties, Reason, Version, id};
use crate::failure::{Failure, Result};
use crate::routes::Address;
use crate::system::Connected;
use futures_util::FutureExt as _;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tidelog_messaging::budget::BudgetError;
use tidelog_messaging::{Registration, Session as Transport};
use tokio::task::coop::has_budget_remaining;
use tokio::time::{Instant, sleep_until};

const SAVE_DELAY: Duration = Duration::from_secs(1);
/// How often the cursors of a session without deliveries are saved.
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// The amount of queued output at which the broker stops reading from a client, because the client
/// does not read its responses.
const OUTPUT_BYTES_MAX: usize = 2 << 20;
/// The text that [`Transport::ended`] reports when the broker stops.
const SHUTDOWN: &str = "broker shutdown";

pub struct Task {
    link: Link,
    inbound: Inbound,
    outbound: Outbound,
    /// The updates of the `$SYS` values, once the session has subscribed to any of them.
    system: Option<Box<SystemUpdates>>,
    registration: Registration,
    connected: Connected,
    silence_max: Option<Duration>,
    heard_at: Instant,
    save_at: Instant,
    has_input_ended: bool,
}

impl Task {
    pub fn new(
        link: Link,
        outbound: Outbound,
        registration: Registration,
        keep_alive_seconds: u16,
    ) -> Box<Task> {
        let now = Instant::now();
        let mut filters = link.session.state.subscriptions.keys();
        Box::new(Task {
            system: filters
                .any(|filter| Address::of(filter).is_system())
                .then(SystemUpdates::new),
            connected: Connected::new(&link.server.statistics),
            link,
            inbound: Inbound::default(),
            outbound,
            registration,
            silence_max: (keep_alive_seconds > 0)
                .then(|| Duration::from_millis(u64::from(keep_alive_seconds) * 1500)),
            heard_at: now,
            save_at: now + IDLE_SAVE_INTERVAL,
            has_input_ended: false,
        })
    }

    /// Runs the connection until it ends. Returns `Ok` if the client has ended it.
    pub async fn run(&mut self, transport: &dyn Transport) -> Result<()> {
        let status = self.link.status.clone();
        let (mut ended, mut timer) = (transport.ended(), pin!(sleep_until(self.save_at)));
        let mut woken = pin!(status.wake.notified());
        loop {
            // Boxed, so that a waiting connection holds no memory for this work.
            if self.work().boxed().await? {
                return Ok(());
            }
            let deadline = self.deadline();
            // The timer is only moved to an earlier time. A timer that fires early costs one
            // iteration, which is cheaper than resetting it in every iteration.
            if timer.is_elapsed() || deadline < timer.deadline() {
                timer.as_mut().reset(deadline);
            }
            let events = poll_fn(|context| {
                let mut has_work = self.poll_events(context)?;
                if let Poll::Ready(text) = ended.poll_unpin(context) {
                    let reason = if text == SHUTDOWN {
                        Reason::SHUTTING_DOWN
                    } else if transport.account().close_reason().is_some() {
                        Reason::QUOTA_EXCEEDED
                    } else {
                        Reason::NOT_AUTHORIZED
                    };
                    return Poll::Ready(Err(Failure::new(reason, text)));
                }
                if woken.as_mut().poll(context).is_ready() {
                    woken.set(status.wake.notified());
                    has_work = true;
                }
                match has_work || timer.as_mut().poll(context).is_ready() {
                    true => Poll::Ready(Ok(())),
                    false => Poll::Pending,
                }
            });
            events.await?;
        }
    }

    /// Does the work of one iteration. Returns whether the client has ended the connection.
    async fn work(&mut self) -> Result<bool> {
        // The packets that were read before a request to close are still handled.
        let closing = self.link.status.closing.get().cloned();
        if self.receive().await? || self.has_input_ended {
            return Ok(true);
        }
        closing.map_or(Ok(()), Err)?;
        if !self.link.has_current_layout() {
            resumption::follow_layout(&mut self.link, &mut self.outbound)
                .boxed()
                .await?;
        }
        let now = Instant::now();
        self.outbound.deliver(&mut self.link, now)?;
        if let Some(system) = &mut self.system {
            system.send_if_due(&mut self.link, now);
        }
        self.save_if_due(now).await?;
        Ok(false)
    }

    /// Polls the socket, the pending publishes and the sources of deliveries. Returns whether
    /// another iteration is needed.
    fn poll_events(&mut self, context: &mut Context) -> Result<bool> {
        let now = Instant::now();
        let was_paused = self.inbound.is_paused();
        self.inbound.throttled_until.take_if(|until| *until <= now);
        let _ = self.inbound.poll_responses(&mut self.link, context)?;
        let mut has_work = was_paused && !self.inbound.is_paused();
        let socket = &mut self.link.socket;
        let sent_bytes = socket.sent_bytes;
        if socket.queued_bytes() > 0 && socket.poll_flush(context).is_ready() {
            has_work |= self.outbound.waits_for_output;
        }
        if was_paused {
            self.heard_at = now;
        } else if socket.queued_bytes() < OUTPUT_BYTES_MAX
            && let Poll::Ready(is_open) = socket.poll_fill(context)
        {
            (self.heard_at, self.has_input_ended, has_work) = (now, !is_open, true);
        }
        // The broker does not read the pings of a client that is receiving a large message, so the
        // progress of the output counts as a sign of life.
        let is_receiving =
            socket.queued_bytes() >= OUTPUT_BYTES_MAX && socket.sent_bytes > sent_bytes;
        if socket.is_paused() || is_receiving {
            self.heard_at = now;
        }
        if was_paused || has_work {
            socket.stalled_at = None;
        } else if socket.stalled_at.is_some_and(|at| now >= at) && has_budget_remaining() {
            return Err(BudgetError::TooSlow.into());
        }
        // Once the task has used up its Tokio budget, the runtime reports no input although there
        // may be some, so the client is not timed out then.
        if self
            .silence_max
            .is_some_and(|max| now >= self.heard_at + max)
            && has_budget_remaining()
        {
            return Err(Failure::new(
                Reason::KEEP_ALIVE_TIMEOUT,
                "no packet came within 1.5 keep-alive periods",
            ));
        }
        let mut info = self.link.status.info.lock();
        (info.received_bytes, info.sent_bytes) = (socket.received_bytes, socket.sent_bytes);
        drop(info);
        Ok(self.outbound.poll_events(context)? || has_work)
    }

    fn deadline(&self) -> Instant {
        let silence = self.silence_max.map(|max| self.heard_at + max);
        let others = [
            silence,
            self.link.socket.stalled_at,
            self.inbound.throttled_until,
            self.outbound.window.throttled_until,
            self.system.as_ref().map(|system| system.due_at),
        ];
        others
            .into_iter()
            .flatten()
            .fold(self.save_at, Instant::min)
    }

    async fn save_if_due(&mut self, now: Instant) -> Result<()> {
        let is_due = now >= self.save_at;
        if is_due {
            self.outbound.skip_unselected(&mut self.link);
            resumption::release_former_topics(&mut self.link, &mut self.outbound);
            self.save_at = now + IDLE_SAVE_INTERVAL;
        }
        if is_due || self.link.socket.is_held() {
            self.link.commit().await?;
        } else if self.link.session.has_unsaved() {
            self.save_at = self.save_at.min(now + SAVE_DELAY);
        }
        Ok(())
    }

    /// Handles the buffered packets. Returns whether the client has sent DISCONNECT.
    async fn receive(&mut self) -> Result<bool> {
        let Task {
            link,
            inbound,
            outbound,
            system,
            ..
        } = self;
        let mut has_disconnected = false;
        while !has_disconnected
            && !inbound.is_paused()
            && let Some(packet) = link.socket.packet(link.server.settings.packet_bytes_max)?
        {
            match packet {
                Packet::Publish(publish) => inbound.publish(link, publish).await?,
                Packet::Ack(AckKind::PubRel, id, _) => inbound.release(link, id)?,
                Packet::Ack(kind, id, reason) => {
                    outbound.window.acknowledge(link, kind, id, reason)
                }
                Packet::Subscribe {
                    id,
                    properties,
                    filters,
                } => {
                    inbound.drain(link).await?;
                    let identifier = properties.number(id::SUBSCRIPTION_ID);
                    subscribe((link, outbound, system), id, filters, identifier)
                        .boxed()
                        .await?;
                }
                Packet::Unsubscribe(id, filters) => {
                    let reasons = subscriptions::unsubscribe(link, outbound, filters)
                        .boxed()
                        .await?;
                    link.socket.hold();
                    link.socket.send(&Packet::UnsubAck(id, reasons));
                }
                Packet::PingReq => drop(link.socket.send(&Packet::PingResp)),
                Packet::Disconnect(reason, properties) => {
                    disconnect(link, reason, &properties)?;
                    has_disconnected = true;
                }
                _ => {
                    return Err(Failure::new(
                        Reason::PROTOCOL_ERROR,
                        "a connected client cannot send this packet",
                    ));
                }
            }
        }
        inbound.append_gathered(link).await?;
        Ok(has_disconnected)
    }

    /// Closes the socket, and releases the session after the client's last publishes.
    pub async fn finish(mut self: Box<Task>, ending: Result<()>, transport: &dyn Transport) {
        self.outbound.skip_unselected(&mut self.link);
        resumption::release_former_topics(&mut self.link, &mut self.outbound);
        if !self.link.session.is_persistent() {
            // Only the lagging cursors are kept, because the end of the session counts the messages
            // after them as discarded.
            let lagging = self.outbound.lagging_cursors(&mut self.link);
            let state = &mut self.link.session.state;
            state.progress.cursors = lagging;
            if ending
                .as_ref()
                .is_err_and(|failure| failure.reason == Reason::SHUTTING_DOWN)
            {
                // The session does not leave its shared subscriptions, so that they wait for their
                // members to return, as they do after a failure of the broker.
                state.subscriptions.remove_transient();
            }
        }
        let Task {
            link,
            inbound,
            outbound,
            registration,
            connected,
            ..
        } = *self;
        drop(connected);
        let Link {
            mut socket,
            mut session,
            ..
        } = link;
        socket.discard_held();
        socket.log_read_failure(transport);
        if let Err(Failure { reason, text }) = ending {
            transport.log_close(&format!("{text} (client id {:?})", session.client_id));
            // The reason code "Server unavailable" is not allowed in a DISCONNECT.
            let reason = if reason == Reason::UNAVAILABLE {
                Reason::BUSY
            } else {
                reason
            };
            if socket.version == Version::V5 {
                socket.send_explained(&text, |properties| Packet::Disconnect(reason, properties));
            }
        }
        let released = async {
            inbound.finish().await;
            tokio::join!(outbound.close(), session.release());
            drop(registration);
        };
        tokio::join!(socket.close(), released);
    }
}

/// Handles a SUBSCRIBE packet. The matching `$SYS` values are sent directly after the SUBACK.
async fn subscribe(
    (link, outbound, system): (&mut Link, &mut Outbound, &mut Option<Box<SystemUpdates>>),
    id: u16,
    filters: Vec<(String, Options)>,
    identifier: Option<u32>,
) -> Result<()> {
    let known = &link.session.state.subscriptions;
    let mut of_system: Vec<_> = (filters.iter())
        .filter(|(filter, _)| Address::of(filter).is_system())
        .map(|(filter, options)| {
            (
                filter.clone(),
                options.wants_retained(!known.contains_key(filter)),
            )
        })
        .collect();
    let reasons = subscriptions::subscribe(link, outbound, filters, identifier).await?;
    link.socket.hold();
    link.socket.send(&Packet::SubAck(id, reasons));
    of_system.retain(|(filter, _)| link.session.state.subscriptions.contains_key(filter));
    if !of_system.is_empty() {
        let wanting = of_system
            .into_iter()
            .filter(|(_, wants_retained)| *wants_retained);
        let filters = Vec::from_iter(wanting.map(|(filter, _)| filter));
        system
            .get_or_insert_with(SystemUpdates::new)
            .send_retained(link, &filters);
    }
    Ok(())
}

fn disconnect(link: &mut Link, reason: Reason, properties: &Properties) -> Result<()> {
    if let Some(seconds) = properties.number(id::SESSION_EXPIRY) {
        if seconds > 0 && !link.session.is_persistent() {
            return Err(Failure::new(
                Reason::PROTOCOL_ERROR,
                "CONNECT has set no session expiry",
            ));
        }
        link.session.state.lifetime.expiry_seconds =
            seconds.min(link.server.settings.session_expiry_seconds_max);
    }
    if reason == Reason::SUCCESS {
        link.session.set_will(None);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn future_bytes<A, B, F: Future>(_: impl FnOnce(A, B) -> F) -> usize {
        size_of::<F>()
    }

    /// Each bound is a size class of the allocator.
    #[test]
    fn an_idle_connection_stays_small() {
        let (task, run) = (size_of::<Task>(), future_bytes(Task::run));
        assert!(task <= 1536, "the task has {task} bytes");
        assert!(run <= 448, "its loop has {run} bytes");
    }
}
