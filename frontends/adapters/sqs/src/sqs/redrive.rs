//! The attribute `RedrivePolicy`, which names a dead-letter queue, and the attribute
//! `RedriveAllowPolicy`, by which that queue chooses its sources.

use super::address;
use crate::append::is_fifo;
use crate::context::Call;
use crate::error::{Error, Result};
use crate::wire::Input;
use crate::{policy, stored};
use tidelog_messaging::catalog::{Queue, QueueSettings};

pub struct RedrivePolicy {
    /// The policy as SQS returns it, with the count as a number.
    pub text: String,
    target_arn: String,
    receives_max: u16,
}

impl RedrivePolicy {
    pub fn parse(text: &str) -> Result<RedrivePolicy> {
        let invalid = |reason: &str| Error::value("RedrivePolicy", text, reason);
        let mut document = policy::document("RedrivePolicy", text)?;
        let input = Input(&document);
        let (Some(arn), Some(count)) = (
            input.text("deadLetterTargetArn")?,
            input.number("maxReceiveCount", 1..=1000)?,
        ) else {
            return Err(invalid(
                "It must have deadLetterTargetArn and maxReceiveCount.",
            ));
        };
        let target_arn = arn.to_owned();
        document["maxReceiveCount"] = count.into();
        Ok(RedrivePolicy {
            text: document.to_string(),
            target_arn,
            receives_max: count as u16,
        })
    }

    pub async fn check_target(
        &self,
        call: &Call<'_>,
        source: &str,
        is_source_fifo: bool,
    ) -> Result<()> {
        let invalid = |reason: &str| Error::value("RedrivePolicy", &self.text, reason);
        let target = address::by_arn(call, &self.target_arn).await;
        let target = target
            .map_err(|error| error.if_not_found(invalid("Dead letter target does not exist.")))?;
        if is_fifo(&target) != is_source_fifo || target.definition.name == source {
            return Err(invalid(
                "Dead-letter queue must be another queue of the same type as the source.",
            ));
        }
        let allowed = stored::attribute(&target, "RedriveAllowPolicy").unwrap_or("{}");
        let allowed = policy::document("RedriveAllowPolicy", allowed)?;
        let sources = Input(&allowed).texts("sourceQueueArns")?;
        let is_listed = sources
            .iter()
            .any(|arn| call.config.resource("sqs", arn) == Some(source));
        match allowed["redrivePermission"].as_str() {
            Some("denyAll" | "byQueue") if !is_listed => Err(invalid(
                "The target's RedriveAllowPolicy does not allow this queue.",
            )),
            _ => Ok(()),
        }
    }
}

/// Applies a redrive policy to the settings of a queue. The empty text removes the policy.
pub fn apply(text: &str, settings: &mut QueueSettings) -> Result<()> {
    let policy = (!text.is_empty())
        .then(|| RedrivePolicy::parse(text))
        .transpose()?;
    let target = policy
        .as_ref()
        .and_then(|policy| policy.target_arn.splitn(6, ':').last());
    settings.dead_letter_exchange = target.map(|_| String::new());
    settings.dead_letter_routing_key = target.map(str::to_owned);
    // The core's limit is one lower, because it counts the failed deliveries that are followed by
    // another.
    settings.delivery_limit = policy.map(|policy| policy.receives_max - 1);
    Ok(())
}

pub fn check_allow_policy(text: &str) -> Result<()> {
    let document = policy::document("RedriveAllowPolicy", text)?;
    let input = Input(&document);
    match (
        input.text("redrivePermission")?,
        input.texts("sourceQueueArns")?.len(),
    ) {
        (Some("allowAll" | "denyAll"), 0) | (Some("byQueue"), 1..=10) => Ok(()),
        _ => Err(Error::value(
            "RedriveAllowPolicy",
            text,
            "redrivePermission must be allowAll, denyAll, or byQueue with 1 to 10 sourceQueueArns.",
        )),
    }
}

/// Returns whether the dead letters of `queue` go to `target`.
pub fn is_source(queue: &Queue, target: &Queue) -> bool {
    let settings = &queue.settings;
    settings.dead_letter_exchange.as_deref() == Some("")
        && settings.dead_letter_routing_key.as_ref() == Some(&target.definition.name)
}
