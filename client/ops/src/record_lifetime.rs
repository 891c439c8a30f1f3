//! The settings that decide which records a topic keeps. Whatever moves a topic to another cluster must
//! carry their effective values, because the defaults of that cluster could delete the records.

pub const RETENTION_MS: &str = "retention.ms";
pub const CLEANUP_POLICY: &str = "cleanup.policy";

pub struct Setting {
    pub name: &'static str,
    /// The broker setting from which a topic inherits it.
    pub broker_name: &'static str,
    /// The value in an unconfigured cluster, of Tidelog or of Apache Kafka.
    pub built_in: &'static str,
}

const fn setting(name: &'static str, broker_name: &'static str, built_in: &'static str) -> Setting {
    Setting {
        name,
        broker_name,
        built_in,
    }
}

pub static SETTINGS: [Setting; 5] = [
    setting(RETENTION_MS, "log.retention.ms", "604800000"),
    setting("retention.bytes", "log.retention.bytes", "-1"),
    setting(CLEANUP_POLICY, "log.cleanup.policy", "delete"),
    setting(
        "min.compaction.lag.ms",
        "log.cleaner.min.compaction.lag.ms",
        "0",
    ),
    setting(
        "delete.retention.ms",
        "log.cleaner.delete.retention.ms",
        "86400000",
    ),
];

/// Finds a setting by the name that it has on a topic.
pub fn find(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.name == name)
}

/// If the value limits what a topic keeps, returns the one that keeps everything.
///
/// An inherited limit spares the unfinished jobs of the topic's queue, and a topic's own limit does not.
/// The copy of such a topic must therefore not get an inherited limit as its own.
pub fn without_limit(name: &str, value: &str) -> Option<&'static str> {
    match name {
        RETENTION_MS | "retention.bytes" if !value.starts_with('-') => Some("-1"),
        CLEANUP_POLICY if value.contains("compact") => Some(""),
        _ => None,
    }
}

/// The value that the copy of a queue's topic must set, if its source inherits `value`, and the copy
/// would inherit `default`. Returns `None` if that default keeps all that the source keeps.
pub fn for_queue_topic<'a>(name: &str, value: &'a str, default: &str) -> Option<&'a str> {
    let Some(unlimited) = without_limit(name, value) else {
        return Some(value);
    };
    // A negative limit is unlimited.
    let limit = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
    let deletes_more = match name {
        CLEANUP_POLICY => default.contains("delete") && !value.contains("delete"),
        _ => limit(default) < limit(value),
    };
    deletes_more.then_some(unlimited)
}
