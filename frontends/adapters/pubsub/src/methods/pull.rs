//! The method `Pull`, and the receive operation that it shares with `StreamingPull`.

use super::subscriptions;
use crate::call::Call;
use crate::message;
use crate::name::{Collection::Subscriptions, Name};
use crate::status::{Code, Result, require};
use crate::wire::{PullRequest, PullResponse, ReceivedMessage, Subscription};
use prost::Message as _;
use std::time::Duration;
use tidelog_messaging::{LeaseChange, LeaseToken, Outcome, ReceiveOptions, Strictness};

/// The maximum size of the messages in a response. Clients accept responses of up to 4 MiB, and the
/// rest of that is left for the framing of the messages.
const RESPONSE_BYTES_MAX: usize = (4 << 20) - (16 << 10);

/// Returns the options with the most messages, the most bytes and the longest wait that one receive
/// may have.
pub fn options(lease_seconds: i32) -> ReceiveOptions {
    ReceiveOptions {
        messages: 1000,
        bytes: 3 << 20,
        lease: Duration::from_secs(lease_seconds as u64),
        wait: Duration::from_secs(10),
        attempt_id: None,
        window: None,
    }
}

/// Finds a subscription that the caller may pull from.
pub async fn find(call: &Call, name: Name<'_>) -> Result<Subscription> {
    let (_, subscription) = subscriptions::attached(call, name).await?;
    match subscription.push_endpoint() {
        Some(_) => Err(Code::FailedPrecondition.because(format!("{name} is a push subscription"))),
        None => Ok(subscription),
    }
}

/// Returns messages that the client has not seen to the subscription. A failure is ignored, because
/// their leases also end by themselves.
async fn release(call: &Call, name: Name<'_>, tokens: &[LeaseToken]) {
    if !tokens.is_empty() {
        let changes = tokens
            .iter()
            .map(|token| (*token, LeaseChange::Settle(Outcome::Unsent)))
            .collect();
        let _ = call
            .core()
            .change_leases(
                &call.client(name.project),
                &name.entry(),
                changes,
                Strictness::Strict,
            )
            .await;
    }
}

/// Leases the messages of one response. Also returns the subscription as it is after the wait.
pub async fn receive(
    call: &Call,
    name: Name<'_>,
    options: ReceiveOptions,
) -> Result<(PullResponse, Subscription)> {
    let received = call
        .core()
        .receive(&call.client(name.project), &name.entry(), options)
        .await;
    let received = received.map_err(|error| name.failure(error))?;
    call.context
        .throttles
        .receive
        .record(&call.user.name, received.throttle);
    let tokens: Vec<_> = received.messages.iter().map(|(token, _)| *token).collect();
    let (mut response, mut bytes) = (PullResponse::default(), 0);
    let subscription = find(call, name).await;
    if let Ok(Subscription {
        dead_letter_policy, ..
    }) = &subscription
    {
        for (token, delivery) in received.messages {
            let message = ReceivedMessage {
                ack_id: token.to_string(),
                delivery_attempt: dead_letter_policy
                    .as_ref()
                    .map_or(0, |_| i32::from(delivery.failures) + 1),
                message: Some(message::from_core(delivery)),
            };
            bytes += message.encoded_len();
            if bytes > RESPONSE_BYTES_MAX && !response.received_messages.is_empty() {
                break;
            }
            response.received_messages.push(message);
        }
    }
    release(call, name, &tokens[response.received_messages.len()..]).await;
    Ok((response, subscription?))
}

pub async fn pull(call: &Call, request: PullRequest) -> Result<PullResponse> {
    let name = Subscriptions.parse(&request.subscription)?;
    require(request.max_messages > 0, "max_messages must be positive")?;
    let mut options = options(find(call, name).await?.ack_deadline_seconds);
    options.messages = options.messages.min(request.max_messages as u32);
    let patience = call.timeout.unwrap_or(Duration::MAX);
    options.wait = match request.return_immediately {
        true => Duration::ZERO,
        false => options.wait.min(patience / 4 * 3),
    };
    let pulled = async {
        call.context
            .throttles
            .receive
            .admit(&call.user.name)
            .await?;
        Ok(receive(call, name, options).await?.0)
    };
    // The call has its own timeout, because an election can delay a receive beyond its wait.
    let pulled = tokio::time::timeout(patience / 10 * 9, pulled).await;
    pulled.unwrap_or_else(|_| Ok(PullResponse::default()))
}
