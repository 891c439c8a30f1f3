//! The remedies that runbooks and messages recommend work, and errors name their causes.

use anyhow::{Result, ensure};
use std::fs;
use std::path::Path;
use tempfile::TempDir;
use tidelog_client::{Admin, ClientConfig, Consumer, ConsumerConfig, GroupConfig};
use tidelog_tests::{Cluster, ClusterOptions, dev, wait};

use super::RECOVERY_TIMEOUT;

const MIB: u64 = 1 << 20;

async fn start() -> Result<Cluster> {
    let settings = ["log.retention.check.interval.ms", "log.cleaner.backoff.ms"];
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: Vec::from(settings.map(|name| (name.to_owned(), "100".to_owned()))),
        ..ClusterOptions::default()
    })
    .await
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn write(dir: &TempDir, name: &str, text: &str) -> Result<String> {
    let path = dir.path().join(name);
    fs::write(&path, text)?;
    Ok(path.display().to_string())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_forced_reset_removes_stopped_static_members() -> Result<()> {
    let cluster = start().await?;
    cluster.command(&words("topic create orders --partitions 1"))?;
    cluster.command(&words("produce orders poison"))?;
    let client = ClientConfig::new(&cluster.bootstrap());
    let admin = Admin::new(client.clone()).await?;
    let modern = GroupConfig::new("modern").assigned_by_broker();
    for (name, group) in [("classic", GroupConfig::new("classic")), ("modern", modern)] {
        let config = ConsumerConfig::group(group.with_instance_id("stock-1"));
        let mut consumer = Consumer::new(client.clone(), config).await?;
        consumer.subscribe(["orders"]).await?;
        consumer.next_record().await?;
        consumer.close().await?;
        let reset = format!("group reset-offsets {name} --topic orders --to 0");
        let refusal = cluster.failing_command(&words(&format!("{reset} --execute")))?;
        ensure!(
            refusal.contains("--force") && refusal.contains("stock-1"),
            "{refusal}"
        );
        cluster.command(&words(&format!("{reset} --force")))?;
        assert_eq!(admin.describe_group(name).await?.members.len(), 1);
        cluster.command(&words(&format!("{reset} --force --execute")))?;
        assert_eq!(admin.describe_group(name).await?.members.len(), 0);
    }
    Ok(())
}

/// The sizes of the segments below a directory, as far as their paths have `name`.
fn segment_sizes(dir: &Path, name: &str) -> Vec<u64> {
    let mut sizes = Vec::new();
    for path in fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path())
    {
        if path.is_dir() {
            sizes.extend(segment_sizes(&path, name));
        } else if path.extension().is_some_and(|it| it == "log")
            && path.to_string_lossy().contains(name)
        {
            sizes.extend(path.metadata().map(|it| it.len()));
        }
    }
    sizes
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn retention_and_deletion_free_the_space_of_an_only_segment() -> Result<()> {
    let (mut cluster, dir) = (start().await?, TempDir::new()?);
    let lines = (0..2400).map(|number| format!("{number:010000}\n"));
    let file = write(&dir, "lines", &String::from_iter(lines))?;
    for (topic, options) in [
        ("limited", " --config retention.bytes=4MiB"),
        ("lowered", ""),
        ("trimmed", ""),
    ] {
        cluster.command(&words(&format!(
            "topic create {topic} --partitions 1{options}"
        )))?;
        cluster.command(&["produce", topic, "--file", &file])?;
    }
    let data = cluster.broker(1).data_dir.clone();
    ensure!(
        segment_sizes(&data, "limited-0")
            .iter()
            .all(|size| *size <= 2 * MIB)
    );
    assert_eq!(segment_sizes(&data, "lowered-0").len(), 1);
    cluster.command(&words("topic alter lowered --config retention.bytes=4MiB"))?;
    cluster.command(&words("topic delete-records trimmed --before -400"))?;
    for topic in ["limited-0", "lowered-0", "trimmed-0"] {
        wait::until(topic, RECOVERY_TIMEOUT, async || {
            Ok((segment_sizes(&data, topic).iter().sum::<u64>() < 7 * MIB).then_some(()))
        })
        .await?;
    }
    cluster.broker_mut(1).kill()?;
    cluster.restart(1).await?;
    for topic in ["limited", "lowered", "trimmed"] {
        let kept = cluster.command(&["consume", topic])?;
        let numbers: Vec<usize> = kept.lines().map(str::parse).collect::<Result<_, _>>()?;
        ensure!(
            numbers.len() >= 400,
            "{topic} has {} records",
            numbers.len()
        );
        ensure!(
            numbers == Vec::from_iter(2400 - numbers.len()..2400),
            "{topic} has a gap"
        );
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_command_names_its_quota() -> Result<()> {
    let cluster = start().await?;
    cluster.command(&words("quota set --client-defaults --changes 1"))?;
    // The first creation exceeds the quota by several seconds, for which the second waits.
    cluster.command(&words("topic create first --partitions 18"))?;
    let line = format!("topic create second --bootstrap {}", cluster.bootstrap());
    let errors = String::from_utf8(dev::run(&words(&line))?.stderr)?;
    ensure!(
        errors.contains("controller_mutation_rate") && !errors.contains("does not respond"),
        "{errors}"
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_refusal_of_a_file_names_its_cause_and_a_remedy_that_works() -> Result<()> {
    let (cluster, dir) = (crate::registry::cluster(1).await?, TempDir::new()?);
    let errors =
        |args: &[&str]| -> Result<String> { Ok(String::from_utf8(dev::run(args)?.stderr)?) };
    let kafka = "broker.id=1\nzookeeper.connect=localhost:2181\nlog.dirs=/var/lib/kafka\n";
    let kafka = write(&dir, "server.properties", kafka)?;
    ensure!(errors(&["config", "check", &kafka])?.contains("--set seed.brokers="));
    let checked = dev::run(&["config", "check", &kafka, "--set", "seed.brokers="])?;
    ensure!(
        String::from_utf8_lossy(&checked.stdout).contains("zookeeper.connect"),
        "{checked:?}"
    );

    let toml = write(&dir, "a.toml", "\nbroker.id =\u{a0}2\n")?;
    for error in [
        errors(&["config", "check", &toml])?,
        cluster.failing_command(&["apply", &toml])?,
    ] {
        ensure!(
            error.contains("column 12 has a no-break space (U+00A0)"),
            "{error}"
        );
    }

    let registry = format!("http://{}", cluster.broker(1).http);
    let schema = r#"{"type":"record","name":"R","fields":[{"name":"id","type":"int"}]}"#;
    let schema = write(&dir, "r.avsc", schema)?;
    cluster.command(&["schema", "register", "s", &schema, "--registry", &registry])?;
    for (text, remedy) in [
        ("{\n  \"id\": 1\n}\n", "--whole"),
        ("{\"id\": 1} {\"id\": 2}\n", "jq -c ."),
        ("[\n{\"id\": 1}\n]\n", "jq -c '.[]'"),
        ("[{\"id\": 1}]\n", "jq -c '.[]'"),
    ] {
        let file = write(&dir, "a.json", text)?;
        let error = cluster.failing_command(&[
            "produce",
            "t",
            "--schema",
            "s",
            "--registry",
            &registry,
            "--file",
            &file,
        ])?;
        ensure!(error.contains(remedy), "{error}");
    }
    Ok(())
}
