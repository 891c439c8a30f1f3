//! The effective dynamic settings of this broker, resolved once per change and shared.

use crate::config::group::clamp_to_bounds;
use crate::config::table::dynamic::DYNAMIC;
use crate::config::table::{DynamicValues, GROUP, GroupValues, TOPIC, TopicValues};
use crate::config::topic::{broker_defaults, layers};
use crate::config::value::Values;
use crate::config::{BrokerConfig, TopicConfig};
use crate::metadata::{MetadataImage, Topic};
use arc_swap::ArcSwap;
use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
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
    topics: Overrides<Uuid, TopicConfig>,
    /// Groups that have overrides, by name.
    groups: Overrides<String, GroupValues>,
}

/// This broker's defaults for topics and groups without overrides.
#[derive(Debug)]
struct Defaults {
    /// The dynamic broker settings that the defaults were resolved from.
    set: BrokerOverrides,
    topic_values: TopicValues,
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
            group: Arc::new(clamp_to_bounds(group, &config.fixed)),
        };
        let broker = Settings {
            broker: dynamic,
            defaults: Arc::new(defaults),
            topics: Overrides::default(),
            groups: Overrides::default(),
        };
        broker.with_overrides(config, image)
    }

    /// A topic's settings.
    pub fn topic(&self, topic: &Topic) -> Arc<TopicConfig> {
        let own = self.topics.get(&topic.id);
        own.unwrap_or(&self.defaults.topic).clone()
    }

    /// The settings of a group of any type, whether or not it exists.
    pub fn group(&self, id: &str) -> Arc<GroupValues> {
        let own = self.groups.get(id);
        own.unwrap_or(&self.defaults.group).clone()
    }

    /// The settings for `image`, or `None` if they are unchanged.
    fn updated(&self, config: &BrokerConfig, image: &MetadataImage) -> Option<Settings> {
        if !self.defaults.set.is_in(config, image) {
            return Some(Settings::of(config, image));
        }
        let is_same = self.topics.matches(topic_overrides(image))
            && self.groups.matches(&image.group_configs);
        (!is_same).then(|| self.with_overrides(config, image))
    }

    /// A copy of these settings with the topic and group overrides in `image`.
    fn with_overrides(&self, config: &BrokerConfig, image: &MetadataImage) -> Settings {
        let defaults = &self.defaults;
        let topic = |own: &RawSettings| {
            topic_config(&defaults.topic_values.clone().with(own), &self.broker)
        };
        let group = |own: &RawSettings| {
            let values = GroupValues::clone(&defaults.group).with(own);
            clamp_to_bounds(values, &config.fixed)
        };
        Settings {
            broker: self.broker.clone(),
            defaults: defaults.clone(),
            topics: self.topics.updated(topic_overrides(image), topic),
            groups: self.groups.updated(&image.group_configs, group),
        }
    }
}

fn topic_config(values: &TopicValues, broker: &DynamicValues) -> TopicConfig {
    let mut config = TopicConfig::from(values);
    config.log.copies_from_last_tiered_offset =
        config.tiering.is_copying && broker.follower_fetch_last_tiered_offset_enable;
    config
}

fn topic_overrides(image: &MetadataImage) -> impl Iterator<Item = (&Uuid, &RawSettings)> {
    let topics = image.topics.values().filter(|t| !t.configs.is_empty());
    topics.map(|topic| (&topic.id, &topic.configs))
}

/// The resolved settings of topics or groups that have overrides, together with those overrides.
#[derive(Debug)]
struct Overrides<K, T>(HashMap<K, Arc<(RawSettings, Arc<T>)>>);

impl<K, T> Default for Overrides<K, T> {
    fn default() -> Self {
        Overrides(HashMap::new())
    }
}

impl<K: Clone + Eq + Hash, T> Overrides<K, T> {
    fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&Arc<T>>
    where
        K: Borrow<Q>,
    {
        self.0.get(key).map(|own| &own.1)
    }

    /// Whether these were resolved from exactly the overrides in `set`.
    fn matches<'a>(&self, set: impl IntoIterator<Item = (&'a K, &'a RawSettings)>) -> bool
    where
        K: 'a,
    {
        let mut count = 0;
        let all_known = set.into_iter().all(|(key, texts)| {
            count += 1;
            self.0.get(key).is_some_and(|own| own.0 == *texts)
        });
        all_known && count == self.0.len()
    }

    /// The settings for the overrides in `set`. Only changed entries are resolved again.
    fn updated<'a>(
        &self,
        set: impl IntoIterator<Item = (&'a K, &'a RawSettings)>,
        resolve: impl Fn(&RawSettings) -> T,
    ) -> Overrides<K, T>
    where
        K: 'a,
    {
        let all = set.into_iter().map(|(key, texts)| {
            let known = self.0.get(key).filter(|own| own.0 == *texts).cloned();
            let resolve = || Arc::new((texts.clone(), Arc::new(resolve(texts))));
            (key.clone(), known.unwrap_or_else(resolve))
        });
        Overrides(all.collect())
    }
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
}

impl LiveSettings {
    /// Starts with empty metadata.
    pub fn new(config: Arc<BrokerConfig>) -> LiveSettings {
        let settings = Settings::of(&config, &MetadataImage::default());
        LiveSettings {
            config,
            current: ArcSwap::from_pointee(settings),
        }
    }

    /// The current settings.
    pub fn load(&self) -> Arc<Settings> {
        self.current.load_full()
    }

    /// Updates the settings from `image`. Must be called before the image is published, so that
    /// code that finds a topic also finds its settings.
    pub fn update(&self, image: &MetadataImage) {
        if let Some(changed) = self.current.load().updated(&self.config, image) {
            self.current.store(Arc::new(changed));
        }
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
        assert_eq!(live.load().topics.0.len(), 1);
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
        image.group_configs.clear();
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
