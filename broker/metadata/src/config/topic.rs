//! A topic's effective settings.

use super::BrokerConfig;
use super::BrokerConfigs;
use super::remote::{REMOTE_REPLICATION_ENABLE, Tiering};
use super::table::{TOPIC, TopicSetting, TopicValues, coarser_synonyms};
use super::validate::{check, nearest, topic_setting};
use super::value::{TimestampType, Values};
use std::collections::BTreeMap;
use tidelog_broker_api::SubjectNameStrategy;
use tidelog_replication::BrokerId;
use tidelog_storage::compression::Compression;
use tidelog_storage::log::LogConfig;

/// The effective settings of one topic, in the form that the broker uses.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicConfig {
    pub compact: bool,
    pub delete: bool,
    pub retention_ms: i64,
    pub retention_bytes: i64,
    /// How long finished records are kept, if `cleanup.policy` has `consumed`.
    pub retention_consumed_ms: Option<u64>,
    pub max_message_bytes: usize,
    pub log_append_time: bool,
    pub timestamp_before_max_ms: i64,
    pub timestamp_after_max_ms: i64,
    /// The codec that batches are stored with; `None` stores them as received.
    pub compression: Option<Compression>,
    pub min_insync_replicas: usize,
    /// Delay before share groups receive a record.
    pub delay_ms: i64,
    /// Whether share groups may use the topic as their dead-letter topic.
    pub accepts_dead_letters: bool,
    /// The subjects that the schema ids of keys are validated against, if they are.
    pub key_subjects: Option<SubjectNameStrategy>,
    pub value_subjects: Option<SubjectNameStrategy>,
    pub is_erasable: bool,
    pub tiering: Tiering,
    /// Whether batches reach other racks through remote storage.
    pub is_relayed: bool,
    pub log: LogConfig,
}

impl From<&TopicValues> for TopicConfig {
    fn from(values: &TopicValues) -> TopicConfig {
        TopicConfig {
            compact: values.cleanup_policy.compact,
            delete: values.cleanup_policy.delete,
            retention_ms: values.retention_ms,
            retention_bytes: values.retention_bytes,
            retention_consumed_ms: values
                .cleanup_policy
                .consumed
                .then_some(values.retention_consumed_ms),
            max_message_bytes: values.max_message_bytes,
            log_append_time: values.message_timestamp_type == TimestampType::LogAppend,
            timestamp_before_max_ms: values.message_timestamp_before_max_ms,
            timestamp_after_max_ms: values.message_timestamp_after_max_ms,
            compression: values.compression_type,
            min_insync_replicas: values.min_insync_replicas,
            delay_ms: values.message_delay_ms,
            accepts_dead_letters: values.errors_deadletterqueue_group_enable,
            key_subjects: values
                .confluent_key_schema_validation
                .then_some(values.confluent_key_subject_name_strategy),
            value_subjects: values
                .confluent_value_schema_validation
                .then_some(values.confluent_value_subject_name_strategy),
            is_erasable: values.erase_enable,
            tiering: Tiering::from(values),
            is_relayed: values.remote_replication_enable,
            log: LogConfig {
                segment_bytes: segment_bytes(values),
                segment_ms: values.segment_ms,
                index_interval_bytes: values.index_interval_bytes,
                segment_jitter_ms: values.segment_jitter_ms,
                compact: values.cleanup_policy.compact,
                delete_retention_ms: values.delete_retention_ms,
                min_compaction_lag_ms: values.min_compaction_lag_ms,
                max_compaction_lag_ms: values.max_compaction_lag_ms,
                min_cleanable_dirty_ratio: values.min_cleanable_dirty_ratio,
                // A broker setting; see `Settings`.
                copies_from_last_tiered_offset: false,
            },
        }
    }
}

/// Retention deletes whole segments, so a partition needs several of them within `retention.bytes`.
fn segment_bytes(values: &TopicValues) -> u64 {
    const SEGMENTS_MIN: u64 = 4;
    const SEGMENT_BYTES_MIN: u64 = 1 << 20;
    match u64::try_from(values.retention_bytes) {
        Ok(limit) if values.cleanup_policy.delete => values
            .segment_bytes
            .min((limit / SEGMENTS_MIN).max(SEGMENT_BYTES_MIN)),
        _ => values.segment_bytes,
    }
}

/// The broker's defaults for the settings in `table`, which apply to topics or groups without
/// overrides.
pub fn broker_defaults<V: Values>(
    table: &[TopicSetting],
    broker: &BrokerConfig,
    overrides: &BrokerConfigs,
) -> V {
    let mut values = V::default();
    for setting in table {
        let layers = setting.broker.map(|name| layers(name, broker, overrides));
        for (text, _) in layers.into_iter().flatten().flatten() {
            values.layer(setting.name, &text);
        }
    }
    values
}

/// Which layer an effective topic setting comes from, as DescribeConfigs reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicSource {
    Topic,
    DynamicBroker,
    DynamicDefaultBroker,
    StaticBroker,
    Default,
}

/// Effective value of one topic setting.
pub fn effective(
    setting: &TopicSetting,
    own: &BTreeMap<String, String>,
    broker: &BrokerConfig,
    overrides: &BrokerConfigs,
) -> (String, TopicSource) {
    if let Some(value) = own.get(setting.name) {
        return (value.clone(), TopicSource::Topic);
    }
    let layers = setting.broker.map(|name| layers(name, broker, overrides));
    let from_broker = layers.into_iter().flatten().flatten().last();
    from_broker.unwrap_or_else(|| (setting.default.to_owned(), TopicSource::Default))
}

/// The explicit values of a broker setting, in increasing precedence: static, dynamic for all
/// brokers, dynamic for this broker.
pub fn layers(
    name: &str,
    broker: &BrokerConfig,
    overrides: &BrokerConfigs,
) -> [Option<(String, TopicSource)>; 3] {
    let dynamic = |id: Option<BrokerId>| overrides.get(&id)?.get(name).cloned();
    let (all, this) = (dynamic(None), dynamic(Some(broker.broker_id())));
    [
        static_value(name, broker).map(|value| (value, TopicSource::StaticBroker)),
        all.map(|value| (value, TopicSource::DynamicDefaultBroker)),
        this.map(|value| (value, TopicSource::DynamicBroker)),
    ]
}

/// The value from the broker's static configuration, converted to the unit of `name`.
fn static_value(name: &str, broker: &BrokerConfig) -> Option<String> {
    if let Some(text) = broker.configured(name) {
        return Some(text.to_owned());
    }
    let mut coarser = coarser_synonyms(name).iter();
    let (text, unit_ms) = coarser.find_map(|(name, ms)| Some((broker.configured(name)?, ms)))?;
    let value: i64 = text.parse().ok()?;
    // -1 means unlimited in any unit.
    let in_ms = if value < 0 {
        value
    } else {
        value.saturating_mul(*unit_ms)
    };
    Some(in_ms.to_string())
}

/// The settings that responses list for a topic with the overrides `own`. Confluent's and
/// those for racks appear only where they are set, because Apache Kafka rejects them when a tool
/// copies all settings there.
pub fn listed(own: &BTreeMap<String, String>) -> impl Iterator<Item = &'static TopicSetting> {
    let is_foreign = |name: &str| {
        name.starts_with("confluent.")
            || [super::LEADER_RACKS, REMOTE_REPLICATION_ENABLE].contains(&name)
    };
    let settings = TOPIC.iter();
    settings.filter(move |s| !is_foreign(s.name) || own.contains_key(s.name))
}

/// Validates a topic's overrides. For an unknown name, the error suggests the most similar valid
/// name.
pub fn check_topic_settings(settings: &BTreeMap<String, String>) -> Result<(), String> {
    for (name, value) in settings {
        let Some(setting) = topic_setting(name) else {
            let hint = nearest(name, TOPIC.iter().map(|s| s.name))
                .map_or(String::new(), |n| format!("; did you mean {n}?"));
            return Err(format!("Unknown topic config name: {name}{hint}"));
        };
        check(setting.kind, value).map_err(|reason| {
            format!("Invalid value {value} for configuration {name}: {reason}")
        })?;
    }
    Ok(())
}

/// Checks that the minimum compaction lag does not exceed the maximum. The error message is
/// Kafka's.
pub fn check_compaction_lags(
    own: &BTreeMap<String, String>,
    broker: &BrokerConfig,
    overrides: &BrokerConfigs,
) -> Result<(), String> {
    let values = broker_defaults::<TopicValues>(TOPIC, broker, overrides).with(own);
    let (min, max) = (values.min_compaction_lag_ms, values.max_compaction_lag_ms);
    if min > max {
        return Err(format!(
            "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Source;
    use crate::metadata::MetadataImage;

    fn broker(settings: &[(&str, &str)]) -> BrokerConfig {
        let mut config = BrokerConfig::default();
        for (name, value) in settings {
            config.put(name, value, Source::Set).expect("a setting");
        }
        config
    }

    fn resolve(overrides: &[(&str, &str)], settings: &[(&str, &str)]) -> TopicConfig {
        let overrides = overrides
            .iter()
            .map(|(n, v)| ((*n).to_owned(), (*v).to_owned()));
        let image = MetadataImage::default();
        let from_broker: TopicValues =
            broker_defaults(TOPIC, &broker(settings), &image.broker_configs);
        TopicConfig::from(&from_broker.with(&overrides.collect()))
    }

    #[test]
    fn the_finest_unit_that_is_set_applies() {
        let retention = |settings: &[(&str, &str)]| resolve(&[], settings).retention_ms;
        assert_eq!(retention(&[]), 604_800_000);
        assert_eq!(retention(&[("log.retention.hours", "2")]), 7_200_000);
        assert_eq!(retention(&[("log.retention.hours", "-1")]), -1);
        let minutes = [("log.retention.hours", "2"), ("log.retention.minutes", "3")];
        assert_eq!(retention(&minutes), 180_000);
        let ms = [("log.retention.ms", "4"), ("log.retention.minutes", "3")];
        assert_eq!(retention(&ms), 4);
        let rolls = [("log.roll.hours", "1"), ("log.roll.jitter.hours", "2")];
        let log = resolve(&[], &rolls).log;
        assert_eq!(
            (log.segment_ms, log.segment_jitter_ms),
            (3_600_000, 7_200_000)
        );
    }

    #[test]
    fn topic_settings_override_broker_settings() {
        let settings = [
            ("log.cleanup.policy", "compact"),
            ("log.cleaner.min.compaction.lag.ms", "5"),
            ("log.cleaner.max.compaction.lag.ms", "6"),
            ("log.cleaner.delete.retention.ms", "7"),
            ("log.cleaner.min.cleanable.ratio", "0.25"),
            ("log.message.timestamp.before.max.ms", "8"),
            ("log.message.timestamp.after.max.ms", "9"),
            ("compression.type", "lz4"),
        ];
        let config = resolve(&[], &settings);
        assert!(config.compact && !config.delete && config.log.compact);
        assert_eq!(config.log.min_compaction_lag_ms, 5);
        assert_eq!(config.log.max_compaction_lag_ms, 6);
        assert_eq!(config.log.delete_retention_ms, 7);
        assert_eq!(config.log.min_cleanable_dirty_ratio, 0.25);
        assert_eq!(
            (
                config.timestamp_before_max_ms,
                config.timestamp_after_max_ms
            ),
            (8, 9)
        );
        assert_eq!(config.compression, Some(Compression::Lz4));
        let overrides = [
            ("cleanup.policy", "compact,delete"),
            ("min.compaction.lag.ms", "1"),
            ("compression.type", "producer"),
        ];
        let config = resolve(&overrides, &settings);
        assert!(config.compact && config.delete);
        assert_eq!(config.log.min_compaction_lag_ms, 1);
        assert_eq!(config.compression, None);
    }
}
