//! The plan for adding partitions to a topic.

use super::{Effect, Plan};
use crate::boxed;
use crate::numbers::count;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::{CreatePartitionsRequest, TopicName};
use tidelog_client::{Admin, Destination, Error, ErrorCode, Result, TopicInfo};

const TIMEOUT_MS: i32 = 10_000;

/// # Errors
/// Fails with the broker's refusal, and if no broker responds.
#[boxed]
pub async fn plan(admin: &Admin, topic: &TopicInfo, total: i32) -> Result<Plan> {
    let (name, present) = (&*topic.name, topic.partitions.len());
    let grown = CreatePartitionsTopic::default()
        .with_name(TopicName(name.to_owned().into()))
        .with_count(total)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![grown])
        .with_timeout_ms(TIMEOUT_MS)
        .with_validate_only(true);
    let response = admin.send_raw(Destination::Any, i16::MAX, &request).await?;
    if let Some(refused) = response.results.into_iter().find(|it| it.error_code != 0) {
        return Err(Error::Broker {
            what: format!("add partitions to topic {name:?}"),
            code: ErrorCode(refused.error_code),
            message: refused.error_message.map(|it| it.to_string()),
        });
    }
    let mut plan = Plan::new(topic.id);
    let text = format!(
        "the topic {name} will have {} partitions instead of {}, and none can be removed later",
        count(total),
        count(present)
    );
    plan.push(Effect::note("partitions-added", text));
    plan.push(Effect::note(
        "keys-moved",
        "new records may go to another partition than earlier ones with the same key, so that they can be \
         consumed first, and compaction does not remove the earlier ones",
    ));
    plan.push(Effect::note(
        "partitions-unread",
        "a consumer with auto.offset.reset=latest skips the records that reach a new partition before it is assigned",
    ));
    Ok(plan)
}
