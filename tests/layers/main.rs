//! Checks the structure that docs/internals/architecture.md describes: which crates may depend on
//! which, and that imports within `broker` and `replication` go from higher layers to lower ones.

mod imports;
mod state;

use imports::{Graph, Module};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The most files that may import each other in a cycle.
const CYCLE_FILES_MAX: usize = 15;

/// The top-level modules of each crate, lowest first. A module may import only earlier ones. The
/// crates without a list consist of one layer.
const BROKER: &[(&str, Option<&str>)] = &[
    ("broker/metadata", Some("platform background blocking escape log_levels re2 sorted api_error topic_name acl config
        metadata own_topics settings")),
    ("broker/cluster", Some("memory security data_dir start_error remote cluster rpc controller quotas budget listeners audit
        connections partitions formation health")),
    ("broker/coordinator", None),
    ("broker/queues", None),
    ("broker/services", Some("shares producer_states housekeeping tiering recovery scrub stats metrics telemetry traces produce
        dead_letters state_topic usage broker audit_topic erasure inspection")),
    ("broker/kafka", None),
    ("broker/messaging-core", None),
    ("broker", Some("exposition rpc_handlers frontend http adapters start")),
];
const REPLICATION: &str = "
    ids error tasks host file_lock open_files slices waiters remote_reader replica_dir state_files status raft copies lineage
    connectivity transport journal_volume config catch_up group partition registry leadership rebuild forced node";

/// The folders whose crates the crates of each folder may depend on. The first match applies.
const CRATES: &[(&str, &[&str])] = &[
    ("proto", &["proto"]),
    ("storage", &["proto"]),
    ("replication", &["proto", "storage"]),
    ("broker/budget", &[]),
    ("broker/api", &["proto", "broker/budget"]),
    (
        "broker/messaging",
        &["proto", "broker/api", "broker/budget"],
    ),
    ("broker", &["proto", "storage", "replication", "broker"]),
    ("client", &["proto", "client"]),
    ("frontends/push", &["proto"]),
    ("frontends/websocket", &["proto"]),
    (
        "frontends/adapters",
        &[
            "proto",
            "broker/api",
            "broker/messaging",
            "frontends/adapters/amqp-base",
            "frontends/push",
            "frontends/websocket",
        ],
    ),
    (
        "frontends",
        &[
            "proto",
            "client",
            "broker/api",
            "broker/messaging",
            "frontends/push",
        ],
    ),
    ("cli/commands", &["proto", "client"]),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn check_layers(directory: &str, layers: Option<&str>) {
    let layer = |module: &Module| {
        let position = layers?
            .split_whitespace()
            .position(|name| name == module[0]);
        assert!(
            position.is_some(),
            "add {} to the layers of {directory}",
            module[0]
        );
        position
    };
    let graph = imports::graph(&root().join(directory).join("src"));
    assert!(graph.values().flatten().count() > graph.len() / 2);
    let mut upward = Vec::new();
    for (from, imported) in graph.iter().filter(|(from, _)| !from.is_empty()) {
        for to in imported.iter().filter(|to| !to.is_empty()) {
            if layer(to) > layer(from) {
                upward.push(format!("{} imports {}", from.join("::"), to.join("::")));
            }
        }
    }
    assert!(
        upward.is_empty(),
        "upward imports in {directory}: {upward:#?}"
    );
    let cycle = largest_cycle(&graph);
    assert!(
        cycle.len() <= CYCLE_FILES_MAX,
        "import cycle in {directory}: {cycle:?}"
    );
}

fn largest_cycle(graph: &Graph) -> Vec<&Module> {
    let reachable = |start: &Module| {
        let mut seen = BTreeSet::new();
        let mut pending: Vec<&Module> = graph[start].iter().collect();
        while let Some(module) = pending.pop() {
            if seen.insert(module) {
                pending.extend(&graph[module]);
            }
        }
        seen
    };
    let reached: Vec<_> = graph.keys().map(|m| (m, reachable(m))).collect();
    let cycle_of = |(module, from_module): &(&Module, BTreeSet<&Module>)| {
        let members = reached.iter().filter(|(other, from_other)| {
            from_module.contains(other) && from_other.contains(module)
        });
        members.map(|(other, _)| *other).collect::<Vec<_>>()
    };
    let cycles = reached.iter().map(cycle_of);
    cycles.max_by_key(Vec::len).unwrap_or_default()
}

#[test]
fn the_modules_of_the_broker_are_layered() {
    for (directory, layers) in BROKER {
        check_layers(directory, *layers);
    }
}

#[test]
fn the_parts_of_the_broker_use_only_those_below_them() {
    let package = |directory: &str| format!("tidelog-{}", directory.replace('/', "-"));
    for (level, (directory, _)) in BROKER.iter().enumerate() {
        let used = dependencies(Path::new(directory));
        let above = BROKER[level..].iter().map(|(other, _)| *other);
        // The two protocol crates are on the same level.
        let beside = (*directory == "broker/messaging-core").then_some("broker/kafka");
        for other in above.chain(beside) {
            assert!(
                !used.contains(&package(other)),
                "{directory} must not depend on {other}"
            );
        }
    }
}

#[test]
fn no_module_file_stands_beside_its_folder() {
    fn visit(folder: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("a directory entry").path();
            if path.is_dir() {
                found.extend(Some(path.with_extension("rs")).filter(|file| file.exists()));
                visit(&path, found);
            }
        }
    }
    let mut found = Vec::new();
    for (_, directory) in workspace_crates() {
        visit(&root().join(directory).join("src"), &mut found);
    }
    visit(&root().join("cli"), &mut found);
    assert!(
        found.is_empty(),
        "move each to mod.rs in its folder: {found:#?}"
    );
}

#[test]
fn the_modules_of_replication_are_layered() {
    check_layers("replication", Some(REPLICATION));
}

/// The names and folders of the crates that the workspace's manifest offers as dependencies.
fn workspace_crates() -> Vec<(String, PathBuf)> {
    let workspace = fs::read_to_string(root().join("Cargo.toml")).expect("the workspace manifest");
    // Lines such as `tidelog-net = { path = "proto/net", … }`.
    workspace
        .lines()
        .filter_map(|line| line.split_once(" = { path = \""))
        .filter_map(|(name, rest)| Some((name.to_owned(), rest.split('"').next()?.into())))
        .collect()
}

/// The names of a crate's dependencies, without those of its tests.
fn dependencies(directory: &Path) -> Vec<String> {
    let manifest =
        fs::read_to_string(root().join(directory).join("Cargo.toml")).expect("a manifest");
    let sections = manifest.split("\n[");
    let lines = sections
        .filter(|section| section.starts_with("dependencies]"))
        .flat_map(str::lines);
    lines
        .filter_map(|line| line.split(['.', ' ']).next())
        .map(str::to_owned)
        .collect()
}

#[test]
fn crates_depend_only_on_lower_folders() {
    let crates = workspace_crates();
    assert!(crates.len() > CRATES.len());
    for (name, path) in &crates {
        let Some((_, allowed)) = CRATES.iter().find(|(dir, _)| path.starts_with(dir)) else {
            continue;
        };
        for dependency in dependencies(path) {
            if let Some((_, used)) = crates.iter().find(|(name, _)| *name == dependency) {
                let is_allowed = allowed.iter().any(|dir| used.starts_with(dir));
                assert!(is_allowed, "{name} must not depend on {dependency}");
            }
        }
    }
}
