//! The operations of SNS. A topic is a stream in the catalog, and an SNS subscription is a
//! subscription of the core, whose messages the [`Notifier`] forwards.

mod address;
mod confirmation;
mod delivery_policy;
mod envelope;
mod labels;
mod notifier;
mod publish;
mod signer;
mod subscriptions;
mod topics;

pub use address::HANDLER;
pub use confirmation::claimed_subscriber;
pub use notifier::Notifier;
pub use signer::{CERTIFICATE_PATH, Signer};

use crate::context::Call;
use crate::error::Result;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde_json::Value as Json;
use std::sync::Arc;

/// Starts the operation `action`, or returns `None` if it is not supported.
pub fn run<'a>(
    action: &str,
    call: &'a Call<'a>,
    notifier: &'a Arc<Notifier>,
) -> Option<BoxFuture<'a, Result<Json>>> {
    Some(match action {
        "AddPermission" => labels::add_permission(call).boxed(),
        "ConfirmSubscription" => confirmation::confirm(call).boxed(),
        "CreateTopic" => topics::create(call).boxed(),
        "DeleteTopic" => topics::delete(call).boxed(),
        "GetSubscriptionAttributes" => subscriptions::get(call).boxed(),
        "GetTopicAttributes" => topics::get(call).boxed(),
        "ListSubscriptions" => subscriptions::list(call, false).boxed(),
        "ListSubscriptionsByTopic" => subscriptions::list(call, true).boxed(),
        "ListTagsForResource" => labels::list_tags(call).boxed(),
        "ListTopics" => topics::list(call).boxed(),
        "Publish" => publish::one(call).boxed(),
        "PublishBatch" => publish::batch(call).boxed(),
        "RemovePermission" => labels::remove_permission(call).boxed(),
        "SetSubscriptionAttributes" => subscriptions::set(call).boxed(),
        "SetTopicAttributes" => topics::set(call).boxed(),
        "Subscribe" => subscriptions::subscribe(call, notifier).boxed(),
        "TagResource" => labels::tag(call).boxed(),
        "Unsubscribe" => subscriptions::unsubscribe(call).boxed(),
        "UntagResource" => labels::untag(call).boxed(),
        _ => return None,
    })
}
