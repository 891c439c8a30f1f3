//! Loggers call the whole broker `tidelog_broker`, although its modules are in several crates. This
//! module finds the `tracing` target that such a name stands for.
//!
//! The name of each crate begins with `tidelog_broker`, and `tracing` matches targets by prefix, so
//! that name alone needs no translation.

const BROKER: &str = "tidelog_broker";

/// The crates, without the prefix [`BROKER`], and the modules that keep their names in them.
const MODULES: &[(&str, &str)] = &[
    (
        "metadata",
        "acl api_error background blocking config escape log_levels metadata own_topics platform re2 \
         settings sorted topic_name",
    ),
    (
        "cluster",
        "audit budget cluster connections controller data_dir formation health listeners memory \
         partitions quotas remote rpc security start_error",
    ),
    ("queues", "topic_logs"),
    (
        "services",
        "broker dead_letters housekeeping inspection metrics produce producer_states recovery \
         scrub shares state_topic stats telemetry tiering traces",
    ),
];

/// The crates that consist of one module, and the logger of that module. The first match applies.
const ROOTS: &[(&str, &str)] = &[
    ("coordinator", "coordinator"),
    ("queues", "queues"),
    ("messaging_core", "messaging"),
    ("kafka", "protocols::kafka"),
    ("kafka", "protocols"),
];

/// Returns the rest of `path` if it is `module` or a module below it.
fn below<'a>(path: &'a str, module: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(module)?;
    (rest.is_empty() || rest.starts_with("::")).then_some(rest)
}

/// Returns the target of `logger`, if it names a module in one of the broker's parts.
pub fn target_of(logger: &str) -> Option<String> {
    let path = logger.strip_prefix(BROKER)?.strip_prefix("::")?;
    let as_root = ROOTS
        .iter()
        .find_map(|(part, module)| Some(format!("{BROKER}_{part}{}", below(path, module)?)));
    as_root.or_else(|| {
        let has_path = |modules: &str| modules.split(' ').any(|m| below(path, m).is_some());
        let (part, _) = MODULES.iter().find(|(_, modules)| has_path(modules))?;
        Some(format!("{BROKER}_{part}::{path}"))
    })
}

/// Whether `logger` is a target in one of the broker's parts, as the lines of the log show it.
pub fn is_target(logger: &str) -> bool {
    let mut parts = MODULES.iter().chain(ROOTS);
    let is_in_part = parts.any(|(part, _)| below(logger, &format!("{BROKER}_{part}")).is_some());
    is_in_part && !logger.ends_with(':')
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::path::Path;

    /// Compares the tables with the crates beside this one.
    #[test]
    fn every_module_of_the_broker_has_its_logger() {
        let broker = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut checked = 0;
        for entry in fs::read_dir(broker).expect("the broker's folder") {
            let folder = entry.expect("an entry").path();
            let name = folder.file_name().expect("a name").to_string_lossy();
            let Ok(manifest) = fs::read_to_string(folder.join("Cargo.toml")) else {
                continue;
            };
            if ["api", "budget", "messaging"].contains(&&*name) {
                continue;
            }
            let package = format!("name = \"tidelog-broker-{name}\"");
            assert!(manifest.contains(&package), "{BROKER} must cover {name}");
            let part = name.replace('-', "_");
            assert!(is_target(&format!("{BROKER}_{part}")), "{part}");
            let root = ROOTS.iter().find(|(other, _)| *other == part);
            let logger = root.map_or(BROKER.to_owned(), |(_, root)| format!("{BROKER}::{root}"));
            for file in fs::read_dir(folder.join("src")).expect("sources") {
                let file = file.expect("an entry").path();
                let module = file.file_stem().expect("a name").to_string_lossy();
                if module != "lib" {
                    let target = target_of(&format!("{logger}::{module}"));
                    assert_eq!(target, Some(format!("{BROKER}_{part}::{module}")));
                    checked += 1;
                }
            }
        }
        assert!(checked > 50, "{checked}");
    }
}
