//! The plan for changing the settings of a group.

use super::topic_settings::{Values, changed, limit, values};
use super::{Effect, Plan};
use crate::queue::DEAD_LETTER_TOPIC_CONFIG;
use crate::{DEAD, boxed};
use tidelog_client::{Admin, ConfigChange, ConfigResource, ConfigSource, Result};
use tidelog_proto_inspection::plans::TARGET_LOST;

const DELIVERY_LIMIT: &str = "share.delivery.count.limit";

/// # Errors
/// Fails with the broker's refusal of the changes, and if the group's settings cannot be read.
#[boxed]
pub async fn plan(admin: &Admin, group: &str, changes: &[ConfigChange]) -> Result<Plan> {
    let resource = ConfigResource::Group(group.to_owned());
    admin.alter_configs(&resource, changes, true).await?;
    let settings = admin.explain_configs(&resource).await?;
    let mut plan = Plan::new(group);
    // The first settings of a group that does not exist yet are its definition, and take nothing away.
    let has_own = settings
        .iter()
        .any(|it| it.entry.source == ConfigSource::Group);
    if !has_own
        && admin
            .describe_group(group)
            .await
            .is_ok_and(|it| it.state == DEAD)
    {
        return Ok(plan);
    }
    plan.extend(effects(
        group,
        &values(&settings),
        &changed(&settings, changes),
    ));
    Ok(plan)
}

fn effects(group: &str, before: &Values, after: &Values) -> Vec<Effect> {
    let has_target = |values: &Values| {
        values
            .get(DEAD_LETTER_TOPIC_CONFIG)
            .is_some_and(|it| !it.is_empty())
    };
    let deliveries = |values: &Values| limit(values.get(DELIVERY_LIMIT).map(String::as_str));
    let mut effects = Vec::new();
    if has_target(before) && !has_target(after) {
        let text = format!(
            "records that fail in the share group {group} will be discarded, and so will those that wait for their dead letter"
        );
        effects.push(Effect::harm(TARGET_LOST, text).on(group));
    }
    if deliveries(after) < deliveries(before) {
        let (limit, fate) = (
            deliveries(after),
            if has_target(after) {
                "become dead letters"
            } else {
                "be discarded"
            },
        );
        let text =
            format!("records of the share group {group} will {fate} after {limit} deliveries");
        effects.push(
            Effect::harm("limit-lowered", text)
                .on(group)
                .of((limit, fate)),
        );
    }
    effects
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lower_limit_and_a_lost_target_are_harms() {
        let values = |limit: &str, target: &str| {
            Values::from([
                (DELIVERY_LIMIT.into(), limit.into()),
                (DEAD_LETTER_TOPIC_CONFIG.into(), target.into()),
            ])
        };
        let texts = |after| {
            Vec::from_iter(
                effects("g", &values("5", "dlq.g"), &after)
                    .into_iter()
                    .map(|it| it.text),
            )
        };
        assert!(texts(values("6", "dlq.other")).is_empty());
        assert!(texts(values("2", "dlq.g"))[0].ends_with("become dead letters after 2 deliveries"));
        assert!(texts(values("2", ""))[1].ends_with("be discarded after 2 deliveries"));
    }
}
