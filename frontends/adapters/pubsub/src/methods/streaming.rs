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
use tokio::sync::mpsc;

/// The number of requests with acknowledgements that may wait for a leader while the stream still
/// answers pings.
const PENDING_REQUESTS_MAX: usize = 8;
/// The maximum number of messages in a response with exactly-once delivery. Clients extend the
/// leases of a response in one call, and drop the messages that its error lists, so the ids of all
/// messages must fit in that list.
const EXACTLY_ONCE_MESSAGES_MAX: usize = 50;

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
    let (read, pending) = mpsc::channel(PENDING_REQUESTS_MAX);
    tokio::select! {
        Err(status) = stream.read(first, more, read) => Err(status),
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

    async fn read(
        &self,
        mut request: StreamingPullRequest,
        mut more: RequestBody,
        pending: mpsc::Sender<(StreamingPullRequest, Charge)>,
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
            let is_blocked = pending.capacity() == 0
                || (acks + deadlines == 0 && self.responses.capacity() == 0);
            let window = is_blocked.then(|| more.connection.charge_window());
            if acks + deadlines > 0 {
                let bytes = request.encoded_len() + (acks + deadlines) * size_of::<String>();
                let _ = pending
                    .send((request, self.call.account.allocated(bytes)))
                    .await;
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

    async fn settle(
        &self,
        mut pending: mpsc::Receiver<(StreamingPullRequest, Charge)>,
    ) -> Result<()> {
        let (call, name, mut requests) = (self.call, self.name, Vec::new());
        while pending.recv_many(&mut requests, PENDING_REQUESTS_MAX).await > 0 {
            let (mut acks, mut deadlines) = (Vec::new(), Vec::new());
            let mut charges = Vec::new();
            for (request, charge) in requests.drain(..) {
                charges.push(charge);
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
