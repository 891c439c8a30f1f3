//! Log levels of this process, adjustable at runtime. Loggers are `tracing` targets: module paths,
//! each including its submodules. `tracing` matches targets by prefix, so `tidelog_broker` also
//! includes the crates whose names begin with it.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use tracing::level_filters::LevelFilter;

/// Kafka's name for the root logger.
pub const ROOT: &str = "root";

/// The loggers that are always listed. Loggers below them can be added by name.
const LOGGERS: &[&str] = &[
    ROOT,
    "openraft",
    "tidelog",
    "tidelog_broker",
    "tidelog_broker_cluster",
    "tidelog_broker_coordinator",
    "tidelog_broker_kafka",
    "tidelog_broker_messaging_core",
    "tidelog_broker_metadata",
    "tidelog_broker_queues",
    "tidelog_broker_services",
    "tidelog_replication",
    "tidelog_replication::transport",
    "tidelog_storage",
];

/// Installs a `tracing` filter.
type Apply = dyn Fn(&str) -> Result<(), String> + Send + Sync;

/// The levels of all loggers.
pub struct LogLevels {
    /// The filter that the process started with.
    filter: String,
    /// Levels changed since startup, by logger.
    overrides: Mutex<BTreeMap<String, LevelFilter>>,
    apply: Box<Apply>,
}

/// Logging is process-wide, even if the process runs several brokers.
static GLOBAL: OnceLock<LogLevels> = OnceLock::new();

/// Makes the log levels of this process adjustable. Call it at startup.
pub fn install(levels: LogLevels) {
    let _ = GLOBAL.set(levels);
}

/// The log levels of this process, if they are adjustable.
pub fn global() -> Option<&'static LogLevels> {
    GLOBAL.get()
}

impl LogLevels {
    /// `filter` is the active filter, and `apply` replaces it.
    pub fn new(
        filter: &str,
        apply: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static,
    ) -> LogLevels {
        LogLevels {
            filter: filter.to_owned(),
            overrides: Mutex::default(),
            apply: Box::new(apply),
        }
    }

    /// Whether `logger` is a known logger or a path below one.
    pub fn exists(logger: &str) -> bool {
        let is_path = |c: char| c.is_ascii_alphanumeric() || "_:".contains(c);
        let is_below = |known: &&str| match logger.strip_prefix(known) {
            Some("") => true,
            Some(rest) => rest.len() > 2 && rest.starts_with("::"),
            None => false,
        };
        logger.chars().all(is_path) && LOGGERS.iter().any(is_below)
    }

    /// Lists every logger with its effective level.
    pub fn all(&self) -> Vec<(String, LevelFilter)> {
        let set = self.overrides.lock();
        let mut levels = levels_of(&self.filter);
        levels.extend(set.iter().map(|(l, level)| (l.clone(), *level)));
        let mut loggers: Vec<String> = LOGGERS.iter().map(|l| (*l).to_owned()).collect();
        loggers.extend(set.keys().cloned());
        loggers.sort();
        loggers.dedup();
        let level_of = |logger: String| {
            // The longest matching prefix wins, as in `tracing`.
            let above = levels
                .iter()
                .filter(|(l, _)| logger.starts_with(l.as_str()));
            let nearest = above.max_by_key(|(l, _)| l.len());
            let level = nearest.map(|(_, level)| level).or(levels.get(ROOT));
            let level = level.copied().unwrap_or(LevelFilter::OFF);
            (logger, level)
        };
        loggers.into_iter().map(level_of).collect()
    }

    /// Sets levels. `None` restores a logger's initial level.
    ///
    /// # Errors
    /// Fails if the resulting filter is invalid. No level is changed.
    pub fn change(
        &self,
        changes: impl IntoIterator<Item = (String, Option<LevelFilter>)>,
    ) -> Result<(), String> {
        let mut set = self.overrides.lock();
        let mut next = set.clone();
        for (logger, level) in changes {
            match level {
                Some(level) => next.insert(logger, level),
                None => next.remove(&logger),
            };
        }
        let mut filter = self.filter.clone();
        for (logger, level) in &next {
            let level = level.to_string().to_lowercase();
            // The last directive for a logger wins.
            filter += &match logger.as_str() {
                ROOT => format!(",{level}"),
                logger => format!(",{logger}={level}"),
            };
        }
        (self.apply)(&filter)?;
        *set = next;
        Ok(())
    }
}

/// Parses the logger levels of a filter, ignoring span directives.
fn levels_of(filter: &str) -> BTreeMap<String, LevelFilter> {
    let parts = filter.split(',').map(str::trim);
    let parts = parts.filter(|part| !part.is_empty() && !part.contains('['));
    let level = |part: &str| match (part.split_once('='), part.parse()) {
        (Some((logger, level)), _) => Some((logger.to_owned(), level.parse().ok()?)),
        (None, Ok(level)) => Some((ROOT.to_owned(), level)),
        (None, Err(_)) => Some((part.to_owned(), LevelFilter::TRACE)),
    };
    parts.filter_map(level).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::path::Path;
    use std::sync::Arc;

    fn level(levels: &LogLevels, logger: &str) -> Option<LevelFilter> {
        let mut all = levels.all().into_iter();
        all.find(|(l, _)| l == logger).map(|(_, level)| level)
    }

    #[test]
    fn levels_are_set_and_reset() {
        let applied = Arc::new(Mutex::new(String::new()));
        let seen = applied.clone();
        let levels = LogLevels::new("info,openraft=off,tidelog_broker=warn", move |filter| {
            if filter.contains("trace") {
                return Err("not that much".to_owned());
            }
            *seen.lock() = filter.to_owned();
            Ok(())
        });
        assert_eq!(level(&levels, ROOT), Some(LevelFilter::INFO));
        assert_eq!(level(&levels, "openraft"), Some(LevelFilter::OFF));
        assert_eq!(
            level(&levels, "tidelog_broker_kafka"),
            Some(LevelFilter::WARN)
        );
        assert_eq!(level(&levels, "tidelog_storage"), Some(LevelFilter::INFO));

        let deep = "tidelog_broker_kafka::api";
        let changes = [
            (ROOT.to_owned(), Some(LevelFilter::ERROR)),
            (deep.to_owned(), Some(LevelFilter::DEBUG)),
        ];
        levels.change(changes).expect("set");
        assert_eq!(
            *applied.lock(),
            "info,openraft=off,tidelog_broker=warn,error,tidelog_broker_kafka::api=debug"
        );
        assert_eq!(level(&levels, "tidelog_storage"), Some(LevelFilter::ERROR));
        assert_eq!(level(&levels, deep), Some(LevelFilter::DEBUG));
        assert_eq!(
            level(&levels, "tidelog_broker_kafka"),
            Some(LevelFilter::WARN)
        );

        let result = levels.change([("tidelog".to_owned(), Some(LevelFilter::TRACE))]);
        assert_eq!(result, Err("not that much".to_owned()));
        levels.change([(deep.to_owned(), None)]).expect("reset");
        assert_eq!(level(&levels, deep), None);
        assert_eq!(level(&levels, ROOT), Some(LevelFilter::ERROR));
    }

    #[test]
    fn every_crate_of_the_broker_is_a_logger() {
        let broker = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut checked = 0;
        for entry in fs::read_dir(broker).expect("the broker's directory") {
            let manifest = entry.expect("an entry").path().join("Cargo.toml");
            let manifest = fs::read_to_string(manifest).unwrap_or_default();
            let mut lines = manifest.lines();
            let part = lines.find_map(|line| line.strip_prefix("name = \"tidelog-broker-"));
            // The front ends share `tidelog-broker-api` with the broker.
            if let Some(part) = part.filter(|part| *part != "api\"") {
                let part = part.trim_end_matches('"').replace('-', "_");
                let logger = format!("tidelog_broker_{part}");
                assert!(LOGGERS.contains(&logger.as_str()), "{logger}");
                checked += 1;
            }
        }
        assert!(checked > 5, "{checked}");
    }

    #[test]
    fn only_tidelog_modules_are_loggers() {
        for logger in [
            "root",
            "tidelog",
            "openraft",
            "tidelog_storage::log::mod",
            "tidelog_broker_kafka::api",
        ] {
            assert!(LogLevels::exists(logger), "{logger}");
        }
        for logger in [
            "",
            "kafka.server.KafkaApis",
            "tidelog_storage::",
            "tidelog=1,x",
            "roots",
        ] {
            assert!(!LogLevels::exists(logger), "{logger}");
        }
    }
}
