//! Runs the recorded commands of the latest release verbatim.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_tests::{Cluster, ClusterOptions};

use super::{Fixture, fixtures_dir, tiering};
use crate::mqtt::client::{self as mqtt, Client as _};
use crate::rest::receiver::{Receiver, status};
use crate::tour::{Step, cluster_and_dir, matches, run, steps};

/// The prefix of an error message in a manual page.
const ERROR_PREFIX: &str = "tidelog: ";
/// Messages that begin like an error, although their command succeeds.
const WARNINGS: [&str; 2] = ["it has 2 partitions, not 3", "topic \"copy\" did not exist"];

fn recorded(name: &str) -> PathBuf {
    fixtures_dir().join("programs/commands").join(name)
}

fn is_error(line: &str) -> bool {
    let message = line.strip_prefix(ERROR_PREFIX);
    message.is_some_and(|message| !WARNINGS.iter().any(|start| message.starts_with(start)))
}

/// Whether a printed value contains everything in the documented one. Objects may have additional
/// fields, and `…` matches anything.
pub(super) fn contains_documented(printed: &Value, documented: &Value) -> bool {
    match (printed, documented) {
        (Value::Object(printed), Value::Object(documented)) => {
            documented.iter().all(|(name, value)| {
                printed
                    .get(name)
                    .is_some_and(|found| contains_documented(found, value))
            })
        }
        (Value::Array(printed), Value::Array(documented)) => {
            printed.len() == documented.len()
                && printed
                    .iter()
                    .zip(documented)
                    .all(|(a, b)| contains_documented(a, b))
        }
        (_, Value::String(documented)) if documented == "…" => true,
        (Value::String(printed), Value::String(documented)) => matches(documented, printed),
        _ => printed == documented,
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
fn check_page(page: &str, at_least: usize, dir: &Path, bootstrap: &str) -> Result<()> {
    check_page_with(page, at_least, dir, bootstrap, &[])
}

/// Like [`check_page`], for a page whose commands need environment variables.
fn check_page_with(
    page: &str,
    at_least: usize,
    dir: &Path,
    bootstrap: &str,
    variables: &[(&str, String)],
) -> Result<()> {
    let export = |(name, value): &(&str, String)| format!("export {name}='{value}'; ");
    let exports: String = variables.iter().map(export).collect();
    let steps = steps(&fs::read_to_string(recorded(page))?);
    ensure!(steps.len() >= at_least, "only {} steps", steps.len());
    for Step { command, expected } in steps {
        let (succeeds, printed) = run(&format!("{exports}{command}"), dir, bootstrap)?;
        let report = || format!("`{command}` prints:\n{}", printed.join("\n"));
        let succeeded = !expected.iter().any(|line| is_error(line));
        ensure!(succeeds == succeeded, "succeeds: {succeeds}; {}", report());
        ensure!(printed.is_empty() == expected.is_empty(), report());
        if command.contains("--format") {
            ensure!(printed == expected, report());
        }
        let objects: Vec<Value> = printed.iter().filter_map(|line| json(line)).collect();
        for line in expected.iter().filter(|line| line.starts_with('{')) {
            let documented = json(line).with_context(|| format!("invalid JSON: {line}"))?;
            let is_present = objects
                .iter()
                .any(|object| contains_documented(object, &documented));
            ensure!(
                is_present,
                "{line}\nis documented but missing; {}",
                report()
            );
        }
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_released_tour_still_works() -> Result<()> {
    let (cluster, dir) = cluster_and_dir().await?;
    check_page("tour.md", 85, dir.path(), &cluster.bootstrap())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn json_output_keeps_its_released_fields() -> Result<()> {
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
    let dir = TempDir::new()?;
    let data = dir.path().join("tidelog-data");
    fs::create_dir(&data)?;
    symlink(&cluster.broker(1).data_dir, data.join("1"))?;
    check_page("json.md", 70, dir.path(), &cluster.bootstrap())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_released_messaging_commands_still_work() -> Result<()> {
    let (fixture, receiver) = (Fixture::unpack(7)?, Receiver::start(|_| status(200)).await?);
    let targets = format!("'{}'", receiver.address);
    let options = || {
        let settings = [
            ("delegation.token.secret.key", "'a shared secret'"),
            ("offsets.topic.num.partitions", "1"),
            ("rest.enable", "true"),
            ("schema.registry.enable", "true"),
            ("webhook.targets", &targets),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        ClusterOptions {
            brokers: 1,
            settings: settings.into(),
            listeners: &["amqp.management.listeners"],
            ..ClusterOptions::default()
        }
    };
    let mut tiered = options();
    let store = fixture.directory("store");
    tiered.settings.extend(tiering::broker_settings(&store));
    let [source, cluster] = Cluster::start_linked([options(), tiered]).await?;
    let broker = cluster.broker(1);
    let management = broker.listener("amqp.management.listeners")?;
    let variables = [
        ("TIDELOG_REGISTRY", format!("http://{}", broker.http)),
        ("TIDELOG_REST", format!("http://{}", broker.http)),
        ("MANAGEMENT", format!("http://{management}")),
        ("RECEIVER", receiver.url.clone()),
        ("SOURCE", source.bootstrap()),
        (
            "SOURCE_REGISTRY",
            format!("http://{}", source.broker(1).http),
        ),
    ];
    let (dir, bootstrap) = (TempDir::new()?, cluster.bootstrap());
    check_page_with("messaging.md", 83, dir.path(), &bootstrap, &variables)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_released_recovery_commands_still_work() -> Result<()> {
    let fixture = Fixture::unpack(8)?;
    let options = || {
        let settings = [
            ("offsets.topic.num.partitions", "1"),
            ("remote.storage.takeover.wait.ms", "0"),
            ("schema.registry.enable", "true"),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        ClusterOptions {
            brokers: 1,
            settings: settings.into(),
            listeners: &["amqp.management.listeners", "mqtt.listeners"],
            ..ClusterOptions::default()
        }
    };
    let mut tiered = options();
    let store = fixture.directory("former-store");
    tiered.settings.extend(tiering::broker_settings(&store));
    let [cluster, standby] = Cluster::start_linked([tiered, options()]).await?;
    let mut session = mqtt::connect(&cluster, 1, mqtt::persistent("sensor-17")).await?;
    session.disconnect().await?;
    let broker = cluster.broker(1);
    let management = broker.listener("amqp.management.listeners")?;
    let variables = [
        ("TIDELOG_REGISTRY", format!("http://{}", broker.http)),
        ("MANAGEMENT", format!("http://{management}")),
        ("STANDBY", standby.bootstrap()),
    ];
    let (dir, bootstrap) = (TempDir::new()?, cluster.bootstrap());
    check_page_with("recovery.md", 20, dir.path(), &bootstrap, &variables)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_released_operator_commands_still_work() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![("offsets.topic.num.partitions".into(), "1".into())],
        listeners: &["mqtt.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    let _session = mqtt::connect(&cluster, 1, mqtt::persistent("sensor-17")).await?;
    let broker = cluster.broker(1);
    let variables = [
        ("CONFIG", broker.config_path.display().to_string()),
        ("DATA", broker.data_dir.display().to_string()),
    ];
    let (dir, bootstrap) = (TempDir::new()?, cluster.bootstrap());
    check_page_with("running.md", 18, dir.path(), &bootstrap, &variables)?;
    cluster.broker_mut(1).stop().await?;
    check_page_with("stopped.md", 7, dir.path(), &bootstrap, &variables)?;
    cluster.restart(1).await?;
    super::v9::finished_report(&cluster).await?;
    check_page_with("held.md", 3, dir.path(), &bootstrap, &variables)
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_released_declaration_commands_still_work() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![("offsets.topic.num.partitions".into(), "1".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let dir = TempDir::new()?;
    fs::copy(recorded("shop.toml"), dir.path().join("shop.toml"))?;
    check_page("declarations.md", 15, dir.path(), &cluster.bootstrap())
}

#[test]
fn objects_may_gain_fields() {
    let documented = json(r#"{"name":"a…","at":…,"all":[{"n":1}]}"#).unwrap_or_default();
    let accepts =
        |printed: &str| contains_documented(&json(printed).unwrap_or_default(), &documented);
    assert!(accepts(
        r#"{"name":"ab","at":7,"all":[{"n":1,"m":2}],"more":0}"#
    ));
    assert!(!accepts(r#"{"name":"ab","all":[{"n":1}]}"#));
    assert!(!accepts(r#"{"name":"ab","at":7,"all":[{"n":2}]}"#));
    assert!(!accepts(r#"{"name":"b","at":7,"all":[{"n":1}]}"#));
}
