//! The plan for changing the settings of brokers, which topics inherit.

use super::topic_settings::{Values, changed, is_about_retention, is_stricter};
use super::{CONTENTS_TIMEOUT, Effect, Plan, broker};
use crate::boxed;
use crate::numbers::counted;
use tidelog_client::{Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, Result};

/// Further topics are counted but not named.
const NAMED_MAX: usize = 20;

/// The topic setting about retention for which a broker's setting is the default.
fn topic_setting(change: &ConfigChange) -> Option<&str> {
    let (ConfigChange::Set(name, _) | ConfigChange::Delete(name)) = change;
    name.strip_prefix("log.")
        .filter(|it| is_about_retention(it))
}

/// # Errors
/// Fails with the broker's refusal of the changes, and if the topics' settings cannot be read.
#[boxed]
pub async fn plan(
    admin: &Admin,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Result<Plan> {
    admin.alter_configs(resource, changes, true).await?;
    let mut plan = Plan::new(());
    let names = Vec::from_iter(changes.iter().filter_map(topic_setting));
    if names.is_empty() {
        return Ok(plan);
    }
    let defaults = changed(&admin.explain_configs(resource).await?, changes);
    // A default that is removed can give way to any value of a broker's file.
    let default_of = |name: &str| match defaults.get(&format!("log.{name}")) {
        Some(value) if !value.is_empty() => value.clone(),
        _ if name == "cleanup.policy" => "compact,delete".to_owned(),
        _ => "0".to_owned(),
    };
    let is_affected = |settings: &[ConfigEntry]| {
        let before = Values::from_iter(
            settings
                .iter()
                .filter_map(|it| Some((it.name.clone(), it.value.clone()?))),
        );
        let inherited = settings
            .iter()
            .filter(|it| it.source != ConfigSource::Topic && names.contains(&&*it.name));
        let mut after = before.clone();
        after.extend(inherited.map(|it| (it.name.clone(), default_of(&it.name))));
        is_stricter(&before, &after)
    };
    let topics = admin.list_topics().await?;
    let resources = Vec::from_iter(
        topics
            .iter()
            .map(|it| ConfigResource::Topic(it.name.to_string())),
    );
    let scope = Vec::from_iter(names.iter().map(|name| (*name, default_of(name))));
    let Ok(settings) = admin.describe_many_configs(&resources).await else {
        let text = "the topics that inherit this setting can lose an unknown number of records";
        plan.push(Effect::harm("records-unknown", text).of(scope));
        return Ok(plan);
    };
    let affected = topics
        .iter()
        .zip(settings)
        .filter(|(_, settings)| is_affected(settings));
    let affected = Vec::from_iter(affected.map(|(topic, _)| topic.clone()));
    if !affected.is_empty() {
        let contents = admin.contents(&affected, CONTENTS_TIMEOUT).await;
        let records: i64 = contents
            .values()
            .map(|it| it.end_offset - it.start_offset)
            .sum();
        let records =
            match contents.len() == affected.iter().map(|it| it.partitions.len()).sum::<usize>() {
                true => format!("up to {}", counted(records, "record")),
                false => "an unknown number of records".to_owned(),
            };
        let named = Vec::from_iter(affected.iter().take(NAMED_MAX).map(|it| &*it.name)).join(", ");
        let more = if affected.len() > NAMED_MAX {
            ", …"
        } else {
            ""
        };
        let text = format!(
            "{records} can be deleted from {} without a value of their own: {named}{more}",
            counted(affected.len(), "topic")
        );
        plan.push(
            Effect::harm("records-deleted", text)
                .of(&scope)
                .up_to(affected.len() as u64),
        );
    }
    if let Some(unseen) = broker::unseen(admin).await {
        let text = "topics that you may not see can lose an unknown number of records";
        plan.push(Effect::harm(unseen.code, text).of(scope));
    }
    Ok(plan)
}
