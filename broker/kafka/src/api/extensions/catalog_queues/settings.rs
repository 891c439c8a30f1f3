//! The settings of a queue, as names and texts.

use crate::api::context::RequestContext;
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::config::validate::group_setting;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::version::{self, FIRST_WITH_SAFE_DEFAULTS};
use tidelog_broker_services::shares::group_settings::{self, Superseded};
use tidelog_broker_services::shares::ineffective;
use tidelog_catalog::setting_table::{ALL, changeable, find_changeable};
use tidelog_messaging::catalog::{Queue, QueueSettings};
use tidelog_proto_kafka::catalog_queues::QueueSetting;

pub fn changed(
    mut settings: QueueSettings,
    changes: &[QueueSetting],
) -> Result<QueueSettings, ApiError> {
    let invalid = |message: String| ApiError::new(ResponseError::InvalidConfig, message);
    for change in changes {
        let (name, value) = (change.name.as_str(), change.value.as_deref());
        let Some(setting) = find_changeable(name) else {
            if group_setting(name).is_some() {
                let remedy =
                    Superseded::find(name).map_or("use `tidelog group alter`", |it| it.remedy);
                return Err(invalid(format!("{name} is a setting of groups; {remedy}")));
            }
            let known = Vec::from_iter(changeable().map(|it| it.name)).join(", ");
            let message = format!("unknown queue setting {name:?}; the settings are {known}");
            return Err(invalid(message));
        };
        if !(setting.set)(&mut settings, value) {
            let value = value.unwrap_or_default();
            return Err(invalid(format!("invalid value {value:?} for {name}")));
        }
    }
    Ok(settings)
}

/// Refuses the changes that would set something without an effect.
pub fn check_effects(
    context: &RequestContext,
    (namespace, topic): (&str, &str),
    settings: QueueSettings,
    changes: &[QueueSetting],
) -> Result<(), ApiError> {
    let (cluster, mut settings) = (&context.broker.cluster, changed(settings, changes)?);
    if settings.discards_dead_letters {
        version::require(&cluster.metadata.load(), FIRST_WITH_SAFE_DEFAULTS).map_err(|reason| {
            ApiError::new(
                ResponseError::InvalidConfig,
                format!("dead.letter.discard: {reason}"),
            )
        })?;
    }
    // A policy may supply what a setting needs.
    for policy in cluster.metadata.load().catalog.policies_in(namespace) {
        let offered = &policy.settings;
        settings.retry_delay_ms = settings.retry_delay_ms.or(offered.retry_delay_ms);
        settings.dead_letter_exchange = settings
            .dead_letter_exchange
            .or_else(|| offered.dead_letter_exchange.clone());
    }
    for (name, remedy) in ineffective::settings(cluster, topic, &settings) {
        if changes.iter().any(|change| change.name.as_str() == name) {
            let message = format!("{name} would have no effect; {remedy}");
            return Err(ApiError::new(ResponseError::InvalidConfig, message));
        }
    }
    Ok(())
}

/// The stored settings of the queue's share group that have no effect, if the user may see them.
pub fn ignored(
    context: &RequestContext,
    image: &MetadataImage,
    queue: &Queue,
) -> Vec<QueueSetting> {
    let mut all = group_settings::ignored(image, queue);
    all.retain(|_| {
        context.is_authorized_unaudited(
            Operation::DescribeConfigs,
            ResourceType::Group,
            &queue.resource,
        )
    });
    Vec::from_iter(all.into_iter().map(|(setting, value)| QueueSetting {
        name: text(setting.name),
        value: Some(text(value)),
    }))
}

/// The settings that are on, including those that only an adapter sets.
pub fn listed(settings: &QueueSettings) -> Vec<QueueSetting> {
    let mut all = Vec::from_iter(ALL.iter().map(|it| (it.name, (it.value)(settings))));
    all.retain(|(_, value)| value.is_some());
    all.sort();
    let setting = |(name, value): (&str, Option<String>)| QueueSetting {
        name: text(name.to_owned()),
        value: value.map(text),
    };
    all.into_iter().map(setting).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(name: &str, value: Option<&str>) -> QueueSetting {
        QueueSetting {
            name: text(name.to_owned()),
            value: value.map(|value| text(value.to_owned())),
        }
    }

    #[test]
    fn settings_are_set_listed_and_turned_off() {
        let set = [
            change("delay.ms", Some("5")),
            change("ordered", Some("true")),
        ];
        let settings = changed(QueueSettings::default(), &set).unwrap();
        assert_eq!((settings.delay_ms, settings.is_ordered), (Some(5), true));
        assert_eq!(listed(&settings), set);
        let off = [change("delay.ms", None), change("ordered", Some("false"))];
        assert_eq!(changed(settings, &off).unwrap(), QueueSettings::default());
    }

    #[test]
    fn the_reference_has_every_setting() {
        let page = include_str!("../../../../../../docs/reference/queues.md");
        for name in changeable().map(|it| it.name) {
            assert!(page.contains(&format!("| `{name}` |")), "{name}");
        }
    }

    #[test]
    fn unknown_names_and_invalid_values_are_rejected() {
        for (name, value) in [("delay", "1"), ("max.priority", "256"), ("ordered", "yes")] {
            let error = changed(QueueSettings::default(), &[change(name, Some(value))]);
            assert!(error.unwrap_err().message.contains(name));
        }
    }
}
