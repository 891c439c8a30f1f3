//! DescribeConfigs (versions 1 to 4): topics, brokers, groups and client metrics, with sources and
//! synonyms as in Kafka.

use super::{authorization, broker_loggers};
use crate::api::context::RequestContext;
use crate::api::entries::ResponseSize;
use crate::api::extensions::{self, Carrier};
use crate::api::topics::create_topics::source_code;
use crate::wire::layout::{BOOL, INT8, Layout, STRING, STRINGS, Shape, shape, structs};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
    DescribeConfigsSynonym,
};
use kafka_protocol::protocol::Encodable;
use std::collections::BTreeMap;
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::config::table::{
    BROKER, CLIENT_METRICS, GROUP, Kind, Scope, Setting, TopicSetting, coarser_synonyms,
};
use tidelog_broker_metadata::config::topic::{TopicSource, effective, layers, listed};
use tidelog_broker_metadata::config::validate::broker_setting;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::topic_name::check_topic_name;
use tidelog_broker_services::shares::group_settings::{self, Superseded};
use tidelog_replication::BrokerId;

/// Kafka's `ConfigResource.Type` ids.
pub const RESOURCE_TOPIC: i8 = 2;
pub const RESOURCE_BROKER: i8 = 4;
pub const RESOURCE_CLIENT_METRICS: i8 = 16;
pub const RESOURCE_GROUP: i8 = 32;

/// Kafka's `ConfigSource` of a subscription's and a group's own config.
const SOURCE_CLIENT_METRICS: i8 = 7;
const SOURCE_GROUP: i8 = 8;

impl Layout for DescribeConfigsRequest {
    const LAYOUT: Shape = shape(4, &[structs(&[INT8, STRING, STRINGS]), BOOL, BOOL.since(3)]);
}

pub async fn try_handle(
    context: &RequestContext,
    request: DescribeConfigsRequest,
    version: i16,
) -> anyhow::Result<DescribeConfigsResponse> {
    let mut size = ResponseSize::new(context);
    let image = context.broker.cluster.metadata.load_full();
    let results = request
        .resources
        .iter()
        .map(|resource| {
            let requested = ResourceRequest {
                resource,
                synonyms: request.include_synonyms,
                documentation: request.include_documentation,
            };
            let response = DescribeConfigsResult::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            let result = match describe(context, &image, &requested) {
                Ok(configs) => response.with_configs(configs).with_error_message(None),
                Err((error, message)) => response
                    .with_error_code(error.code())
                    .with_error_message(Some(text(message))),
            };
            size.add(result.compute_size(version)?)?;
            Ok(result)
        })
        .collect::<anyhow::Result<_>>()?;
    let tagged = &request.unknown_tagged_fields;
    let fields = extensions::handle(context, Carrier::Describe, tagged).await;
    let response = DescribeConfigsResponse::default().with_results(results);
    Ok(response.with_unknown_tagged_fields(fields))
}

struct ResourceRequest<'a> {
    resource: &'a DescribeConfigsResource,
    synonyms: bool,
    documentation: bool,
}

impl ResourceRequest<'_> {
    fn includes(&self, name: &str) -> bool {
        self.resource
            .configuration_keys
            .as_ref()
            .is_none_or(|keys| keys.is_empty() || keys.iter().any(|k| k.as_str() == name))
    }
}

type Described = Result<Vec<DescribeConfigsResourceResult>, (ResponseError, String)>;

fn describe(
    context: &RequestContext,
    image: &MetadataImage,
    requested: &ResourceRequest<'_>,
) -> Described {
    let name = requested.resource.resource_name.as_str();
    let kind = requested.resource.resource_type;
    authorization::authorize(context, Operation::DescribeConfigs, kind, name)
        .map_err(|rejection| (rejection.error, rejection.message))?;
    match kind {
        RESOURCE_TOPIC => {
            check_topic_name(name).map_err(|rejection| (rejection.error, rejection.message))?;
            let topic = image.topic(name).ok_or_else(|| {
                (
                    ResponseError::UnknownTopicOrPartition,
                    format!("The topic '{name}' does not exist."),
                )
            })?;
            let corrections = context.broker.cluster.settings().corrections(topic);
            Ok(listed(&topic.configs)
                .filter(|s| requested.includes(s.name))
                .map(|s| {
                    let of = match corrections.contains_key(s.name) {
                        true => (&corrections, source_code(TopicSource::Default)),
                        false => (&topic.configs, source_code(TopicSource::Topic)),
                    };
                    resource_config(context, image, of, s, requested)
                })
                .collect())
        }
        RESOURCE_BROKER if name.is_empty() => {
            let set = image.broker_configs.get(&None);
            Ok(BROKER
                .iter()
                .filter(|s| requested.includes(s.name))
                .filter_map(|s| {
                    let value = set?.get(s.name)?;
                    Some(entry(
                        s.name,
                        Some(value),
                        3,
                        s.kind,
                        s.doc,
                        false,
                        requested,
                    ))
                })
                .collect())
        }
        RESOURCE_BROKER => {
            let id = name.parse().ok().map(BrokerId);
            if id != Some(context.broker.cluster.id) {
                return Err((
                    ResponseError::InvalidRequest,
                    format!(
                        "Unexpected broker id, expected {}, but received {name}",
                        context.broker.cluster.id
                    ),
                ));
            }
            Ok(BROKER
                .iter()
                .filter(|s| requested.includes(s.name))
                .map(|s| broker_config(context, image, s, requested))
                .filter(|config| !is_unset_throttle(config))
                .collect())
        }
        RESOURCE_CLIENT_METRICS if name.is_empty() => Err((
            ResponseError::InvalidRequest,
            "Client metrics subscription name must not be empty".to_owned(),
        )),
        RESOURCE_CLIENT_METRICS => {
            // As in Kafka, a subscription that does not exist has the defaults.
            let own = image.client_metrics().remove(name).unwrap_or_default();
            Ok(CLIENT_METRICS
                .iter()
                .filter(|s| requested.includes(s.name))
                .map(|s| subscription_config(&own, s, requested))
                .collect())
        }
        RESOURCE_GROUP if name.is_empty() => Err((
            ResponseError::InvalidRequest,
            "Group name must not be empty".to_owned(),
        )),
        RESOURCE_GROUP => {
            let nothing = Default::default();
            // A group can have configs before it has members.
            let own = image.group_configs.get(name).unwrap_or(&nothing);
            let queue = group_settings::queue_of(image, name);
            let describe = |s: &TopicSetting| {
                let Some((queue, superseded)) = queue.zip(Superseded::find(s.name)) else {
                    return resource_config(context, image, (own, SOURCE_GROUP), s, requested);
                };
                let value = superseded.effective(image, queue);
                let source = match own.get(s.name) == Some(&value) {
                    true => SOURCE_GROUP,
                    false => source_code(TopicSource::Default),
                };
                entry(s.name, Some(&value), source, s.kind, s.doc, true, requested)
            };
            Ok(GROUP
                .iter()
                .filter(|s| requested.includes(s.name))
                .map(describe)
                .collect())
        }
        broker_loggers::RESOURCE => {
            broker_loggers::describe(context, name, |n| requested.includes(n))
        }
        other => Err((
            ResponseError::InvalidRequest,
            format!("Unsupported resource type: {other}"),
        )),
    }
}

/// Describes a config of a topic or a group. `own` holds its explicit configs, with their source.
fn resource_config(
    context: &RequestContext,
    image: &MetadataImage,
    (own, own_source): (&BTreeMap<String, String>, i8),
    setting: &TopicSetting,
    requested: &ResourceRequest<'_>,
) -> DescribeConfigsResourceResult {
    let config = &context.broker.cluster.config;
    let (value, source) = effective(setting, own, config, &image.broker_configs);
    let code = match source {
        TopicSource::Topic => own_source,
        other => source_code(other),
    };
    let mut described = entry(
        setting.name,
        Some(&value),
        code,
        setting.kind,
        setting.doc,
        false,
        requested,
    );
    if requested.synonyms {
        if source == TopicSource::Topic {
            described.synonyms.push(synonym(setting.name, &value, code));
        }
        let name = setting.broker.unwrap_or(setting.name);
        if setting.broker.is_some() {
            let explicit = layers(name, config, &image.broker_configs);
            for (value, from) in explicit.into_iter().rev().flatten() {
                described
                    .synonyms
                    .push(synonym(name, &value, source_code(from)));
            }
        }
        described.synonyms.push(synonym(
            name,
            setting.default,
            source_code(TopicSource::Default),
        ));
    }
    described
}

fn subscription_config(
    own: &BTreeMap<String, String>,
    setting: &TopicSetting,
    requested: &ResourceRequest<'_>,
) -> DescribeConfigsResourceResult {
    let (value, source) = match own.get(setting.name) {
        Some(value) => (value.clone(), SOURCE_CLIENT_METRICS),
        None => (
            setting.default.to_owned(),
            source_code(TopicSource::Default),
        ),
    };
    let (name, kind, doc) = (setting.name, setting.kind, setting.doc);
    let mut described = entry(name, Some(&value), source, kind, doc, false, requested);
    if requested.synonyms && source == SOURCE_CLIENT_METRICS {
        described.synonyms.push(synonym(name, &value, source));
    }
    described
}

fn broker_config(
    context: &RequestContext,
    image: &MetadataImage,
    setting: &Setting,
    requested: &ResourceRequest<'_>,
) -> DescribeConfigsResourceResult {
    let config = &context.broker.cluster.config;
    let dynamic = |id: Option<BrokerId>| {
        image
            .broker_configs
            .get(&id)
            .and_then(|c| c.get(setting.name))
            .cloned()
    };
    let mut layers = Vec::new();
    if let Some(value) = dynamic(Some(context.broker.cluster.id)) {
        layers.push((setting.name, value, 2));
    }
    if let Some(value) = dynamic(None) {
        layers.push((setting.name, value, 3));
    }
    let coarser = coarser_synonyms(setting.name).iter().map(|(name, _)| *name);
    let names: Vec<&str> = std::iter::once(setting.name).chain(coarser).collect();
    for name in &names {
        if let Some(value) = config.configured(name) {
            layers.push((*name, value.to_owned(), 4));
        }
    }
    // As in Kafka, of the same setting in several units only the coarsest has a default. The others
    // have no value.
    if let Some(coarsest) = names.last().and_then(|name| broker_setting(name)) {
        layers.push((coarsest.name, coarsest.default.to_owned(), 5));
    }
    let (name, value, source) = &layers[0];
    let read_only = setting.scope == Scope::Static;
    let mut described = entry(
        setting.name,
        (*name == setting.name).then_some(value),
        *source,
        setting.kind,
        setting.doc,
        read_only,
        requested,
    );
    if requested.synonyms {
        described.synonyms = layers
            .iter()
            .map(|(name, value, source)| synonym(name, value, *source))
            .collect();
        if described.is_sensitive {
            described.synonyms.iter_mut().for_each(|s| s.value = None);
        }
    }
    described
}

/// Kafka lists its throttles only while they are set, and tools take a listed one for an active one.
fn is_unset_throttle(config: &DescribeConfigsResourceResult) -> bool {
    const THROTTLES: [&str; 3] = [
        "follower.replication.throttled.rate",
        "leader.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
    ];
    config.config_source == source_code(TopicSource::Default)
        && THROTTLES.contains(&config.name.as_str())
}

fn synonym(name: &str, value: &str, source: i8) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym::default()
        .with_name(text(name))
        .with_value(Some(text(value)))
        .with_source(source)
}

fn entry(
    name: &str,
    value: Option<&String>,
    source: i8,
    kind: Kind,
    doc: &str,
    read_only: bool,
    requested: &ResourceRequest<'_>,
) -> DescribeConfigsResourceResult {
    let is_secret = kind == Kind::Secret;
    DescribeConfigsResourceResult::default()
        .with_name(text(name))
        .with_value(value.filter(|_| !is_secret).map(text))
        .with_is_sensitive(is_secret)
        .with_read_only(read_only)
        .with_config_source(source)
        .with_config_type(type_code(kind))
        .with_documentation(requested.documentation.then(|| text(without_links(doc))))
}

/// Kafka's `ConfigType` ids.
fn type_code(kind: Kind) -> i8 {
    match kind {
        Kind::Bool => 1,
        Kind::Text | Kind::Counts | Kind::Word(_) => 2,
        Kind::Topic | Kind::OffsetReset => 2,
        Kind::Listener | Kind::Listeners | Kind::Advertised => 2,
        Kind::Int(_, max) | Kind::IntOr(_, _, max) if max <= i64::from(i32::MAX) => 3,
        Kind::Int(..) | Kind::IntOr(..) => 5,
        Kind::Double | Kind::Number => 6,
        Kind::Words(_) | Kind::SomeWords(_) | Kind::List | Kind::Replicas => 7,
        Kind::Secret => 9,
        Kind::Only(of, ..) => type_code(*of),
    }
}

/// Replaces the Markdown links in a text from docs/reference/configuration.md with their labels, because clients
/// cannot follow them.
fn without_links(doc: &str) -> String {
    let mut text = String::with_capacity(doc.len());
    let mut rest = doc;
    while let Some((before, after)) = rest.split_once('[') {
        text.push_str(before);
        let link = after.split_once("](");
        let link = link.and_then(|(label, to)| Some((label, to.split_once(')')?.1)));
        match link {
            Some((label, after)) if !label.contains('[') => {
                text.push_str(label);
                rest = after;
            }
            _ => {
                text.push('[');
                rest = after;
            }
        }
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_replaced_by_their_labels() {
        let doc = "see [logins](a.md#b) and [rules](c), not [this] or a[0](";
        let expected = "see logins and rules, not [this] or a[0](";
        assert_eq!(without_links(doc), expected);
        assert_eq!(without_links("nothing"), "nothing");
    }
}
