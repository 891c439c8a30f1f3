//! A broker's logger levels, exposed as configs (KIP-412). Changes last until the broker stops.

use super::incremental_alter_configs::Changes;
use crate::api::context::RequestContext;
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::log_levels::{self, LogLevels, ROOT};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_replication::BrokerId;
use tracing::level_filters::LevelFilter;

/// Kafka's `ConfigResource.Type` of a broker's loggers.
pub const RESOURCE: i8 = 8;
/// Kafka's `ConfigSource` of a logger's level.
const SOURCE: i8 = 6;
/// Kafka's levels and their `tracing` equivalents. Nothing is logged as FATAL, so it maps to off.
const LEVELS: [(&str, LevelFilter); 6] = [
    ("DEBUG", LevelFilter::DEBUG),
    ("ERROR", LevelFilter::ERROR),
    ("FATAL", LevelFilter::OFF),
    ("INFO", LevelFilter::INFO),
    ("TRACE", LevelFilter::TRACE),
    ("WARN", LevelFilter::WARN),
];

/// Lists one resource per broker, if `types` includes this type.
pub fn resources(image: &MetadataImage, types: &[i8]) -> Vec<(i8, String)> {
    let brokers = image.brokers.keys().filter(|_| types.contains(&RESOURCE));
    brokers.map(|id| (RESOURCE, id.to_string())).collect()
}

/// Describes the requested loggers of broker `name`, which must be this broker.
pub fn describe(
    context: &RequestContext,
    name: &str,
    is_requested: impl Fn(&str) -> bool,
) -> Result<Vec<DescribeConfigsResourceResult>, (ResponseError, String)> {
    check_broker(context.broker.cluster.id, name)
        .map_err(|rejection| (rejection.error, rejection.message))?;
    let loggers = log_levels::global().map_or(Vec::new(), LogLevels::all);
    let loggers = loggers
        .into_iter()
        .filter(|(logger, _)| is_requested(logger));
    let described = loggers.map(|(logger, level)| {
        let level_name = LEVELS.iter().find(|(_, l)| *l == level);
        DescribeConfigsResourceResult::default()
            .with_name(text(logger))
            .with_value(level_name.map(|(level_name, _)| text(*level_name)))
            .with_config_source(SOURCE)
    });
    Ok(described.collect())
}

/// Checks new levels and, unless `validate_only`, sets them.
pub fn alter(
    context: &RequestContext,
    name: &str,
    changes: &Changes,
    validate_only: bool,
) -> Result<(), ApiError> {
    check_broker(context.broker.cluster.id, name)?;
    let invalid = |message: String| ApiError::new(ResponseError::InvalidConfig, message);
    let mut levels = Vec::with_capacity(changes.len());
    for (logger, level_name) in changes {
        if !LogLevels::exists(logger) {
            return Err(invalid(format!("Logger {logger} does not exist!")));
        }
        let Some(level_name) = level_name else {
            if logger == ROOT {
                return Err(ApiError::new(
                    ResponseError::InvalidRequest,
                    "Removing the log level of the root logger is not allowed",
                ));
            }
            levels.push((logger.clone(), None));
            continue;
        };
        let level = LEVELS
            .iter()
            .find(|(w, _)| w.eq_ignore_ascii_case(level_name));
        let (_, level) = level.ok_or_else(|| {
            let valid = LEVELS.map(|(level_name, _)| level_name).join(", ");
            invalid(format!(
                "Cannot set the log level of {logger} to {level_name} as it is not a supported log level. Valid \
                 log levels are {valid}"
            ))
        })?;
        levels.push((logger.clone(), Some(*level)));
    }
    let current = log_levels::global();
    let current = current
        .ok_or_else(|| invalid("The log levels of this process cannot be changed.".to_owned()))?;
    if validate_only {
        return Ok(());
    }
    current.change(levels).map_err(invalid)
}

fn check_broker(local_id: BrokerId, name: &str) -> Result<(), ApiError> {
    if name.parse().ok().map(BrokerId) == Some(local_id) {
        return Ok(());
    }
    Err(ApiError::new(
        ResponseError::InvalidRequest,
        format!("Unexpected broker id, expected {local_id}, but received {name}"),
    ))
}
