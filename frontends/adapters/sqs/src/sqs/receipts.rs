//! Receipt handles, and the operations that take them, which delete a message or change its
//! visibility.

use super::address;
use super::attributes::VISIBILITY_MAX_SECONDS;
use crate::append::is_fifo;
use crate::batch;
use crate::context::Call;
use crate::error::{Api, Error, Result};
use crate::wire::Input;
use serde_json::Value as Json;
use std::fmt;
use std::time::Duration;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{LeaseChange, LeaseError, LeaseToken, Outcome, Strictness};
use tidelog_values::clock::now_ms;

pub struct Receipt {
    pub token: LeaseToken,
    /// The time of the receive, which starts the 12 hours for which a message may stay invisible.
    /// It is absent after a receive with an attempt id, because a repetition of that receive must
    /// return the same handles.
    pub received_ms: Option<i64>,
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{:x}", self.token, self.received_ms.unwrap_or(0))
    }
}

impl Receipt {
    fn parse(handle: &str) -> Option<Receipt> {
        let (token, ms) = handle.split_once('_')?;
        let received_ms = Some(i64::from_str_radix(ms, 16).ok()?).filter(|ms| *ms > 0);
        Some(Receipt {
            token: token.parse().ok()?,
            received_ms,
        })
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Change {
    Delete,
    Visibility,
}

fn parse(queue: &Queue, input: Input, change: Change) -> Result<(LeaseToken, LeaseChange)> {
    let handle = input.required("ReceiptHandle")?;
    let Some(receipt) = Receipt::parse(handle).filter(|receipt| receipt.token.queue == queue.id)
    else {
        let message = match input.text("Id")? {
            Some(_) => {
                &format!("The input receipt handle \"{handle}\" is not a valid receipt handle.")
            }
            None => "The input receipt handle is invalid.",
        };
        return Err(Error::new("ReceiptHandleIsInvalid", message));
    };
    if change == Change::Delete {
        return Ok((receipt.token, LeaseChange::Settle(Outcome::Accept)));
    }
    let seconds = input.number("VisibilityTimeout", 0..=VISIBILITY_MAX_SECONDS)?;
    let seconds = seconds.ok_or_else(|| Error::missing("VisibilityTimeout"))?;
    let elapsed_seconds = receipt.received_ms.map_or(0, |ms| (now_ms() - ms) / 1000);
    let change = match seconds {
        0 => LeaseChange::RetryAfter(Duration::ZERO),
        _ if elapsed_seconds > (VISIBILITY_MAX_SECONDS - seconds).into() => {
            let reason =
                "Total VisibilityTimeout for the message is beyond the limit [43200 seconds]";
            return Err(Error::value(
                "VisibilityTimeout",
                &seconds.to_string(),
                reason,
            ));
        }
        _ => LeaseChange::Extend(Duration::from_secs(seconds.into())),
    };
    Ok((receipt.token, change))
}

async fn apply(
    call: &Call<'_>,
    queue: &Queue,
    entries: &[Input<'_>],
    change: Change,
) -> Result<Vec<Result<Json>>> {
    let parsed: Vec<_> = entries
        .iter()
        .map(|entry| parse(queue, *entry, change))
        .collect();
    let changes = parsed.iter().flatten().cloned().collect();
    let strictness = if is_fifo(queue) {
        Strictness::Strict
    } else {
        Strictness::Lenient
    };
    let outcomes =
        call.core
            .change_leases(&call.client, &queue.definition.name, changes, strictness);
    let mut outcomes = outcomes.await?.into_iter();
    let results = parsed.into_iter().zip(entries).map(|(parsed, entry)| {
        parsed?;
        let reason = match (outcomes.next().expect("each change has an outcome"), change) {
            (Ok(()), _) => return Ok(Json::Null),
            (Err(LeaseError::Failed(error)), _) => return Err(error.into()),
            // The deletion succeeds, because the message has already left the queue, through a
            // purge or as a dead letter.
            (_, Change::Delete) if strictness == Strictness::Lenient => return Ok(Json::Null),
            (_, Change::Delete) => "The receipt handle has expired.",
            (_, Change::Visibility) => {
                "Message does not exist or is not available for visibility timeout change."
            }
        };
        Err(Error::value(
            "ReceiptHandle",
            entry.required("ReceiptHandle")?,
            reason,
        ))
    });
    Ok(results.collect())
}

pub async fn one(call: &Call<'_>, change: Change) -> Result<Json> {
    let queue = address::of_request(call).await?;
    batch::single(apply(call, &queue, &[call.input], change).await?)
}

pub async fn batch(call: &Call<'_>, change: Change) -> Result<Json> {
    let queue = address::of_request(call).await?;
    let operation = match change {
        Change::Delete => "DeleteMessageBatch",
        Change::Visibility => "ChangeMessageVisibilityBatch",
    };
    let entries = batch::entries(Api::Sqs, call.input, operation)?;
    batch::response(
        Api::Sqs,
        &entries,
        apply(call, &queue, &entries, change).await?,
    )
}
