//! The groups that lose records which they have not read.

use super::{CONTENTS_TIMEOUT, Effect};
use crate::numbers::counted;
use crate::{SHARE, listing};
use tidelog_client::{Admin, TopicInfo, TopicReader};
use tokio::time::timeout;

/// Further groups are counted but not named.
const NAMED_MAX: usize = 20;

/// Returns the groups with offsets in the topic, and whether the list is complete.
pub async fn of(admin: &Admin, topic: &TopicInfo) -> (Vec<TopicReader>, bool) {
    let listed = listing::checked(admin, admin.readers(topic));
    match timeout(CONTENTS_TIMEOUT, listed).await {
        Ok((Ok(readers), gap)) => (readers, gap.is_none()),
        _ => (Vec::new(), false),
    }
}

/// Such as `the share group audit`.
pub fn label(reader: &TopicReader) -> String {
    let kind = if reader.group.kind == SHARE {
        "share group"
    } else {
        "group"
    };
    format!("the {kind} {}", reader.group.group_id)
}

/// Turns each group's name and loss into an effect. The number is what a confirmation covers, and is 0
/// for a loss that grows while records arrive.
pub fn effects(topic: &str, losses: Vec<(&str, String, u64)>, is_complete: bool) -> Vec<Effect> {
    let more = losses.len().saturating_sub(NAMED_MAX);
    let named = losses.into_iter().take(NAMED_MAX);
    let named = named.map(|(group, text, count)| {
        Effect::harm("reader-affected", text)
            .on(topic)
            .of(group)
            .up_to(count)
    });
    let mut effects = Vec::from_iter(named);
    if more > 0 {
        let text = format!(
            "the same applies to {} of {topic}",
            counted(more, "further group")
        );
        effects.push(
            Effect::harm("readers-affected", text)
                .on(topic)
                .up_to(more as u64),
        );
    }
    if !is_complete {
        let text = format!(
            "it is unknown which other groups read {topic}, because they cannot be listed at the moment"
        );
        effects.push(Effect::harm("readers-unknown", text).on(topic));
    }
    effects
}
