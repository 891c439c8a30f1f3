//! `tidelog topic`, `group lag` and `profile` with typical user input. The cases share one broker.

use std::fs;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_client::GroupConfig;
use tidelog_tests::client_suite::ground::{create, member, write};
use tidelog_tests::{Cluster, ClusterOptions, cluster, dev};

use super::operator_commands::{json, run, run_failing};

/// Runs a command that must succeed, and returns its stdout and stderr.
fn run_capturing(bootstrap: &str, args: &[&str]) -> Result<(String, String)> {
    let output = dev::run(&[args, &["--bootstrap", bootstrap]].concat())?;
    let stderr = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{args:?}: {stderr}");
    Ok((String::from_utf8(output.stdout)?, stderr))
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn topic_and_group_commands_accept_typical_input() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![
            ("group.initial.rebalance.delay.ms".into(), "0".into()),
            ("log.retention.hours".into(), "'2 weeks'".into()),
        ],
        ..ClusterOptions::default()
    })
    .await?;
    let bootstrap = cluster.bootstrap();
    config_values_accept_units(&bootstrap)?;
    if_not_exists_leaves_an_existing_topic_unchanged(&bootstrap)?;
    names_are_patterns_or_exact(&bootstrap)?;
    records_before_a_position_are_deleted(&bootstrap).await?;
    group_lag_is_reported(&bootstrap).await
}

fn config_values_accept_units(bootstrap: &str) -> Result<()> {
    let create = ["topic", "create", "units", "--config", "retention.ms=1d12h"];
    let (stdout, stderr) = run_capturing(bootstrap, &create)?;
    ensure!(stdout == "created topic units\n", "{stdout}");
    ensure!(
        stderr.contains("retention.ms=129600000 (1d12h)"),
        "{stderr}"
    );
    let alter = [
        "topic",
        "alter",
        "units",
        "--config",
        "segment.bytes=16 MiB",
    ];
    run(bootstrap, &alter)?;
    let configs = json(bootstrap, &["topic", "describe", "units"])?[0]["configs"].clone();
    let values = configs.as_array().context("settings")?.iter();
    let values: Vec<_> = values.map(|config| config["value"].clone()).collect();
    ensure!(values == ["129600000", "16777216"], "{configs}");

    let described = run(bootstrap, &["broker", "describe", "1"])?;
    let from_file = described
        .lines()
        .find(|line| line.starts_with("log.retention.hours"));
    ensure!(
        from_file.is_some_and(|line| line.contains(" 336 ")),
        "{described}"
    );
    let set = ["broker", "alter", "1", "--config", "message.max.bytes=2MB"];
    let (_, stderr) = run_capturing(bootstrap, &set)?;
    ensure!(
        stderr.contains("message.max.bytes=2000000 (2MB)"),
        "{stderr}"
    );
    let error = run_failing(
        bootstrap,
        &["topic", "alter", "units", "--config", "retention.ms=7x"],
    )?;
    ensure!(error.contains("7d or 1h30m"), "{error}");

    let too_many = [
        "topic",
        "alter",
        "units",
        "--config",
        "min.insync.replicas=5",
    ];
    let (_, stderr) = run_capturing(bootstrap, &too_many)?;
    ensure!(
        stderr.contains("has 1 replicas") && stderr.contains("min.insync.replicas=1`"),
        "{stderr}"
    );
    run(bootstrap, &["topic", "delete", "units"])?;
    Ok(())
}

fn if_not_exists_leaves_an_existing_topic_unchanged(bootstrap: &str) -> Result<()> {
    let create = [
        "topic",
        "create",
        "orders",
        "--if-not-exists",
        "--partitions",
    ];
    let (stdout, stderr) = run_capturing(bootstrap, &[&create[..], &["2"]].concat())?;
    ensure!(
        stdout == "created topic orders\n" && !stderr.contains("partitions"),
        "{stdout}{stderr}"
    );
    let (stdout, stderr) = run_capturing(bootstrap, &[&create[..], &["2"]].concat())?;
    ensure!(
        stdout == "topic orders already exists\n" && !stderr.contains("partitions"),
        "{stdout}{stderr}"
    );
    let (_, stderr) = run_capturing(bootstrap, &[&create[..], &["3"]].concat())?;
    ensure!(stderr.contains("2 partitions, not 3"), "{stderr}");
    let line = json(bootstrap, &[&create[..], &["3"]].concat())?;
    ensure!(
        line[0]["done"] == "left" && line[0]["partitions"] == 2,
        "{line:?}"
    );
    Ok(())
}

fn names_are_patterns_or_exact(bootstrap: &str) -> Result<()> {
    run(bootstrap, &["topic", "create", "payments"])?;
    let names = |args: &[&str]| -> Result<Vec<Value>> {
        let listed = json(bootstrap, &[&["topic", "list"], args].concat())?;
        Ok(listed.iter().map(|topic| topic["name"].clone()).collect())
    };
    ensure!(names(&[])? == ["orders", "payments"]);
    ensure!(names(&["o*", "nothing*"])? == ["orders"]);
    ensure!(names(&["payments"])? == ["payments"]);
    // Global options may precede the subcommand.
    let before = dev::run(&["-b", bootstrap, "--output=json", "topic", "describe", "*s"])?;
    ensure!(String::from_utf8(before.stdout)?.lines().count() == 2);
    let stderr = run_failing(bootstrap, &["topic", "delete", "*s"])?;
    ensure!(stderr.contains("it matches 2: orders payments"), "{stderr}");
    let stderr = run_failing(bootstrap, &["topic", "list", "order"])?;
    ensure!(stderr.contains("'order*' lists"), "{stderr}");

    let stderr = run_failing(bootstrap, &["topic", "delete", "ordres"])?;
    ensure!(stderr.contains("did you mean \"orders\"?"), "{stderr}");
    let stderr = run_failing(bootstrap, &["topic", "delete", "nosuch"])?;
    ensure!(
        stderr.contains("topic list") && !stderr.contains("topic create"),
        "{stderr}"
    );
    Ok(())
}

async fn records_before_a_position_are_deleted(bootstrap: &str) -> Result<()> {
    let created = run(bootstrap, &["topic", "create", "old-1", "old-2"])?;
    ensure!(
        created == "created topic old-1\ncreated topic old-2\n",
        "{created}"
    );
    let stderr = run_failing(bootstrap, &["topic", "create", "old-1", "old-3"])?;
    ensure!(stderr.contains("'old-1' already exists"), "{stderr}");
    write(bootstrap, "old-1", 1, 0..10).await?;
    for (before, start) in [("1h", 0), ("-7", 3), ("4", 4), ("now", 10), ("end", 10)] {
        let deleted = json(
            bootstrap,
            &["topic", "delete-records", "old-1", "--before", before],
        )?;
        ensure!(deleted[0]["start_offset"] == start, "{before}: {deleted:?}");
    }
    run(bootstrap, &["topic", "delete", "old-1", "old-2", "old-3"]).map(drop)
}

async fn group_lag_is_reported(bootstrap: &str) -> Result<()> {
    create(bootstrap, "waiting", 1).await?;
    write(bootstrap, "waiting", 1, 0..4).await?;
    let group = GroupConfig::new("fresh").with_auto_commit(None);
    let mut consumer = member(bootstrap, group).await?;
    consumer.subscribe(["waiting"]).await?;
    consumer.next_record().await?;
    let described = json(bootstrap, &["group", "describe", "fresh"])?;
    let partition = &described[0]["partitions"][0];
    ensure!(
        partition["committed"].is_null() && partition["lag"] == 4,
        "{partition}"
    );
    ensure!(described[0]["lag"] == 4, "{described:?}");

    let reset = [
        "group",
        "reset-offsets",
        "behind",
        "--topic",
        "waiting",
        "--to",
        "3",
        "--execute",
    ];
    run(bootstrap, &reset)?;
    let lags = json(bootstrap, &["group", "lag"])?;
    let lags: Vec<_> = lags
        .iter()
        .map(|line| (&line["group"], &line["lag"]))
        .collect();
    ensure!(
        format!("{lags:?}") == r#"[(String("fresh"), Number(4)), (String("behind"), Number(1))]"#,
        "{lags:?}"
    );
    let text = run(bootstrap, &["group", "lag"])?;
    let worst = text.lines().nth(1).context("no group in the output")?;
    ensure!(
        worst.starts_with("fresh") && worst.ends_with("waiting-0"),
        "{text}"
    );
    Ok(())
}

#[test]
fn profiles_are_added_selected_and_removed() -> Result<()> {
    let dir = TempDir::new()?;
    let file = dir.path().join("clusters").join("profiles.toml");
    let profile = |args: &[&str]| -> Result<Output> {
        let mut command = Command::new(cluster::binary()?);
        command.arg("profile").args(args).stdin(Stdio::null());
        Ok(command.env("TIDELOG_PROFILES", &file).output()?)
    };
    let run_ok = |args: &[&str]| -> Result<String> {
        let output = profile(args)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{args:?}: {stderr}");
        Ok(String::from_utf8(output.stdout)?)
    };
    ensure!(run_ok(&["list"])?.contains("tidelog profile add"));
    run_ok(&["add", "here", "-b", "127.0.0.1:9092"])?;
    fs::write(dir.path().join("ann"), "pw-of-ann\n")?;
    let password = dir.path().join("ann").display().to_string();
    let sasl_args = [
        "--sasl-mechanism",
        "plain",
        "--sasl-user",
        "ann",
        "--sasl-password-file",
        &password,
    ];
    run_ok(
        &[
            &["add", "prod", "--bootstrap", "a:9093,b:9093"],
            &sasl_args[..],
        ]
        .concat(),
    )?;
    run_ok(&["use", "prod"])?;
    let listed = run_ok(&["list"])?;
    ensure!(listed.lines().count() == 3, "{listed}");
    let shown = run_ok(&["show"])?;
    ensure!(
        shown.contains("a:9093,b:9093") && !shown.contains("pw-of-ann"),
        "{shown}"
    );

    let again = profile(&["add", "here", "-b", "127.0.0.1:1"])?;
    ensure!(String::from_utf8(again.stderr)?.contains("tidelog profile remove here"));
    run_ok(&["remove", "prod"])?;
    let left = fs::read_to_string(&file)?;
    ensure!(
        left.trim() == "[profiles.here]\nbootstrap = \"127.0.0.1:9092\"",
        "{left}"
    );
    ensure!(!profile(&["use", "prod"])?.status.success());
    Ok(())
}
