//! The settings of a group, as the bounds of the broker limit them.

use crate::group::consumer::settings::ConsumerGroupSettings;
use crate::group::streams::settings::StreamsGroupSettings;
use std::collections::BTreeMap;
use tidelog_broker_cluster::cluster::Settings;
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_broker_metadata::config::BrokerConfigs;
use tidelog_broker_metadata::config::group::check_group_settings;
use tidelog_broker_metadata::metadata::MetadataImage;

fn resolve(group: &str, broker: &BrokerConfig, image: &MetadataImage) -> ConsumerGroupSettings {
    let values = Settings::of(broker, image).group(group);
    ConsumerGroupSettings::of(&values, &broker.fixed)
}

fn resolve_streams(
    group: &str,
    broker: &BrokerConfig,
    image: &MetadataImage,
) -> StreamsGroupSettings {
    let values = Settings::of(broker, image).group(group);
    StreamsGroupSettings::of(&values, &broker.fixed)
}

fn overrides(settings: &[(&str, &str)]) -> BTreeMap<String, String> {
    settings
        .iter()
        .map(|(n, v)| ((*n).to_owned(), (*v).to_owned()))
        .collect()
}

#[test]
fn group_overrides_apply_within_the_brokers_bounds() {
    let broker = BrokerConfig::default();
    let mut image = MetadataImage::default();
    assert_eq!(
        resolve("g", &broker, &image),
        ConsumerGroupSettings::default()
    );
    let set = overrides(&[("consumer.session.timeout.ms", "50000")]);
    assert_eq!(
        check_group_settings(&set, &broker, &image.broker_configs),
        Ok(())
    );
    image.group_configs.insert("g".to_owned(), set);
    assert_eq!(resolve("g", &broker, &image).session_timeout_ms, 50_000);
    let out_of_bounds = overrides(&[("consumer.session.timeout.ms", "90000")]);
    assert!(check_group_settings(&out_of_bounds, &broker, &image.broker_configs).is_err());
    image.group_configs.insert("g".to_owned(), out_of_bounds);
    assert_eq!(resolve("g", &broker, &image).session_timeout_ms, 60_000);
}

#[test]
fn the_assignment_interval_is_clamped_to_the_brokers_maximum() {
    let broker = BrokerConfig::default();
    let mut image = MetadataImage::default();
    let interval = |image: &MetadataImage| resolve("g", &broker, image).assignment_interval_ms;
    assert_eq!(interval(&image), 0);
    let all = overrides(&[("group.consumer.assignment.interval.ms", "90000")]);
    image.broker_configs.insert(None, all);
    assert_eq!(interval(&image), 15_000);
    let set = overrides(&[
        ("consumer.assignment.interval.ms", "1000"),
        ("consumer.assignor.offload.enable", "false"),
    ]);
    assert_eq!(
        check_group_settings(&set, &broker, &image.broker_configs),
        Ok(())
    );
    image.group_configs.insert("g".to_owned(), set);
    assert_eq!(interval(&image), 1_000);
}

#[test]
fn streams_groups_have_settings_of_their_own() {
    let broker = BrokerConfig::default();
    let mut image = MetadataImage::default();
    let settings = |image: &MetadataImage| resolve_streams("g", &broker, image);
    assert_eq!(settings(&image), StreamsGroupSettings::default());
    let set = overrides(&[
        ("streams.num.standby.replicas", "2"),
        ("streams.initial.rebalance.delay.ms", "0"),
        ("streams.assignor.name", "sticky"),
    ]);
    assert_eq!(
        check_group_settings(&set, &broker, &image.broker_configs),
        Ok(())
    );
    image.group_configs.insert("g".to_owned(), set);
    let expected = StreamsGroupSettings {
        standby_replicas: 2,
        initial_rebalance_delay_ms: 0,
        ..StreamsGroupSettings::default()
    };
    assert_eq!(settings(&image), expected);
    let out_of_bounds = overrides(&[("streams.num.standby.replicas", "3")]);
    assert!(check_group_settings(&out_of_bounds, &broker, &image.broker_configs).is_err());
}

#[test]
fn share_groups_have_settings_of_their_own() {
    let broker = BrokerConfig::default();
    let image = MetadataImage::default();
    let error = |name, value| {
        let error =
            check_group_settings(&overrides(&[(name, value)]), &broker, &image.broker_configs);
        error.err().unwrap_or_default()
    };
    for (name, value) in [
        ("share.auto.offset.reset", "earliest"),
        ("share.auto.offset.reset", "by_duration:PT1H30M"),
        ("share.delivery.count.limit", "-1"),
        ("share.delivery.count.limit", "25"),
        ("share.isolation.level", "read_committed"),
        ("share.record.lock.duration.ms", "15000"),
        ("share.partition.max.record.locks", "100"),
        ("errors.deadletterqueue.topic.name", "dlq.orders"),
    ] {
        assert_eq!(error(name, value), "", "{name}={value}");
    }
    for (name, value, reason) in [
        (
            "share.auto.offset.reset",
            "none",
            "expected earliest, latest",
        ),
        ("errors.deadletterqueue.topic.name", "__x", "begin with __"),
        (
            "share.auto.offset.reset",
            "by_duration:PT-1H",
            "expected earliest, latest",
        ),
        ("share.delivery.count.limit", "0", "between 1 and"),
        (
            "share.record.lock.duration.ms",
            "14999",
            "between 15000 and 60000",
        ),
        (
            "share.session.timeout.ms",
            "44999",
            "between 45000 and 60000",
        ),
        (
            "share.lock.duration.ms",
            "15000",
            "did you mean share.record",
        ),
    ] {
        let error = error(name, value);
        assert!(error.contains(reason), "{name}={value}: {error}");
    }
}

#[test]
fn unknown_names_are_rejected_with_a_hint() {
    let set = overrides(&[("consumer.session.timeout", "50000")]);
    let error = check_group_settings(&set, &BrokerConfig::default(), &BrokerConfigs::new());
    assert!(error.unwrap_err().contains("consumer.session.timeout.ms"));
}
