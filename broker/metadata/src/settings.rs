//! The effective dynamic settings of this broker, resolved once per change and shared.

use crate::config::feature_topics::FeatureTopics;
use crate::config::group::clamp_to_bounds;
use crate::config::table::dynamic::DYNAMIC;
use crate::config::table::{DynamicValues, GROUP, GroupValues, TOPIC, TopicValues};
use crate::config::topic::{broker_defaults, layers};
use crate::config::value::Values;
use crate::config::{BrokerConfig, TopicConfig};
use crate::metadata::{MetadataImage, Topic};
use crate::own_topics;
use crate::sorted::SortedMap;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_replication::BrokerId;
use uuid::Uuid;

/// Unparsed setting values, by name.
type RawSettings = BTreeMap<String, String>;

/// The effective settings for one version of the metadata.
#[derive(Debug)]
pub struct Settings {
    /// This broker's dynamic settings.
    pub broker: Arc<DynamicValues>,
    defaults: Arc<Defaults>,
    /// Topics that have overrides.
    topics: SortedMap<Uuid, Arc<TopicConfig>>,
    /// Groups that have overrides, by name.
    groups: SortedMap<String, Arc<GroupValues>>,
}

/// This broker's defaults for topics and groups without overrides.
#[derive(Debug)]
struct Defaults {
    /// The dynamic broker settings that the defaults were resolved from.
    set: BrokerOverrides,
    topic_values: TopicValues,
    feature_topics: FeatureTopics,
    topic: Arc<TopicConfig>,
    group: Arc<GroupValues>,
}

/// The settings of a broker with default configuration and empty metadata.
impl Default for Settings {
    fn default() -> Self {
        Settings::of(&BrokerConfig::default(), &MetadataImage::default())
    }
}

impl Settings {
    /// Resolves all settings.
    pub fn of(config: &BrokerConfig, image: &MetadataImage) -> Settings {
        let topic_values: TopicValues = broker_defaults(TOPIC, config, &image.broker_configs);
        let group: GroupValues = broker_defaults(GROUP, config, &image.broker_configs);
        let dynamic = Arc::new(DynamicValues::of(config, image));
        let defaults = Defaults {
            set: BrokerOverrides::of(config, image),
            topic: Arc::new(topic_config(&topic_values, &dynamic)),
            topic_values,
            feature_topics: FeatureTopics::of(config),
            group: Arc::new(clamp_to_bounds(group, &config.fixed)),
        };
        let broker = Settings {
            broker: dynamic,
            defaults: Arc::new(defaults),
            topics: SortedMap::default(),
            groups: SortedMap::default(),
        };
        let with_overrides = broker.with_changes(config, &Overrides::default(), image);
        with_overrides.unwrap_or(broker)
    }

    /// A topic's settings.
    pub fn topic(&self, topic: &Topic) -> Arc<TopicConfig> {
        let own = self.topics.get(&topic.id);
        own.unwrap_or(&self.defaults.topic).clone()
    }

    /// The values that a topic of the broker has instead of the defaults: see [`own_topics`].
    pub fn corrections(&self, topic: &Topic) -> RawSettings {
        own_topics::corrections(
            topic,
            &self.defaults.topic_values,
            &self.defaults.feature_topics,
        )
    }

    /// Whether any topic has `remote.replication.enable`.
    pub fn has_relayed_topic(&self) -> bool {
        self.topics.values().any(|config| config.is_relayed)
    }

    /// The settings of a group of any type, whether or not it exists.
    pub fn group(&self, id: &str) -> Arc<GroupValues> {
        let own = self.groups.get(id);
        own.unwrap_or(&self.defaults.group).clone()
    }

    /// These settings, which were resolved from `before`, with the topic and group overrides of
    /// `image`. `None` if none has changed. Only the changed ones are resolved.
    fn with_changes(
        &self,
        config: &BrokerConfig,
        before: &Overrides,
        image: &MetadataImage,
    ) -> Option<Settings> {
        let (mut topics, mut groups) = (self.topics.clone(), self.groups.clone());
        let defaults = &self.defaults;
        for (_, topic) in before.topics.differences(&image.topics) {
            topics.remove(&topic.id);
        }
        for (_, topic) in image.topics.differences(&before.topics) {
            let corrections = self.corrections(topic);
            if !topic.configs.is_empty() || !corrections.is_empty() {
                let values = defaults
                    .topic_values
                    .clone()
                    .with(&corrections)
                    .with(&topic.configs);
                let mut config = topic_config(&values, &self.broker);
                config.tiering.is_copying &= !topic.is_read_only();
                topics.insert(topic.id, Arc::new(config));
            }
        }
        for (group, _) in before.groups.differences(&image.group_configs) {
            groups.remove(group);
        }
        for (group, own) in image.group_configs.differences(&before.groups) {
            let values = GroupValues::clone(&defaults.group).with(own);
            groups.insert(
                group.clone(),
                Arc::new(clamp_to_bounds(values, &config.fixed)),
            );
        }
        (topics != self.topics || groups != self.groups).then(|| Settings {
            broker: self.broker.clone(),
            defaults: defaults.clone(),
            topics,
            groups,
        })
    }
}

fn topic_config(values: &TopicValues, broker: &DynamicValues) -> TopicConfig {
    let mut config = TopicConfig::from(values);
    config.log.copies_from_last_tiered_offset =
        config.tiering.is_copying && broker.follower_fetch_last_tiered_offset_enable;
    config
}

/// The parts of an image that hold the overrides of topics and groups.
#[derive(Debug, Default)]
struct Overrides {
    topics: SortedMap<String, Arc<Topic>>,
    groups: SortedMap<String, RawSettings>,
}

impl DynamicValues {
    /// This broker's effective values for `image`.
    pub fn of(config: &BrokerConfig, image: &MetadataImage) -> DynamicValues {
        let mut values = DynamicValues::default();
        for setting in DYNAMIC {
            for (text, _) in layers(setting.name, config, &image.broker_configs)
                .into_iter()
                .flatten()
            {
                values.layer(setting.name, &text);
            }
        }
        values
    }

    /// Bytes per second that this broker may send, and receive, for partitions being reassigned.
    /// `None` means unthrottled.
    pub fn reassignment_rate(&self) -> Option<u64> {
        let lowest = self
            .replication_throttled_rate
            .min(self.leader_replication_throttled_rate)
            .min(self.follower_replication_throttled_rate);
        // In Kafka, 0 means the lowest possible rate.
        (lowest < i64::MAX as u64).then_some(lowest.max(1))
    }
}

/// The dynamic settings for all brokers, and those for this broker.
#[derive(Debug, Clone)]
struct BrokerOverrides([Option<RawSettings>; 2]);

impl BrokerOverrides {
    fn find<'a>(config: &BrokerConfig, image: &'a MetadataImage) -> [Option<&'a RawSettings>; 2] {
        let of = |broker: Option<BrokerId>| image.broker_configs.get(&broker);
        [of(None), of(Some(config.broker_id()))]
    }

    fn of(config: &BrokerConfig, image: &MetadataImage) -> BrokerOverrides {
        BrokerOverrides(BrokerOverrides::find(config, image).map(Option::<&RawSettings>::cloned))
    }

    fn is_in(&self, config: &BrokerConfig, image: &MetadataImage) -> bool {
        BrokerOverrides::find(config, image) == self.0.each_ref().map(Option::as_ref)
    }
}

/// Keeps the [`Settings`] in sync with the metadata.
#[derive(Debug)]
pub struct LiveSettings {
    config: Arc<BrokerConfig>,
    current: ArcSwap<Settings>,
    /// What `current` was resolved from.
    overrides: Mutex<Overrides>,
}

impl LiveSettings {
    /// Starts with empty metadata.
    pub fn new(config: Arc<BrokerConfig>) -> LiveSettings {
        let settings = Settings::of(&config, &MetadataImage::default());
        LiveSettings {
            config,
            current: ArcSwap::from_pointee(settings),
            overrides: Mutex::default(),
        }
    }

    /// The current settings.
    pub fn load(&self) -> Arc<Settings> {
        self.current.load_full()
    }

    /// Updates the settings from `image`. Must be called before the image is published, so that
    /// code that finds a topic also finds its settings.
    pub fn update(&self, image: &MetadataImage) {
        let (mut overrides, current) = (self.overrides.lock(), self.current.load());
        let changed = match current.defaults.set.is_in(&self.config, image) {
            true => current.with_changes(&self.config, &overrides, image),
            false => Some(Settings::of(&self.config, image)),
        };
        if let Some(changed) = changed {
            self.current.store(Arc::new(changed));
        }
        *overrides = Overrides {
            topics: SortedMap::clone(&image.topics),
            groups: image.group_configs.clone(),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Source;

    fn texts(settings: &[(&str, &str)]) -> RawSettings {
        let owned = settings.iter();
        let owned = owned.map(|(n, v)| ((*n).to_owned(), (*v).to_owned()));
        owned.collect()
    }

    fn add_topic(image: &mut MetadataImage, name: &str, set: &[(&str, &str)]) -> Arc<Topic> {
        let topic = Arc::new(Topic {
            name: name.to_owned(),
            id: Uuid::new_v4(),
            partitions: Vec::new(),
            configs: texts(set),
            first_sequences: true,
            remote: None,
        });
        image.topics.insert(name.to_owned(), topic.clone());
        topic
    }

    fn live(set: &[(&str, &str)]) -> LiveSettings {
        let mut config = BrokerConfig::default();
        for (name, value) in set {
            config.put(name, value, Source::Set).expect("a setting");
        }
        LiveSettings::new(Arc::new(config))
    }

    #[test]
    fn nothing_is_resolved_again_without_a_change() {
        let live = live(&[]);
        let mut image = MetadataImage::default();
        let plain = add_topic(&mut image, "plain", &[]);
        let other = add_topic(&mut image, "other", &[]);
        let own = add_topic(&mut image, "own", &[("retention.ms", "5")]);
        live.update(&image);
        let before = live.load();
        assert!(Arc::ptr_eq(&before.topic(&plain), &before.topic(&other)));
        assert_eq!(before.topic(&own).retention_ms, 5);

        image.applied_index += 1;
        add_topic(&mut image, "one more", &[]);
        live.update(&image);
        assert!(Arc::ptr_eq(&before, &live.load()));

        // Only the new topic is resolved.
        let new = add_topic(&mut image, "new", &[("retention.ms", "6")]);
        live.update(&image);
        let updated = live.load();
        assert_eq!(updated.topic(&new).retention_ms, 6);
        assert!(Arc::ptr_eq(&before.topic(&own), &updated.topic(&own)));
        assert!(Arc::ptr_eq(&before.topic(&plain), &updated.topic(&plain)));
        assert!(Arc::ptr_eq(&before.broker, &updated.broker));

        image.topics.remove("own");
        live.update(&image);
        assert_eq!(live.load().topics.len(), 1);
    }

    #[test]
    fn cluster_broker_and_topic_changes_take_effect() {
        let live = live(&[("log.retention.hours", "1"), ("num.partitions", "2")]);
        let mut image = MetadataImage::default();
        let plain = add_topic(&mut image, "plain", &[]);
        let own = add_topic(&mut image, "own", &[("max.message.bytes", "7")]);
        let now = |image: &MetadataImage| {
            live.update(image);
            let settings = live.load();
            let of = |topic| settings.topic(topic).retention_ms;
            (of(&plain), of(&own), settings.broker.num_partitions)
        };
        assert_eq!(now(&image), (3_600_000, 3_600_000, 2));
        let all = texts(&[("log.retention.ms", "8"), ("num.partitions", "3")]);
        image.broker_configs.insert(None, all);
        assert_eq!(now(&image), (8, 8, 3));
        let this = texts(&[("num.partitions", "4")]);
        image.broker_configs.insert(Some(BrokerId(1)), this);
        assert_eq!(now(&image), (8, 8, 4));
        let another = texts(&[("num.partitions", "5")]);
        image.broker_configs.insert(Some(BrokerId(2)), another);
        assert_eq!(now(&image), (8, 8, 4));
        let mut changed = (*own).clone();
        changed.configs = texts(&[("retention.ms", "9")]);
        image.topics.insert("own".to_owned(), Arc::new(changed));
        assert_eq!(now(&image), (8, 9, 4));
        image.broker_configs.clear();
        assert_eq!(now(&image), (3_600_000, 9, 2));
    }

    #[test]
    fn the_topics_of_the_broker_keep_their_records_under_any_default() {
        use own_topics::OwnTopic;
        let live = live(&[("mqtt.listeners", "127.0.0.1:1883")]);
        let mut image = MetadataImage::default();
        let mut add = |name, settings: RawSettings| {
            let set = Vec::from_iter(settings.iter().map(|(n, v)| (n.as_str(), v.as_str())));
            add_topic(&mut image, name, &set)
        };
        let mut older = OwnTopic::MESSAGES.settings();
        older.remove("cleanup.policy");
        let (older, routed) = (add("older", older), add("mqtt", RawSettings::new()));
        let new = add("new", OwnTopic::DEAD_LETTERS.settings());
        let week_ms = 604_800_000;
        for (policy, ms, kept_ms) in [
            ("compact", 5, week_ms),
            ("compact,delete", -1, -1),
            ("delete", 2 * week_ms, 2 * week_ms),
        ] {
            let defaults = texts(&[
                ("log.cleanup.policy", policy),
                ("log.retention.ms", &ms.to_string()),
                ("log.retention.bytes", "1"),
            ]);
            image.broker_configs.insert(None, defaults);
            live.update(&image);
            let of = |topic| {
                let it = live.load().topic(topic);
                (it.compact, it.delete, it.retention_ms, it.retention_bytes)
            };
            let deletes = policy.contains("delete");
            assert_eq!(of(&new), (false, true, kept_ms, -1));
            assert_eq!(of(&older), (false, deletes, kept_ms, -1));
            assert_eq!(of(&routed), (false, deletes, ms, 1));
        }
    }

    #[test]
    fn the_lowest_throttle_applies() {
        let rate = |set: &[(&str, &str)]| live(set).load().broker.reassignment_rate();
        let (ours, leader, follower) = (
            "replication.throttled.rate",
            "leader.replication.throttled.rate",
            "follower.replication.throttled.rate",
        );
        assert_eq!(rate(&[]), None);
        assert_eq!(rate(&[(ours, "5000")]), Some(5000));
        assert_eq!(rate(&[(leader, "7000"), (follower, "6000")]), Some(6000));
        assert_eq!(rate(&[(ours, "5000"), (leader, "7000")]), Some(5000));
        assert_eq!(rate(&[(follower, "0")]), Some(1));
    }

    #[test]
    fn group_overrides_are_clamped_to_the_brokers_bounds() {
        let live = live(&[("group.consumer.session.timeout.ms", "50000")]);
        let mut image = MetadataImage::default();
        let own = texts(&[("consumer.session.timeout.ms", "90000")]);
        image.group_configs.insert("own".to_owned(), own);
        live.update(&image);
        let settings = live.load();
        let session_ms = |group| settings.group(group).consumer_session_timeout_ms;
        assert_eq!((session_ms("own"), session_ms("other")), (60_000, 50_000));
        image.group_configs.remove("own");
        live.update(&image);
        assert_eq!(live.load().group("own"), settings.group("other"));
    }

    /// A different version may have accepted settings or values that this one does not know.
    #[test]
    fn an_invalid_value_falls_back_to_the_next_layer() {
        let live = live(&[("num.partitions", "2")]);
        let mut image = MetadataImage::default();
        let set = [("retention.ms", "soon"), ("unheard.of", "1")];
        let own = add_topic(&mut image, "own", &set);
        let all = texts(&[("num.partitions", "many"), ("log.retention.ms", "8")]);
        image.broker_configs.insert(None, all);
        live.update(&image);
        let settings = live.load();
        assert_eq!(settings.topic(&own).retention_ms, 8);
        assert_eq!(settings.broker.num_partitions, 2);
    }
}
