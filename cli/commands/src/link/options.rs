//! The options that several subcommands share, and the requests that they make.

use crate::units;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use tidelog_ops::link::{self, Action, LinkRequest};

#[derive(Debug, Args)]
pub struct Change {
    /// The link's name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    link: String,
    /// Only validate the change, and show the topics that it would affect
    #[arg(long)]
    dry_run: bool,
}

impl Change {
    pub fn request(&self, action: Action) -> LinkRequest {
        LinkRequest {
            is_dry_run: self.dry_run,
            ..link::request(action, &self.link)
        }
    }
}

#[derive(Debug, Args)]
pub struct Switch {
    #[command(flatten)]
    change: Change,
    /// Switch only this topic. Can be repeated
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// How long to wait for the switch
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = timeout_ms)]
    timeout: u32,
}

fn timeout_ms(text: &str) -> Result<u32, String> {
    match units::positive_seconds(text)? {
        seconds @ ..=86_400 => Ok(seconds as u32 * 1000),
        _ => Err("must be at most 24h".to_owned()),
    }
}

impl Switch {
    pub fn request(&self, action: Action) -> LinkRequest {
        LinkRequest {
            topics: self.topic.clone(),
            timeout_ms: self.timeout,
            ..self.change.request(action)
        }
    }
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub struct SkipAcls {
    /// Accept that this cluster has no authorizer, so that the source's ACLs restrict no client here
    #[arg(long)]
    pub skip_acls: bool,
}

#[derive(Debug, Default, PartialEq, Args)]
pub struct Settings {
    /// Mirror the topics whose whole name matches, including future ones
    #[arg(long, value_name = "REGEX", value_parser = NonEmptyStringValueParser::new())]
    topics: Option<String>,
    /// Copy the committed offsets of the groups whose whole name matches. Defaults to all groups
    #[arg(long, value_name = "REGEX")]
    groups: Option<String>,
    /// Copy the source's ACLs
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    acls: Option<bool>,
    /// Bytes per second that each broker copies at most; 0 removes the limit
    #[arg(long, value_name = "SIZE", value_parser = units::bytes)]
    throttle: Option<u64>,
    /// Replicas of new mirrors. Defaults to the source's but at least 3, as far as there are brokers
    #[arg(long, value_name = "N")]
    replication_factor: Option<u32>,
}

impl Settings {
    pub fn apply(&self, request: LinkRequest, source: Option<&str>) -> LinkRequest {
        LinkRequest {
            source: source.map(str::to_owned),
            topic_pattern: self.topics.clone(),
            group_pattern: self.groups.clone(),
            copies_acls: self.acls,
            throttle_bytes_per_second: self.throttle,
            replication_factor: self.replication_factor,
            ..request
        }
    }
}
