//! The operations of SQS.

pub mod address;
mod attributes;
mod labels;
pub mod moves;
mod queues;
mod receipts;
mod receive;
mod redrive;
mod send;

use crate::context::Call;
use crate::error::Result;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde_json::Value as Json;

/// Starts the operation `action`, or returns `None` if SQS has no such operation.
pub fn run<'a>(action: &str, call: &'a Call<'a>) -> Option<BoxFuture<'a, Result<Json>>> {
    Some(match action {
        "AddPermission" => labels::add_permission(call).boxed(),
        "CancelMessageMoveTask" => moves::cancel(call).boxed(),
        "ChangeMessageVisibility" => receipts::one(call, receipts::Change::Visibility).boxed(),
        "ChangeMessageVisibilityBatch" => {
            receipts::batch(call, receipts::Change::Visibility).boxed()
        }
        "CreateQueue" => queues::create(call).boxed(),
        "DeleteMessage" => receipts::one(call, receipts::Change::Delete).boxed(),
        "DeleteMessageBatch" => receipts::batch(call, receipts::Change::Delete).boxed(),
        "DeleteQueue" => queues::delete(call).boxed(),
        "GetQueueAttributes" => attributes::get(call).boxed(),
        "GetQueueUrl" => queues::get_url(call).boxed(),
        "ListDeadLetterSourceQueues" => queues::list_sources(call).boxed(),
        "ListMessageMoveTasks" => moves::list(call).boxed(),
        "ListQueueTags" => labels::list_tags(call).boxed(),
        "ListQueues" => queues::list(call).boxed(),
        "PurgeQueue" => queues::purge(call).boxed(),
        "ReceiveMessage" => receive::receive(call).boxed(),
        "RemovePermission" => labels::remove_permission(call).boxed(),
        "SendMessage" => send::one(call).boxed(),
        "SendMessageBatch" => send::batch(call).boxed(),
        "SetQueueAttributes" => attributes::set(call).boxed(),
        "StartMessageMoveTask" => moves::start(call).boxed(),
        "TagQueue" => labels::tag(call).boxed(),
        "UntagQueue" => labels::untag(call).boxed(),
        _ => return None,
    })
}
