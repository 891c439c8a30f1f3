//! UpdateFeatures (versions 0 to 2): sets cluster-wide feature levels atomically.
//!
//! Tools can also request the levels of a Kafka release ([`translate_release`]).

use crate::api::context::RequestContext;
use crate::wire::layout::{BOOL, INT8, INT16, INT32, Layout, STRING, Shape, shape, structs};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use tidelog_broker_cluster::controller::changes::propose;
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::command::{Command, FeatureUpdate, UpdateFeatures};
use tidelog_broker_metadata::metadata::features::{self, FEATURES};
use tidelog_broker_metadata::metadata::version::{METADATA_VERSION, NEWEST};

/// The first version with an upgrade type. Version 0 has a flag instead.
const FIRST_WITH_TYPE: i16 = 1;
/// The first version without a result per feature.
const FIRST_WITHOUT_RESULTS: i16 = 2;
/// Kafka's `FeatureUpdate.UpgradeType`. A downgrade loses no data here, so safe and unsafe are
/// equivalent.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;
/// A feature of Kafka's controllers. It appears together with `metadata.version` only in a request
/// for a whole release.
const KRAFT_VERSION: &str = "kraft.version";

impl Layout for UpdateFeaturesRequest {
    const LAYOUT: Shape = shape(
        0,
        &[
            INT32,
            structs(&[STRING, INT16, BOOL.until(0), INT8.since(1)]),
            BOOL.since(1),
        ],
    );
}

pub async fn handle(
    context: &RequestContext,
    request: UpdateFeaturesRequest,
    version: i16,
) -> UpdateFeaturesResponse {
    let done = apply(context, &request, version).await;
    let response = UpdateFeaturesResponse::default();
    match done {
        Err(rejection) => response
            .with_error_code(rejection.error.code())
            .with_error_message(Some(text(rejection.message))),
        Ok(()) if version < FIRST_WITHOUT_RESULTS => {
            let results = request.feature_updates.into_iter().map(|update| {
                let result = UpdatableFeatureResult::default().with_feature(update.feature);
                result.with_error_message(None)
            });
            let response = response.with_error_message(None);
            response.with_results(results.collect())
        }
        Ok(()) => response.with_error_message(None),
    }
}

async fn apply(
    context: &RequestContext,
    request: &UpdateFeaturesRequest,
    version: i16,
) -> Result<(), ApiError> {
    context.authorize_cluster(Operation::Alter)?;
    if request.feature_updates.is_empty() {
        return Err(ApiError::new(
            ResponseError::InvalidRequest,
            "Can not provide empty FeatureUpdates in the request.",
        ));
    }
    let updates = request.feature_updates.iter();
    let updates = updates.map(|update| {
        Ok(FeatureUpdate {
            name: update.feature.to_string(),
            level: i32::from(update.max_version_level),
            downgrade: is_downgrade(update, version)?,
        })
    });
    let cluster = &context.broker.cluster;
    let image = cluster.metadata.load_full();
    let command = UpdateFeatures {
        updates: translate_release(&image, updates.collect::<Result<_, ApiError>>()?),
        validate_only: request.validate_only,
        ..UpdateFeatures::default()
    };
    features::check(&image, &command)
        .map_err(|(_, message)| ApiError::new(ResponseError::InvalidUpdateVersion, message))?;
    propose(&context.broker.cluster, Command::UpdateFeatures(command))
        .await
        .map(|_| ())
}

/// Translates `kafka-features upgrade --release-version`. Each feature that Tidelog has gets the
/// release's level, unless it is already higher. `metadata.version` gets the newest level that any
/// broker supports, because Kafka's levels of it differ from Tidelog's.
fn translate_release(image: &MetadataImage, mut updates: Vec<FeatureUpdate>) -> Vec<FeatureUpdate> {
    let raises = |name| updates.iter().any(|u| u.name == name && !u.downgrade);
    if !raises(METADATA_VERSION) || !raises(KRAFT_VERSION) {
        return updates;
    }
    let known = image.broker_features.values();
    let newest = known.filter_map(|known| Some(known.get(METADATA_VERSION)?.1));
    let newest = newest.max().map_or(NEWEST as i32, i32::from);
    updates.retain(|update| FEATURES.iter().any(|f| f.name == update.name));
    for update in &mut updates {
        if update.name == METADATA_VERSION {
            update.level = newest;
        }
        // The tool may be older than the cluster.
        let current = image.feature_level(&update.name);
        update.level = update.level.max(current.into());
    }
    updates
}

fn is_downgrade(update: &FeatureUpdateKey, version: i16) -> Result<bool, ApiError> {
    if version < FIRST_WITH_TYPE {
        return Ok(update.allow_downgrade);
    }
    match update.upgrade_type {
        UPGRADE => Ok(false),
        SAFE_DOWNGRADE | UNSAFE_DOWNGRADE => Ok(true),
        _ => Err(ApiError::new(
            ResponseError::InvalidUpdateVersion,
            format!(
                "Invalid update version {} for feature {}. The controller does not support the given \
                 upgrade type.",
                update.max_version_level,
                update.feature.as_str()
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_metadata::metadata::features::SupportedLevels;
    use tidelog_replication::BrokerId;

    fn updates(levels: &[(&str, i32)], downgrade: bool) -> Vec<FeatureUpdate> {
        let update = |(name, level): &(&str, i32)| FeatureUpdate {
            name: (*name).to_owned(),
            level: *level,
            downgrade,
        };
        levels.iter().map(update).collect()
    }

    #[test]
    fn a_kafka_release_maps_to_the_newest_supported_levels() {
        let mut image = MetadataImage::default();
        let known = |newest| SupportedLevels::from([(METADATA_VERSION.to_owned(), (1, newest))]);
        image.broker_features.insert(BrokerId(1), known(7));
        image.broker_features.insert(BrokerId(2), known(6));
        // The levels that the Kafka 4.4 tool requests for releases 4.3 and 4.4.
        for (metadata, share) in [(30, 1), (33, 2)] {
            let requested = [
                (METADATA_VERSION, metadata),
                ("kraft.version", 1),
                ("transaction.version", 2),
                ("group.version", 1),
                ("eligible.leader.replicas.version", 1),
                ("share.version", share),
                ("streams.version", 1),
            ];
            let expected = [
                (METADATA_VERSION, 7),
                ("transaction.version", 2),
                ("group.version", 1),
                ("share.version", share),
                ("streams.version", 1),
            ];
            let set = translate_release(&image, updates(&requested, false));
            assert_eq!(set, updates(&expected, false));
            // Explicit levels and downgrades are not translated.
            for requested in [updates(&requested, true), updates(&requested[..1], false)] {
                assert_eq!(translate_release(&image, requested.clone()), requested);
            }
        }
        // An older tool lowers no level.
        image.features.insert("share.version".to_owned(), 2);
        let requested = [
            (METADATA_VERSION, 30),
            (KRAFT_VERSION, 1),
            ("share.version", 1),
        ];
        let set = translate_release(&image, updates(&requested, false));
        let expected = [(METADATA_VERSION, 7), ("share.version", 2)];
        assert_eq!(set, updates(&expected, false));
    }
}
