//! Reads and changes the attributes of queues. The attributes that the core acts on are also stored
//! as the queue's settings.

use super::address;
use super::redrive::{self, RedrivePolicy};
use crate::append::is_fifo;
use crate::context::{Call, Config};
use crate::error::{Error, Result};
use crate::message::MESSAGE_BYTES_MAX;
use crate::stored::{Stored, Texts, boolean};
use crate::tls_policy::{self, Service};
use crate::wire::object;
use serde_json::Value as Json;
use tidelog_messaging::catalog::{Queue, QueueSettings};
use tidelog_values::clock::now_ms;

pub const DELAY_MAX_SECONDS: u32 = 900;
pub const VISIBILITY_DEFAULT_SECONDS: u32 = 30;
pub const VISIBILITY_MAX_SECONDS: u32 = 12 * 60 * 60;
pub const WAIT_MAX_SECONDS: u32 = 20;
const RETENTION_MAX_SECONDS: u32 = 14 * 24 * 60 * 60;

const COUNTS: [&str; 3] = [
    "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesNotVisible",
    "ApproximateNumberOfMessagesDelayed",
];
const FIFO_DEFAULTS: [(&str, &str); 3] = [
    ("ContentBasedDeduplication", "false"),
    ("DeduplicationScope", "queue"),
    ("FifoThroughputLimit", "perQueue"),
];
/// The attributes that are absent until they are set.
const OPTIONAL: [&str; 6] = [
    "FifoQueue",
    "KmsDataKeyReusePeriodSeconds",
    "KmsMasterKeyId",
    "Policy",
    "RedriveAllowPolicy",
    "RedrivePolicy",
];

fn unknown(name: &str) -> Error {
    Error::new("InvalidAttributeName", format!("Unknown Attribute {name}."))
}

fn invalid(name: &str) -> Error {
    Error::new(
        "InvalidAttributeValue",
        format!("Invalid value for the parameter {name}."),
    )
}

/// Validates an attribute, and returns its value as it is stored. The empty text removes the
/// attribute.
fn canonical(config: &Config, is_fifo: bool, name: &str, value: &str) -> Result<String> {
    let number = |low: u32, high: u32| {
        let number = value
            .parse()
            .ok()
            .filter(|number| (low..=high).contains(number));
        number.map(|number: u32| number.to_string())
    };
    let one_of = |all: [&str; 2]| all.contains(&value).then(|| value.to_owned());
    let unchanged = |()| Some(value.to_owned());
    let value = match name {
        "FifoQueue" if boolean(value) != Some(is_fifo.to_string()) => None,
        "FifoQueue" => Some(if is_fifo { "true" } else { "" }.to_owned()),
        _ if value.is_empty() && OPTIONAL.contains(&name) => Some(String::new()),
        "DelaySeconds" => number(0, DELAY_MAX_SECONDS),
        "MaximumMessageSize" => number(1024, MESSAGE_BYTES_MAX),
        "MessageRetentionPeriod" => number(60, RETENTION_MAX_SECONDS),
        "ReceiveMessageWaitTimeSeconds" => number(0, WAIT_MAX_SECONDS),
        "VisibilityTimeout" => number(0, VISIBILITY_MAX_SECONDS),
        "Policy" => tls_policy::denied_actions(value).map(|_| unchanged(()))?,
        "RedrivePolicy" => Some(RedrivePolicy::parse(value)?.text),
        "RedriveAllowPolicy" => redrive::check_allow_policy(value).map(unchanged)?,
        "KmsDataKeyReusePeriodSeconds" => number(60, 86_400),
        "KmsMasterKeyId" => config.check_encryption(name).map(unchanged)?,
        "SqsManagedSseEnabled" => {
            if value.eq_ignore_ascii_case("true") {
                config.check_encryption(name)?;
            }
            boolean(value)
        }
        "ContentBasedDeduplication" if is_fifo => boolean(value),
        "DeduplicationScope" if is_fifo => one_of(["queue", "messageGroup"]),
        "FifoThroughputLimit" if is_fifo => one_of(["perQueue", "perMessageGroupId"]),
        _ => return Err(unknown(name)),
    };
    value.ok_or_else(|| invalid(name))
}

/// Validates the attributes that the request sets for this queue, and returns them.
pub async fn requested(call: &Call<'_>, queue: &str, is_fifo: bool) -> Result<Texts> {
    let mut all = Texts::new();
    for (name, value) in call.input.text_map("Attributes")? {
        all.insert(
            name.to_owned(),
            canonical(call.config, is_fifo, name, value)?,
        );
        if name == "RedrivePolicy" && !value.is_empty() {
            RedrivePolicy::parse(value)?
                .check_target(call, queue, is_fifo)
                .await?;
        }
    }
    Ok(all)
}

pub fn apply(
    call: &Call,
    requested: &Texts,
    stored: &mut Stored,
    settings: &mut QueueSettings,
) -> Result<()> {
    for (name, value) in requested {
        let ms = value
            .parse::<u32>()
            .ok()
            .map(|seconds| u64::from(seconds) * 1000);
        match &**name {
            "DelaySeconds" => settings.delay_ms = ms.filter(|ms| *ms > 0),
            "MessageRetentionPeriod" => settings.message_ttl_ms = ms,
            "RedrivePolicy" => {
                redrive::apply(value, settings)?;
                stored.set(name, value);
            }
            "Policy" => {
                stored.set(name, value);
                call.apply_policy(Service::Sqs, stored)?;
            }
            _ => stored.set(name, value),
        }
    }
    if stored.get("FifoThroughputLimit") == "perMessageGroupId"
        && stored.get("DeduplicationScope") != "messageGroup"
    {
        return Err(invalid("FifoThroughputLimit"));
    }
    stored.set("LastModifiedTimestamp", &(now_ms() / 1000).to_string());
    Ok(())
}

/// Returns the attributes of a queue with their defaults, even for a queue that another protocol
/// has declared.
pub fn configured(queue: &Queue) -> Stored {
    let (mut stored, settings) = (Stored::of(queue), &queue.definition.settings);
    let seconds =
        |ms: Option<u64>, default: u32| ms.map_or(default.into(), |ms| ms / 1000).to_string();
    let defaults = [
        ("CreatedTimestamp", "0"),
        ("DelaySeconds", &seconds(settings.delay_ms, 0)),
        ("LastModifiedTimestamp", "0"),
        ("MaximumMessageSize", &MESSAGE_BYTES_MAX.to_string()),
        (
            "MessageRetentionPeriod",
            &seconds(settings.message_ttl_ms, RETENTION_MAX_SECONDS),
        ),
        ("ReceiveMessageWaitTimeSeconds", "0"),
        ("SqsManagedSseEnabled", "false"),
        ("VisibilityTimeout", &VISIBILITY_DEFAULT_SECONDS.to_string()),
    ];
    stored.add_defaults(&defaults);
    if is_fifo(queue) {
        stored.add_defaults(&FIFO_DEFAULTS);
    }
    stored
}

pub async fn get(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    let names = call.input.texts("AttributeNames")?;
    let is_wanted = |name: &str| names.contains(&"All") || names.contains(&name);
    let mut all = configured(&queue);
    all.set("QueueArn", &call.config.arn("sqs", &queue.definition.name));
    if COUNTS.into_iter().any(is_wanted) {
        let counts = call.core.count(&queue, false).await?;
        for (name, count) in COUNTS
            .into_iter()
            .zip([counts.ready, counts.leased, counts.delayed])
        {
            all.set(name, &count.to_string());
        }
    }
    for &name in &names {
        let may_be_absent = name == "All"
            || OPTIONAL.contains(&name)
            || FIFO_DEFAULTS.iter().any(|(fifo, _)| *fifo == name);
        if all.get(name).is_empty() && !may_be_absent {
            return Err(unknown(name));
        }
    }
    let wanted = all
        .attributes
        .into_iter()
        .filter(|(name, _)| is_wanted(name));
    Ok(object([("Attributes", wanted.collect())]))
}

pub async fn set(call: &Call<'_>) -> Result<Json> {
    let queue = address::of_request(call).await?;
    let requested = requested(call, &queue.definition.name, is_fifo(&queue)).await?;
    call.update(queue, &|stored, settings| {
        apply(call, &requested, stored, settings)
    })
    .await?;
    Ok(Json::Null)
}
