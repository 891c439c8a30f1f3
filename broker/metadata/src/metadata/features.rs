//! Cluster-wide feature levels (KIP-584). A level can be raised only if every broker supports it.
//!
//! A broker reports its supported levels when it registers. The levels in use are stored in the
//! metadata and change by a committed command. A broker that does not support a level in use cannot
//! register. A level that was never set defaults to the behavior of builds that predate stored
//! levels, so an upgrade changes nothing until an operator raises it.

use super::command::{FeatureRange, FeatureUpdate, Rejection, UpdateFeatures};
use super::history::Rule;
use super::image::MetadataImage;
use super::version::{FIRST, METADATA_VERSION, NEWEST};
use std::collections::BTreeMap;
use tidelog_replication::BrokerId;

/// Consumer groups (KIP-848) at level 1.
pub const GROUP_VERSION: &str = "group.version";
/// Streams groups (KIP-1071) at level 1.
pub const STREAMS_VERSION: &str = "streams.version";
/// Share groups (KIP-932) at level 1, with dead letters (KIP-1191) at level 2.
pub const SHARE_VERSION: &str = "share.version";

/// A feature that this build supports.
#[derive(Debug, Clone, Copy)]
pub struct Feature {
    pub name: &'static str,
    /// The inclusive range of supported levels.
    pub min: i16,
    pub max: i16,
    /// The level in use if the metadata has none.
    pub default_level: i16,
    /// The first `metadata.version` at which the feature can be enabled.
    pub min_metadata_version: u32,
}

/// Every feature, by Kafka's names.
pub const FEATURES: &[Feature] = &[
    Feature {
        name: METADATA_VERSION,
        min: FIRST as i16,
        max: NEWEST as i16,
        default_level: FIRST as i16,
        min_metadata_version: FIRST,
    },
    Feature {
        name: GROUP_VERSION,
        min: 0,
        max: 1,
        default_level: 1,
        min_metadata_version: FIRST,
    },
    // Off by default, because brokers without support skip the records of such groups.
    Feature {
        name: STREAMS_VERSION,
        min: 0,
        max: 1,
        default_level: 0,
        min_metadata_version: FIRST,
    },
    // Likewise, and such brokers would not preserve the share state of a partition.
    Feature {
        name: SHARE_VERSION,
        min: 0,
        max: 2,
        default_level: 0,
        min_metadata_version: Rule::ShareGroups.first_level(),
    },
    // Level 2 bumps the epoch with every transaction and adds partitions implicitly (KIP-890).
    Feature {
        name: "transaction.version",
        min: 0,
        max: 2,
        default_level: 2,
        min_metadata_version: FIRST,
    },
];

/// The levels that this build supports, for its registration.
pub fn supported() -> Vec<FeatureRange> {
    let range = |feature: &Feature| FeatureRange {
        name: feature.name.to_owned(),
        min: i32::from(feature.min),
        max: i32::from(feature.max),
    };
    FEATURES.iter().map(range).collect()
}

impl MetadataImage {
    /// The level in use; 0 is "off".
    pub fn feature_level(&self, name: &str) -> i16 {
        let unset = FEATURES.iter().find(|f| f.name == name);
        let set = self.features.get(name).copied();
        set.unwrap_or_else(|| unset.map_or(0, |f| f.default_level))
    }
}

impl Feature {
    /// The highest level that can be in use at a `metadata.version`.
    pub fn newest_at(&self, metadata_version: u32) -> i16 {
        match self.min_metadata_version <= metadata_version {
            true => self.max,
            false => 0,
        }
    }
}

/// The inclusive range of each feature that a broker supports.
pub type SupportedLevels = BTreeMap<String, (i16, i16)>;

pub fn supported_levels(ranges: &[FeatureRange]) -> SupportedLevels {
    let range = |r: &FeatureRange| (r.name.clone(), (r.min as i16, r.max as i16));
    ranges.iter().map(range).collect()
}

/// Returns why a broker cannot run with `level` of a feature, if it cannot.
fn unsupported(
    broker: BrokerId,
    supported: Option<&SupportedLevels>,
    name: &str,
    level: i16,
) -> Option<String> {
    let Some(supported) = supported.filter(|supported| !supported.is_empty()) else {
        return Some(format!(
            "Broker {broker} has not reported which features it supports."
        ));
    };
    match supported.get(name) {
        Some((min, max)) if (*min..=*max).contains(&level) => None,
        Some((min, max)) => Some(format!(
            "Broker {broker} does not support this feature's level: it supports {min} to {max}."
        )),
        None => Some(format!("Broker {broker} does not support this feature.")),
    }
}

/// Records the levels that a registering broker supports. They must include all levels that have
/// been set.
pub fn register(
    image: &mut MetadataImage,
    broker: BrokerId,
    supported: SupportedLevels,
) -> Result<(), (Rejection, String)> {
    if !image.follows(Rule::FeatureLevels) {
        return Ok(());
    }
    // A build that predates features exits only on this rejection.
    let rejection = if supported.is_empty() {
        Rejection::DuplicateBroker
    } else {
        Rejection::UnsupportedFeature
    };
    for (name, level) in &image.features {
        if let Some(reason) = unsupported(broker, Some(&supported), name, *level) {
            let message = format!(
                "{name} is at level {level} in this cluster. {reason} Start it with the build of the other \
                 brokers."
            );
            return Err((rejection, message));
        }
    }
    image.broker_features.insert(broker, supported);
    Ok(())
}

/// Sets levels atomically, following Kafka's `FeatureControlManager.updateFeatures`.
pub fn update(
    image: &mut MetadataImage,
    command: &UpdateFeatures,
) -> Result<(), (Rejection, String)> {
    check(image, command)?;
    if command.validate_only {
        return Ok(());
    }
    for change in &command.updates {
        image
            .features
            .insert(change.name.clone(), change.level as i16);
    }
    image.features_epoch += 1;
    Ok(())
}

/// Validates an update of feature levels.
pub fn check(image: &MetadataImage, command: &UpdateFeatures) -> Result<(), (Rejection, String)> {
    // Updates are atomic, so a feature may rely on a `metadata.version` raised by the same command.
    let raised = command.updates.iter().find(|c| c.name == METADATA_VERSION);
    let raised = raised.and_then(|change| u32::try_from(change.level).ok());
    let version = raised.unwrap_or(0).max(image.metadata_version());
    for change in &command.updates {
        let checked = check_one(image, change, &command.supporting_brokers);
        checked
            .and_then(|()| check_metadata_version(change, version))
            .map_err(|reason| {
                let (level, name) = (change.level, &change.name);
                let message =
                    format!("Invalid update version {level} for feature {name}. {reason}");
                (Rejection::InvalidFeatureLevel, message)
            })?;
    }
    Ok(())
}

fn check_metadata_version(change: &FeatureUpdate, version: u32) -> Result<(), String> {
    let feature = FEATURES.iter().find(|f| f.name == change.name);
    match feature {
        Some(feature) if change.level > 0 && version < feature.min_metadata_version => {
            Err(format!(
                "It needs {METADATA_VERSION} {}, and the cluster is at {version}: raise that first.",
                feature.min_metadata_version
            ))
        }
        _ => Ok(()),
    }
}

fn check_one(
    image: &MetadataImage,
    change: &FeatureUpdate,
    supporting_brokers: &[i32],
) -> Result<(), String> {
    let level = i16::try_from(change.level).unwrap_or(-1);
    if level < 0 {
        return Err("A feature version cannot be less than 0.".to_owned());
    }
    let is_metadata_version = change.name == METADATA_VERSION;
    if !image.follows(Rule::FeatureLevels) {
        let next = Rule::FeatureLevels.first_level();
        if !is_metadata_version || change.level != next as i32 {
            return Err(format!(
                "{METADATA_VERSION} must be raised to level {next} first."
            ));
        }
        return match image
            .brokers
            .keys()
            .find(|id| !supporting_brokers.contains(&id.0))
        {
            None => Ok(()),
            Some(broker) => Err(format!(
                "Broker {broker} is not running, or its build does not support this level: \
                 start it with a build that does, or unregister it."
            )),
        };
    }
    for broker in image.brokers.keys() {
        let supported = image.broker_features.get(broker);
        if let Some(reason) = unsupported(*broker, supported, &change.name, level) {
            return Err(reason);
        }
    }
    if is_metadata_version && level < image.feature_level(METADATA_VERSION) {
        return Err("The metadata cannot be downgraded.".to_owned());
    }
    let current = image.feature_level(&change.name);
    if level < current && !change.downgrade {
        return Err(
            "Can't downgrade the version of this feature without setting the upgrade type to either \
             safe or unsafe downgrade."
                .to_owned(),
        );
    }
    if level > current && change.downgrade {
        return Err("Can't downgrade to a newer version.".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::command::{Command, Envelope, RegisterBroker, Snapshot};
    use crate::metadata::state_machine::apply;

    fn register_at(
        image: &mut MetadataImage,
        id: i32,
        features: Vec<FeatureRange>,
        version: u32,
    ) -> Rejection {
        let command = Command::RegisterBroker(RegisterBroker {
            id,
            incarnation: vec![id as u8; 16],
            cluster_id: "c".to_owned(),
            features,
            ..RegisterBroker::default()
        });
        let command = Some(command);
        apply(image, Envelope { version, command }).refusal()
    }

    fn register(image: &mut MetadataImage, id: i32, features: Vec<FeatureRange>) -> Rejection {
        register_at(image, id, features, NEWEST)
    }

    fn set_with_support(
        image: &mut MetadataImage,
        name: &str,
        level: i32,
        supporting_brokers: Vec<i32>,
    ) -> Rejection {
        let command = Command::UpdateFeatures(UpdateFeatures {
            now_ms: 0,
            updates: vec![FeatureUpdate {
                name: name.to_owned(),
                level,
                downgrade: false,
            }],
            validate_only: false,
            supporting_brokers,
        });
        apply(image, Envelope::of(command)).refusal()
    }

    fn set(image: &mut MetadataImage, name: &str, level: i32, downgrade: bool) -> Rejection {
        let command = Command::UpdateFeatures(UpdateFeatures {
            now_ms: 0,
            updates: vec![FeatureUpdate {
                name: name.to_owned(),
                level,
                downgrade,
            }],
            validate_only: false,
            supporting_brokers: Vec::new(),
        });
        apply(image, Envelope::of(command)).refusal()
    }

    fn range(name: &str, min: i32, max: i32) -> FeatureRange {
        FeatureRange {
            name: name.to_owned(),
            min,
            max,
        }
    }

    /// The features of this build, plus one more.
    fn with(name: &str, min: i32, max: i32) -> Vec<FeatureRange> {
        let mut all = supported();
        all.push(range(name, min, max));
        all
    }

    #[test]
    fn a_level_is_raised_only_when_every_registered_broker_supports_it() {
        let mut image = MetadataImage::default();
        let rejected = Rejection::InvalidFeatureLevel;
        assert_eq!(register(&mut image, 1, supported()), Rejection::None);
        assert_eq!(register(&mut image, 2, supported()), Rejection::None);
        assert_eq!(register(&mut image, 1, with("new", 0, 2)), Rejection::None);
        assert_eq!(set(&mut image, "new", 1, false), rejected);
        assert_eq!(register(&mut image, 2, with("new", 0, 1)), Rejection::None);
        assert_eq!(set(&mut image, "new", 2, false), rejected);
        assert_eq!(set(&mut image, "other", 1, false), rejected);
        assert_eq!(image.features_epoch, 0);
        assert_eq!(set(&mut image, "new", 1, false), Rejection::None);
        assert_eq!((image.feature_level("new"), image.features_epoch), (1, 1));
        // A broker that does not support a level in use cannot register.
        let unknown = Rejection::UnsupportedFeature;
        assert_eq!(register(&mut image, 3, with("new", 0, 0)), unknown);
        assert_eq!(register(&mut image, 3, supported()), unknown);
        assert_eq!(register(&mut image, 3, with("new", 1, 9)), Rejection::None);
        assert_eq!(set(&mut image, "new", 0, true), rejected);
    }

    #[test]
    fn downgrades_must_be_explicit_and_levels_survive_snapshots() {
        let mut image = MetadataImage::default();
        register(&mut image, 1, supported());
        assert_eq!(image.feature_level(GROUP_VERSION), 1);
        let rejected = Rejection::InvalidFeatureLevel;
        assert_eq!(set(&mut image, GROUP_VERSION, 0, false), rejected);
        assert_eq!(set(&mut image, GROUP_VERSION, -1, true), rejected);
        assert_eq!(set(&mut image, GROUP_VERSION, 0, true), Rejection::None);
        assert_eq!(set(&mut image, GROUP_VERSION, 1, true), rejected);
        assert_eq!(image.feature_level(GROUP_VERSION), 0);
        assert_eq!(Snapshot::of(&image).image(), image);
        assert_eq!(set(&mut image, GROUP_VERSION, 1, false), Rejection::None);
        assert_eq!(image.feature_level(GROUP_VERSION), 1);
        // Older builds cannot read what newer ones write.
        assert_eq!(set(&mut image, METADATA_VERSION, 1, true), rejected);
    }

    #[test]
    fn an_older_cluster_is_unchanged_until_its_metadata_version_is_raised() {
        let mut image = MetadataImage::default();
        let rejected = Rejection::InvalidFeatureLevel;
        // A broker whose build predates features.
        assert_eq!(register_at(&mut image, 1, Vec::new(), 1), Rejection::None);
        assert_eq!(register_at(&mut image, 2, supported(), 1), Rejection::None);
        assert_eq!(image.feature_level(GROUP_VERSION), 1);
        assert_eq!(image.metadata_version(), 1);
        // Nothing is stored that the old build would drop from its snapshots.
        assert!(image.broker_features.is_empty());
        assert_eq!(
            set_with_support(&mut image, GROUP_VERSION, 0, vec![1, 2]),
            rejected
        );
        assert_eq!(
            set_with_support(&mut image, METADATA_VERSION, 2, vec![2]),
            rejected
        );
        assert_eq!(
            set_with_support(&mut image, METADATA_VERSION, NEWEST as i32 + 1, vec![1, 2]),
            rejected
        );
        assert_eq!(image.metadata_version(), 1);
        let raised = set_with_support(&mut image, METADATA_VERSION, 2, vec![1, 2]);
        assert_eq!((raised, image.metadata_version()), (Rejection::None, 2));

        // A level cannot change until every broker has reported its supported levels.
        assert_eq!(set(&mut image, GROUP_VERSION, 0, true), rejected);
        register(&mut image, 1, supported());
        assert_eq!(set(&mut image, GROUP_VERSION, 0, true), rejected);
        register(&mut image, 2, supported());
        assert_eq!(set(&mut image, GROUP_VERSION, 0, true), Rejection::None);

        // Share groups need a newer version, which the same command may raise.
        assert_eq!(image.feature_level(SHARE_VERSION), 0);
        assert_eq!(set(&mut image, SHARE_VERSION, 1, false), rejected);
        let both = |version: u32| UpdateFeatures {
            now_ms: 0,
            updates: [(SHARE_VERSION, 2), (METADATA_VERSION, version as i32)]
                .map(|(name, level)| FeatureUpdate {
                    name: name.to_owned(),
                    level,
                    downgrade: false,
                })
                .into(),
            ..UpdateFeatures::default()
        };
        let (_, reason) = check(&image, &both(Rule::ShareGroups.first_level() - 1)).unwrap_err();
        assert!(reason.contains("needs metadata.version 6"), "{reason}");
        assert_eq!(
            update(&mut image, &both(Rule::ShareGroups.first_level())),
            Ok(())
        );
        assert_eq!(image.feature_level(SHARE_VERSION), 2);

        // The old build recognizes this rejection and exits.
        let old = register_at(&mut image, 3, Vec::new(), 1);
        assert_eq!(old, Rejection::DuplicateBroker);
        let mut older = supported();
        older[0].max = 1;
        let older = register_at(&mut image, 3, older, 1);
        assert_eq!(older, Rejection::UnsupportedFeature);
        assert!(!image.brokers.contains_key(&BrokerId(3)));
    }
}
