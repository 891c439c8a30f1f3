//! Finds queues by name, URL and ARN.

use crate::context::Call;
use crate::error::{Error, Result};
use crate::tls_policy::Service;
use crate::wire::query::encode;
use percent_encoding::percent_decode_str;
use std::sync::Arc;
use tidelog_messaging::catalog::{NAME_BYTES_MAX, Queue, QueueKind};

/// Returns whether SQS serves a queue. It serves the queues of all protocols, but not streams,
/// exclusive queues, and the subscriptions that the broker consumes.
pub fn is_served(queue: &Queue) -> bool {
    let definition = &queue.definition;
    let is_forwarded =
        definition.subscription.is_some() && definition.settings.forwarding.is_some();
    definition.kind == QueueKind::Queue && definition.owner.is_none() && !is_forwarded
}

pub fn url(call: &Call, queue: &Queue) -> String {
    format!(
        "{}/{}/{}",
        call.origin,
        call.config.account,
        encode(&queue.definition.name)
    )
}

pub async fn by_name(call: &Call<'_>, name: &str) -> Result<Arc<Queue>> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Error::no_queue());
    }
    let queue = call.core.queue(&call.client, name).await?;
    if !is_served(&queue) {
        return Err(Error::no_queue());
    }
    call.check_transport(Service::Sqs, &queue).map(|()| queue)
}

pub async fn by_arn(call: &Call<'_>, arn: &str) -> Result<Arc<Queue>> {
    by_name(
        call,
        call.config
            .resource("sqs", arn)
            .ok_or_else(Error::no_queue)?,
    )
    .await
}

/// Finds the queue that the parameter `QueueUrl` names, which may be a bare name. Without that
/// parameter, the request's path names the queue.
pub async fn of_request(call: &Call<'_>) -> Result<Arc<Queue>> {
    let url = call.input.text("QueueUrl")?.unwrap_or(call.path);
    let mut parts = url.trim_end_matches('/').rsplit('/');
    let name = parts
        .next()
        .filter(|name| !name.is_empty())
        .ok_or_else(|| Error::missing("QueueUrl"))?;
    if parts
        .next()
        .is_some_and(|account| account != call.config.account)
    {
        return Err(Error::no_queue());
    }
    by_name(call, &percent_decode_str(name).decode_utf8_lossy()).await
}
