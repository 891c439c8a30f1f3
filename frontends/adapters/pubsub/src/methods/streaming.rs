//! The method `StreamingPull`.
//!
//! A stream is a series of receives that share a [`Window`]. The leader counts the window's leases,
//! so an acknowledgement through any broker, an expiry and a seek all free credit.

use super::{DECODED_GROWTH, REQUEST_BYTES_MAX, acknowledge, pull};
use crate::body::RequestBody;
use crate::call::Call;
use crate::login::Login;
use crate::name::{Collection::Subscriptions, Name};
use crate::settings::ACK_DEADLINE_SECONDS;
use crate::status::{Code, Result, require};
use crate::wire::{
    DeadlineConfirmation, PullResponse, StreamingPullRequest, Subscription, SubscriptionProperties,
};
use prost::Message as _;
use std::sync::atomic::{AtomicI32, Ordering};
use tidelog_messaging::budget::Charge;
use tidelog_messaging::{Credit, LEASE_CHANGES_MAX, Throttled, Window};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

/// The memory of the requests with acknowledgements that may wait for a leader while the stream
/// still answers pings. All that wait are committed together.
const PENDING_BYTES_MAX: usize = 2 << 20;
/// The maximum number of messages in a response with exactly-once delivery. Clients extend the
/// leases of a response in one call, and drop the messages that its error lists, so the ids of all
/// messages must fit in that list.
const EXACTLY_ONCE_MESSAGES_MAX: usize = 50;

/// A request whose acknowledgements are not committed yet.
struct Pending<'a> {
    request: StreamingPullRequest,
    charge: Charge,
    /// The request's share of [`PENDING_BYTES_MAX`].
    permit: SemaphorePermit<'a>,
}

struct Stream<'a> {
    call: &'a Call,
    name: Name<'a>,
    login: &'a Login,
    responses: &'a mpsc::Sender<Result<PullResponse>>,
    lease_seconds: AtomicI32,
}

/// Serves a stream until the client has ended its requests, and their acknowledgements are
/// committed.
pub async fn run(
    call: &Call,
    login: &Login,
    first: StreamingPullRequest,
    more: RequestBody,
    responses: &mpsc::Sender<Result<PullResponse>>,
) -> Result<()> {
    let name = first.subscription.clone();
    let stream = Stream {
        call,
        name: Subscriptions.parse(&name)?,
        login,
        responses,
        lease_seconds: AtomicI32::new(0),
    };
    stream.set_deadline(first.stream_ack_deadline_seconds)?;
    pull::find(call, stream.name).await?;
    let limit = |limit: i64| if limit > 0 { limit as u64 } else { u64::MAX };
    let window = Window {
        id: uuid::Uuid::new_v4().as_u64_pair().1,
        limit: Credit {
            messages: limit(first.max_outstanding_messages),
            bytes: limit(first.max_outstanding_bytes),
        },
    };
    let capacity = Semaphore::new(PENDING_BYTES_MAX);
    let (read, pending) = mpsc::unbounded_channel();
    tokio::select! {
        Err(status) = stream.read(first, more, &capacity, read) => Err(status),
        result = stream.settle(pending) => result,
        result = stream.deliver(window) => result,
    }
}

impl Stream<'_> {
    fn set_deadline(&self, seconds: i32) -> Result<()> {
        require(
            ACK_DEADLINE_SECONDS.contains(&seconds),
            "stream_ack_deadline_seconds must be from 10 to 600",
        )?;
        self.lease_seconds.store(seconds, Ordering::Relaxed);
        Ok(())
    }

    async fn send(&self, mut response: PullResponse, subscription: &Subscription) -> Result<()> {
        response.subscription_properties = Some(SubscriptionProperties {
            exactly_once_delivery_enabled: subscription.enable_exactly_once_delivery,
            message_ordering_enabled: subscription.enable_message_ordering,
        });
        let sent = self.responses.send(Ok(response)).await;
        sent.map_err(|_| Code::Unavailable.because("the stream is closed"))
    }

    async fn read<'c>(
        &self,
        mut request: StreamingPullRequest,
        mut more: RequestBody,
        capacity: &'c Semaphore,
        pending: mpsc::UnboundedSender<Pending<'c>>,
    ) -> Result<()> {
        let has_pings = request.protocol_version >= 1;
        loop {
            let (acks, deadlines) = (request.ack_ids.len(), request.modify_deadline_ack_ids.len());
            require(
                deadlines == request.modify_deadline_seconds.len(),
                "each of modify_deadline_ack_ids needs one of modify_deadline_seconds",
            )?;
            require(
                acks + deadlines <= LEASE_CHANGES_MAX,
                "a request may have at most 10000 ack ids",
            )?;
            if request.stream_ack_deadline_seconds != 0 {
                self.set_deadline(request.stream_ack_deadline_seconds)?;
            }
            let bytes = size_of::<Pending<'_>>()
                + request.encoded_len()
                + (acks + deadlines) * size_of::<String>();
            let share = bytes.min(PENDING_BYTES_MAX);
            let is_blocked = match acks + deadlines {
                0 => self.responses.capacity() == 0,
                _ => capacity.available_permits() < share,
            };
            let window = is_blocked.then(|| more.connection.charge_window());
            if acks + deadlines > 0 {
                let charge = self.call.account.allocated(bytes);
                let permit = capacity.acquire_many(share as u32).await;
                let permit = permit.expect("the semaphore is never closed");
                let _ = pending.send(Pending {
                    request,
                    charge,
                    permit,
                });
            } else if has_pings {
                self.send(
                    PullResponse::default(),
                    &pull::find(self.call, self.name).await?,
                )
                .await?;
            }
            drop(window);
            let Some(message) = more.next_message(REQUEST_BYTES_MAX).await? else {
                return Ok(());
            };
            more.reserve(message.len() * DECODED_GROWTH).await?;
            request = StreamingPullRequest::decode(message)?;
        }
    }

    async fn settle(&self, mut pending: mpsc::UnboundedReceiver<Pending<'_>>) -> Result<()> {
        let (call, name) = (self.call, self.name);
        while let Some(first) = pending.recv().await {
            let (mut acks, mut deadlines) = (Vec::new(), Vec::new());
            let mut charges = Vec::new();
            let others = std::iter::from_fn(|| pending.try_recv().ok());
            for Pending {
                request,
                charge,
                permit,
            } in std::iter::once(first).chain(others)
            {
                charges.push((charge, permit));
                let seconds = request.modify_deadline_seconds.into_iter().map(Some);
                deadlines.extend(request.modify_deadline_ack_ids.into_iter().zip(seconds));
                acks.extend(request.ack_ids.into_iter().map(|id| (id, None)));
            }
            self.login.renew().await?;
            let subscription = pull::find(call, name).await?;
            let deadlines = acknowledge::apply(call, name, &subscription, deadlines).await?;
            let acks = acknowledge::apply(call, name, &subscription, acks).await?;
            if subscription.enable_exactly_once_delivery {
                let response = PullResponse {
                    acknowledge_confirmation: Some(acks),
                    modify_ack_deadline_confirmation: Some(DeadlineConfirmation {
                        ack_ids: deadlines.ack_ids,
                        invalid_ack_ids: deadlines.invalid_ack_ids,
                        temporary_failed_ack_ids: deadlines.temporary_failed_ack_ids,
                    }),
                    ..PullResponse::default()
                };
                self.send(response, &subscription).await?;
            }
        }
        Ok(())
    }

    async fn deliver(&self, window: Window) -> Result<()> {
        let call = self.call;
        let mut unsent = call.account.charge();
        loop {
            while let Err(Throttled(left)) =
                call.context.throttles.receive.admit(&call.user.name).await
            {
                tokio::time::sleep(left).await;
            }
            // The stream waits for space in the channel first, so that a client that does not read
            // gets no more leases.
            drop(self.responses.reserve().await);
            unsent.set(0);
            let mut options = pull::options(self.lease_seconds.load(Ordering::Relaxed));
            options.window = Some(window);
            let (response, subscription) = pull::receive(call, self.name, options).await?;
            unsent.set(response.encoded_len() + size_of_val(&response.received_messages[..]));
            self.login.renew().await?;
            let count = match subscription.enable_exactly_once_delivery {
                true => EXACTLY_ONCE_MESSAGES_MAX,
                false => usize::MAX,
            };
            let mut messages = response.received_messages.into_iter();
            while messages.len() > 0 {
                let response = PullResponse {
                    received_messages: messages.by_ref().take(count).collect(),
                    ..PullResponse::default()
                };
                self.send(response, &subscription).await?;
            }
        }
    }
}
