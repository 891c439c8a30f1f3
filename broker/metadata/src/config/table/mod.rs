//! The single definition of every setting: name, kind, default and description. Lookup and
//! validation (`config::validate`), the typed fields that code reads, `tidelog config show`,
//! DescribeConfigs and `docs/reference/configuration.md` are all derived from these tables. Broker
//! settings are in [`read_only`] or, if they can change at runtime, in [`dynamic`]. [`entries`]
//! describes the syntax of an entry.

pub mod client_metrics;
pub mod dynamic;
pub mod entries;
pub mod group;
pub mod read_only;
mod synonyms;
pub mod topic;

pub use client_metrics::CLIENT_METRICS;
pub use dynamic::DynamicValues;
pub use entries::broker_name;
pub use group::{GROUP, GroupValues};
pub use read_only::FixedValues;
pub use synonyms::coarser_synonyms;
pub use topic::{TOPIC, TopicValues};

use dynamic::DYNAMIC;
use read_only::FIXED;

/// Broker settings, sorted by name.
pub const BROKER: &[Setting] = &entries::merged::<{ FIXED.len() + DYNAMIC.len() }>(FIXED, DYNAMIC);

/// The values that a setting accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Text,
    /// Text that is never displayed: a password, or anything that only this broker may know.
    Secret,
    Bool,
    /// Inclusive bounds.
    Int(i64, i64),
    /// This number, or one within these bounds.
    IntOr(i64, i64, i64),
    /// From 0 to 1.
    Double,
    /// A number above 0, with or without a fraction.
    Number,
    /// One of these words.
    Word(&'static [&'static str]),
    /// Any of these words, comma-separated; may be empty.
    Words(&'static [&'static str]),
    /// At least one of these words, comma-separated.
    SomeWords(&'static [&'static str]),
    /// Comma-separated `IP:COUNT` pairs; may be empty.
    Counts,
    /// A bind address.
    Listener,
    /// Comma-separated bind addresses as `NAME://HOST:PORT`; a single address needs no name.
    Listeners,
    /// Advertised addresses, in the same syntax; may be empty.
    Advertised,
    /// Any words, comma-separated; may be empty.
    List,
    /// Comma-separated replicas as `PARTITION:BROKER`, or `*` for all; may be empty.
    Replicas,
    /// A topic name; may be empty.
    Topic,
    /// A share group's offset reset strategy.
    OffsetReset,
    /// A value of this kind that is restricted to one value, and the reason.
    Only(&'static Kind, &'static str, &'static str),
}

impl Kind {
    /// Whether items can be appended to and subtracted from a value.
    pub fn is_list(self) -> bool {
        matches!(
            self,
            Kind::Words(_) | Kind::SomeWords(_) | Kind::List | Kind::Replicas
        )
    }
}

/// When a setting can be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only in the broker's startup configuration; a change requires a restart.
    Static,
    /// Also at runtime, for one broker or all brokers.
    Dynamic,
}

/// A broker setting.
#[derive(Debug, Clone, Copy)]
pub struct Setting {
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub scope: Scope,
    pub doc: &'static str,
}

/// A setting of a topic, a group or a subscription, with the broker setting that provides its
/// default, if any.
#[derive(Debug, Clone, Copy)]
pub struct TopicSetting {
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub broker: Option<&'static str>,
    pub doc: &'static str,
}

const I32: Kind = Kind::Int(i32::MIN as i64, i32::MAX as i64);
const COUNT: Kind = Kind::Int(1, i32::MAX as i64);
/// A delivery count limit; -1 means unlimited.
const DELIVERIES: Kind = Kind::IntOr(-1, 1, i16::MAX as i64);
const POSITIVE: Kind = Kind::Int(1, i64::MAX);
const NOT_NEGATIVE: Kind = Kind::Int(0, i64::MAX);
const OR_NONE: Kind = Kind::Int(-1, i64::MAX);
const BUFFER_BYTES: Kind = Kind::Int(524_288, i32::MAX as i64);
const CODECS: Kind = Kind::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]);
const TIMESTAMPS: Kind = Kind::Word(&["CreateTime", "LogAppendTime"]);
const SUBJECT_STRATEGIES: Kind = Kind::Word(&[
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
]);
const CLEANUP: Kind = Kind::Words(&["delete", "compact"]);
const TOPIC_CLEANUP: Kind = Kind::Words(&["delete", "compact", "consumed"]);
const GZIP_LEVEL: Kind = Kind::IntOr(-1, 1, 9);
const LZ4_LEVEL: Kind = Kind::Int(1, 17);
const ZSTD_LEVEL: Kind = Kind::Int(-131_072, 22);
const NEVER_UNCLEAN: Kind = Kind::Only(
    &Kind::Bool,
    "false",
    "a replica that lacks acknowledged records is never elected leader",
);
const NO_RECORD_LIMIT: Kind = Kind::Only(
    &Kind::Int(1, 2_147_483_639),
    "2147483639",
    "individual records have no separate size limit",
);
/// A retention, or -2 for the same as the total retention.
const LOCAL_RETENTION: Kind = Kind::Int(-2, i64::MAX);
/// The class names of Kafka's ACL authorizer, since and before 3.3.
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const ACL_AUTHORIZER: &str = "kafka.security.authorizer.AclAuthorizer";
const STORES: Kind = Kind::Word(&["JKS", "PKCS12", "PEM"]);
const PEER_PROTOCOLS: Kind = Kind::Word(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]);
