//! Runs the commands of the released manuals verbatim.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_tests::{Cluster, ClusterOptions};

use super::released;
use crate::tour::{Step, cluster_and_folder, matches, run, steps};

/// The prefix of an error message in a manual page.
const REFUSED: &str = "tidelog: ";
/// Messages that begin like an error, although their command succeeds.
const WARNINGS: [&str; 2] = ["it has 2 partitions, not 3", "there was no topic"];

fn is_error(line: &str) -> bool {
    let message = line.strip_prefix(REFUSED);
    message.is_some_and(|message| !WARNINGS.iter().any(|start| message.starts_with(start)))
}

/// Whether a printed value contains everything in the documented one. Objects may have additional
/// fields, and `…` matches anything.
fn has(printed: &Value, promised: &Value) -> bool {
    match (printed, promised) {
        (Value::Object(printed), Value::Object(promised)) => promised
            .iter()
            .all(|(name, value)| printed.get(name).is_some_and(|found| has(found, value))),
        (Value::Array(printed), Value::Array(promised)) => {
            printed.len() == promised.len() && printed.iter().zip(promised).all(|(a, b)| has(a, b))
        }
        (_, Value::String(promised)) if promised == "…" => true,
        (Value::String(printed), Value::String(promised)) => matches(promised, printed),
        _ => printed == promised,
    }
}

/// Parses a line of JSON in which `…` may stand for a value.
fn json(line: &str) -> Option<Value> {
    let quoted = line
        .replace(":…", ":\"…\"")
        .replace("[…", "[\"…\"")
        .replace(",…", ",\"…\"");
    let value = serde_json::from_str(&quoted).ok()?;
    line.starts_with('{').then_some(value)
}

/// Runs the commands of a released manual page. Each must succeed or fail as documented.
/// Machine-readable output must be preserved: every JSON object with all its fields, and `--format`
/// output exactly. Human-readable output may differ in wording and length, but must not disappear.
fn keeps(page: &str, at_least: usize, folder: &Path, bootstrap: &str) -> Result<()> {
    let steps = steps(&fs::read_to_string(released().join(page))?);
    ensure!(steps.len() >= at_least, "only {} steps", steps.len());
    for Step { command, expected } in steps {
        let (succeeds, printed) = run(&command, folder, bootstrap)?;
        let told = || format!("`{command}` prints:\n{}", printed.join("\n"));
        let succeeded = !expected.iter().any(|line| is_error(line));
        ensure!(succeeds == succeeded, "succeeds: {succeeds}; {}", told());
        ensure!(printed.is_empty() == expected.is_empty(), told());
        if command.contains("--format") {
            ensure!(printed == expected, told());
        }
        let objects: Vec<Value> = printed.iter().filter_map(|line| json(line)).collect();
        for line in expected.iter().filter(|line| line.starts_with('{')) {
            let promised = json(line).with_context(|| format!("invalid JSON: {line}"))?;
            let is_there = objects.iter().any(|object| has(object, &promised));
            ensure!(is_there, "{line}\nis documented but missing; {}", told());
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_of_older_manuals_do_what_they_did() -> Result<()> {
    let (cluster, folder) = cluster_and_folder().await?;
    keeps("cli.md", 40, folder.path(), &cluster.bootstrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_find_what_they_read() -> Result<()> {
    let (cluster, folder) = cluster_and_folder().await?;
    keeps("json.md", 36, folder.path(), &cluster.bootstrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tour_of_version_6_still_works() -> Result<()> {
    let (cluster, folder) = cluster_and_folder().await?;
    keeps("v6/cli.md", 85, folder.path(), &cluster.bootstrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_json_output_of_version_6_keeps_its_fields() -> Result<()> {
    let authorizer = "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'";
    let settings = [
        ("authorizer.class.name", authorizer),
        ("super.users", "'User:ANONYMOUS'"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: settings.into(),
        ..ClusterOptions::default()
    })
    .await?;
    let folder = TempDir::new()?;
    keeps("v6/json.md", 25, folder.path(), &cluster.bootstrap())
}

#[test]
fn objects_may_grow() {
    let promised = json(r#"{"name":"a…","at":…,"all":[{"n":1}]}"#).unwrap_or_default();
    let has = |printed: &str| has(&json(printed).unwrap_or_default(), &promised);
    assert!(has(
        r#"{"name":"ab","at":7,"all":[{"n":1,"m":2}],"more":0}"#
    ));
    assert!(!has(r#"{"name":"ab","all":[{"n":1}]}"#));
    assert!(!has(r#"{"name":"ab","at":7,"all":[{"n":2}]}"#));
    assert!(!has(r#"{"name":"b","at":7,"all":[{"n":1}]}"#));
}
