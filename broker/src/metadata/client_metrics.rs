//! Subscriptions to the metrics of clients, as the metadata have them.
//!
//! Their settings are configs of a broker that cannot exist, by names that no setting of a broker
//! has. The builds from before there were subscriptions keep such configs, in commands as in
//! snapshots, and never look at them. So subscriptions need no `metadata.version`: they can be made
//! while a cluster is upgraded, and outlast a broker that goes back to its old build.

use super::MetadataImage;
use std::collections::BTreeMap;
use tidelog_replication::BrokerId;

/// No broker has a negative id. The number is Kafka's for this type of resource.
pub(crate) const KEEPER: BrokerId = BrokerId(-16);

/// Settings of a subscription.
pub type Settings = BTreeMap<String, String>;

impl MetadataImage {
    /// The settings of all subscriptions as they are kept, by `SETTING/SUBSCRIPTION`: enough to see
    /// whether one has changed.
    pub fn kept_client_metrics(&self) -> Option<&Settings> {
        self.broker_configs.get(&Some(KEEPER))
    }

    /// The subscriptions, by name. One is there as long as any of its settings is set.
    pub fn client_metrics(&self) -> BTreeMap<String, Settings> {
        let mut all: BTreeMap<String, Settings> = BTreeMap::new();
        for (key, value) in self.kept_client_metrics().into_iter().flatten() {
            // The name of a subscription may have a slash as well.
            if let Some((setting, name)) = key.split_once('/') {
                let settings = all.entry(name.to_owned()).or_default();
                settings.insert(setting.to_owned(), value.clone());
            }
        }
        all
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::metadata::command::{AlterConfigs, Command, ConfigChange, Envelope, Snapshot};
    use crate::metadata::machine::apply;
    use crate::metadata::version::FIRST;

    /// Sets or takes back `SETTING/SUBSCRIPTION`.
    pub fn set(image: &mut MetadataImage, key: &str, value: Option<&str>) {
        let command = Command::AlterConfigs(AlterConfigs {
            topic: None,
            broker: Some(KEEPER.0),
            changes: vec![ConfigChange {
                name: key.to_owned(),
                value: value.map(str::to_owned),
            }],
        });
        assert_eq!(command.version(), FIRST, "older builds take it");
        assert_eq!(apply(image, Envelope::of(command)).refusal, 0);
    }

    #[test]
    fn a_subscription_is_there_as_long_as_any_of_its_settings() {
        let mut image = MetadataImage::default();
        set(&mut image, "metrics/a/b", Some("*"));
        set(&mut image, "interval.ms/a/b", Some("1000"));
        set(&mut image, "metrics/a", Some("x"));
        image = Snapshot::of(&image).image();
        let all = image.client_metrics();
        assert_eq!(all.keys().collect::<Vec<_>>(), ["a", "a/b"]);
        assert_eq!(all["a/b"]["metrics"], "*");
        assert_eq!(all["a/b"]["interval.ms"], "1000");
        set(&mut image, "metrics/a/b", None);
        assert_eq!(image.client_metrics().len(), 2);
        set(&mut image, "interval.ms/a/b", None);
        set(&mut image, "metrics/a", None);
        assert_eq!(image, MetadataImage::default());
    }
}
