//! The methods `Acknowledge` and `ModifyAckDeadline`. An ack id is the token of a lease.

use super::subscriptions;
use crate::call::Call;
use crate::name::{Collection::Subscriptions, Name};
use crate::status::{Code, Result, invalid, require};
use crate::wire::{
    AckConfirmation, AcknowledgeRequest, Empty, ModifyAckDeadlineRequest, Subscription,
};
use std::time::Duration;
use tidelog_messaging::{
    LEASE_CHANGES_MAX, LeaseChange, LeaseError, LeaseToken, Outcome, Strictness,
};

const ACK_ID_BYTES_MAX: usize = 256;

/// An ack id with its new deadline in seconds, or with `None` to acknowledge it.
pub type Change = (String, Option<i32>);

/// Applies the changes, and waits for their commit. Only a subscription with exactly-once delivery
/// reports failures for single ids.
pub async fn apply(
    call: &Call,
    name: Name<'_>,
    subscription: &Subscription,
    all: Vec<Change>,
) -> Result<AckConfirmation> {
    let is_strict = subscription.enable_exactly_once_delivery;
    let (mut outcome, mut ids, mut changes) = (AckConfirmation::default(), Vec::new(), Vec::new());
    for (id, seconds) in all {
        let Ok(token) = id.parse::<LeaseToken>() else {
            require(
                is_strict && id.len() <= ACK_ID_BYTES_MAX,
                "an ack id is malformed",
            )?;
            outcome.invalid_ack_ids.push(id);
            continue;
        };
        let change = match seconds {
            None => LeaseChange::Settle(Outcome::Accept),
            Some(0) => LeaseChange::RetryAfter(subscription.backoff(token.delivery.count, (0, 0))),
            Some(seconds @ 1..=600) => LeaseChange::Extend(Duration::from_secs(seconds as u64)),
            Some(_) => return Err(invalid("an ack deadline must be from 0 to 600 seconds")),
        };
        ids.push(id);
        changes.push((token, change));
    }
    let strictness = if is_strict {
        Strictness::Strict
    } else {
        Strictness::Lenient
    };
    let (client, entry, mut results) = (call.client(name.project), name.entry(), Vec::new());
    for part in changes.chunks(LEASE_CHANGES_MAX) {
        let changed = call
            .core()
            .change_leases(&client, &entry, part.to_vec(), strictness)
            .await;
        results.extend(changed.map_err(|error| name.failure(error))?);
    }
    for (id, result) in ids.into_iter().zip(results) {
        match result {
            Err(LeaseError::Stale) if is_strict => outcome.invalid_ack_ids.push(id),
            Err(LeaseError::Failed(_)) if is_strict => outcome.temporary_failed_ack_ids.push(id),
            Err(LeaseError::Failed(error)) => return Err(name.failure(error)),
            Ok(()) | Err(LeaseError::Stale) => outcome.ack_ids.push(id),
        }
    }
    Ok(outcome)
}

async fn change(call: &Call, name: &str, ids: Vec<String>, seconds: Option<i32>) -> Result<Empty> {
    let name = Subscriptions.parse(name)?;
    require(
        (1..=LEASE_CHANGES_MAX).contains(&ids.len()),
        "a request must have 1 to 10000 ack ids",
    )?;
    let (_, subscription) = subscriptions::attached(call, name).await?;
    let outcome = apply(
        call,
        name,
        &subscription,
        ids.into_iter().map(|id| (id, seconds)).collect(),
    )
    .await?;
    let (permanent, transient) = (outcome.invalid_ack_ids, outcome.temporary_failed_ack_ids);
    match (permanent.is_empty(), transient.is_empty()) {
        (true, true) => Ok(Empty {}),
        // The error lists no ids, because the client can repeat the whole request, which saves a
        // large trailer.
        (true, false) => Err(Code::Unavailable.because(format!("{name} has no leader"))),
        (false, _) => {
            let mut status = invalid("some ack ids are invalid or have expired");
            for (ids, reason) in [
                (permanent, "PERMANENT_FAILURE_INVALID_ACK_ID"),
                (transient, "TRANSIENT_FAILURE_UNAVAILABLE"),
            ] {
                status
                    .failed_ack_ids
                    .extend(ids.into_iter().map(|id| (id, reason.to_owned())));
            }
            Err(status)
        }
    }
}

pub async fn acknowledge(call: &Call, request: AcknowledgeRequest) -> Result<Empty> {
    change(call, &request.subscription, request.ack_ids, None).await
}

pub async fn modify_deadline(call: &Call, request: ModifyAckDeadlineRequest) -> Result<Empty> {
    change(
        call,
        &request.subscription,
        request.ack_ids,
        Some(request.ack_deadline_seconds),
    )
    .await
}
