//! The plan for changing the settings of brokers, which topics inherit.

use super::topic_settings::{Values, is_about_retention, is_stricter};
use super::{CONTENTS_TIMEOUT, Effect, Plan, broker};
use crate::numbers::counted;
use crate::{boxed, broker_overrides};
use std::collections::{BTreeMap, BTreeSet};
use tidelog_client::{Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, Result};

/// Further topics are counted but not named.
const NAMED_MAX: usize = 20;

/// The topic setting about retention for which a broker's setting is the default.
fn topic_setting(name: &str) -> Option<&str> {
    let name = (name.strip_prefix("log.cleaner.")).or(name.strip_prefix("log."))?;
    is_about_retention(name).then_some(name)
}

fn name_of(change: &ConfigChange) -> &str {
    let (ConfigChange::Set(name, _) | ConfigChange::Delete(name)) = change;
    name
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
    if !changes
        .iter()
        .any(|it| topic_setting(name_of(it)).is_some())
    {
        return Ok(plan);
    }
    let settings = admin.explain_configs(resource).await?;
    let own = match resource {
        ConfigResource::AllBrokers => ConfigSource::DynamicDefaultBroker,
        _ => ConfigSource::DynamicBroker,
    };
    let new_default = |change: &ConfigChange| match change {
        ConfigChange::Set(_, value) => Some(value.clone()),
        ConfigChange::Delete(name) => {
            let mut own = settings.iter().filter(|it| it.entry.source == own);
            let inherited = own.find(|it| it.entry.name == *name)?.inherited.clone();
            // An unreported default can be any value of a broker's file.
            let strictest = if name.ends_with("policy") {
                "compact,delete"
            } else {
                "0"
            };
            Some(inherited.map_or(strictest.to_owned(), |it| it.0))
        }
    };
    let scope = changes
        .iter()
        .filter_map(|it| Some((topic_setting(name_of(it))?, new_default(it)?)));
    let scope = BTreeMap::from_iter(scope);
    if scope.is_empty() {
        return Ok(plan);
    }
    // A topic shows the defaults of the broker that describes it, and another one may keep more.
    let differing = broker_overrides::differing(admin).await;
    let differing = BTreeSet::from_iter(differing.iter().filter_map(|it| topic_setting(it)));
    let is_affected = |settings: &[ConfigEntry]| {
        let mut before = Values::from_iter(
            settings
                .iter()
                .filter_map(|it| Some((it.name.clone(), it.value.clone()?))),
        );
        let inherited = settings
            .iter()
            .filter(|it| it.source != ConfigSource::Topic);
        let mut after = before.clone();
        for name in inherited.map(|it| &it.name) {
            let Some(value) = scope.get(&**name) else {
                continue;
            };
            after.insert(name.clone(), value.clone());
            if differing.contains(&**name) {
                before.remove(name);
            }
        }
        is_stricter(&before, &after)
    };
    let topics = admin.list_topics().await?;
    let resources = Vec::from_iter(
        topics
            .iter()
            .map(|it| ConfigResource::Topic(it.name.to_string())),
    );
    let Ok(settings) = admin.describe_many_configs(&resources).await else {
        let text = "the topics that inherit this setting can lose an unknown number of records";
        plan.push(Effect::harm("records-unknown", text).of(&scope));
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
        let ids = BTreeSet::from_iter(affected.iter().map(|topic| topic.id));
        plan.push(Effect::harm("records-deleted", text).of((&scope, ids)));
    }
    if let Some(unseen) = broker::unseen(admin).await {
        let text = "topics that you may not see can lose an unknown number of records";
        plan.push(Effect::harm(unseen.code, text).of(&scope));
    }
    Ok(plan)
}
