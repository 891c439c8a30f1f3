//! A broker's logger levels, exposed as configs (KIP-412). Changes last until the broker stops.

use super::incremental_alter_configs::Changes;
use crate::api_error::Refused;
use crate::log_levels::{self, LogLevels, ROOT};
use crate::metadata::MetadataImage;
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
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
    wants: impl Fn(&str) -> bool,
) -> Result<Vec<DescribeConfigsResourceResult>, (ResponseError, String)> {
    check_broker(context.broker.cluster.id, name)
        .map_err(|refused| (refused.error, refused.message))?;
    let loggers = log_levels::of_process().map_or(Vec::new(), LogLevels::all);
    let loggers = loggers.into_iter().filter(|(logger, _)| wants(logger));
    let described = loggers.map(|(logger, level)| {
        let word = LEVELS.iter().find(|(_, l)| *l == level);
        DescribeConfigsResourceResult::default()
            .with_name(text(logger))
            .with_value(word.map(|(word, _)| text(*word)))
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
) -> Result<(), Refused> {
    check_broker(context.broker.cluster.id, name)?;
    let invalid = |message: String| Refused::new(ResponseError::InvalidConfig, message);
    let mut levels = Vec::with_capacity(changes.len());
    for (logger, word) in changes {
        if !LogLevels::exists(logger) {
            return Err(invalid(format!("Logger {logger} does not exist!")));
        }
        let Some(word) = word else {
            if logger == ROOT {
                return Err(Refused::new(
                    ResponseError::InvalidRequest,
                    "Removing the log level of the root logger is not allowed",
                ));
            }
            levels.push((logger.clone(), None));
            continue;
        };
        let level = LEVELS.iter().find(|(w, _)| w.eq_ignore_ascii_case(word));
        let (_, level) = level.ok_or_else(|| {
            let valid = LEVELS.map(|(word, _)| word).join(", ");
            invalid(format!(
                "Cannot set the log level of {logger} to {word} as it is not a supported log level. Valid \
                 log levels are {valid}"
            ))
        })?;
        levels.push((logger.clone(), Some(*level)));
    }
    let present = log_levels::of_process();
    let present = present
        .ok_or_else(|| invalid("The log levels of this process cannot be changed.".to_owned()))?;
    if validate_only {
        return Ok(());
    }
    present.change(levels).map_err(invalid)
}

fn check_broker(here: BrokerId, name: &str) -> Result<(), Refused> {
    if name.parse().ok().map(BrokerId) == Some(here) {
        return Ok(());
    }
    Err(Refused::new(
        ResponseError::InvalidRequest,
        format!("Unexpected broker id, expected {here}, but received {name}"),
    ))
}
