//! Client metrics subscriptions as stored in the metadata.
//!
//! Their settings are stored as configs of a broker id that cannot exist, under names that no
//! broker setting has. Builds without subscriptions preserve such configs in commands and snapshots
//! and ignore them. Subscriptions therefore need no `metadata.version`: they can be created during
//! an upgrade and survive the rollback of a broker.

use super::MetadataImage;
use std::collections::BTreeMap;
use tidelog_replication::BrokerId;

/// No broker has a negative id. 16 is Kafka's code for this resource type.
pub const PSEUDO_BROKER: BrokerId = BrokerId(-16);

/// Settings of a subscription.
pub type Settings = BTreeMap<String, String>;

impl MetadataImage {
    /// The stored settings of all subscriptions, keyed by `SETTING/SUBSCRIPTION`. Sufficient to
    /// detect a change.
    pub fn raw_client_metrics(&self) -> Option<&Settings> {
        self.broker_configs.get(&Some(PSEUDO_BROKER))
    }

    /// The subscriptions by name. A subscription exists while any of its settings is set.
    pub fn client_metrics(&self) -> BTreeMap<String, Settings> {
        let mut all: BTreeMap<String, Settings> = BTreeMap::new();
        for (key, value) in self.raw_client_metrics().into_iter().flatten() {
            // A subscription name may itself contain a slash.
            if let Some((setting, name)) = key.split_once('/') {
                let settings = all.entry(name.to_owned()).or_default();
                settings.insert(setting.to_owned(), value.clone());
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::{AlterConfigs, Command, ConfigChange, Envelope, Snapshot};
    use crate::metadata::state_machine::apply;
    use crate::metadata::version::FIRST;

    /// Sets or deletes `SETTING/SUBSCRIPTION`.
    fn set(image: &mut MetadataImage, key: &str, value: Option<&str>) {
        let command = Command::AlterConfigs(AlterConfigs {
            topic: None,
            broker: Some(PSEUDO_BROKER.0),
            changes: vec![ConfigChange {
                name: key.to_owned(),
                value: value.map(str::to_owned),
            }],
        });
        assert_eq!(command.version(), FIRST, "older builds accept the command");
        assert_eq!(apply(image, Envelope::of(command)).refusal, 0);
    }

    #[test]
    fn a_subscription_exists_while_it_has_settings() {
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
