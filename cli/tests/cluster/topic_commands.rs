//! `tidelog topic`, `group lag` and `profile` with typical user input. The cases share one broker.

use std::fs;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_client::GroupConfig;
use tidelog_tests::client_suite::ground::{create, member, write};
use tidelog_tests::{Cluster, ClusterOptions, cluster, dev};

use super::operator_commands::{json, refused, run};

/// Runs a command that must succeed, and returns its stdout and stderr.
fn told(bootstrap: &str, args: &[&str]) -> Result<(String, String)> {
    let output = dev::run(&[args, &["--bootstrap", bootstrap]].concat())?;
    let said = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{args:?}: {said}");
    Ok((String::from_utf8(output.stdout)?, said))
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_and_groups_are_handled_as_people_type() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![
            ("group.initial.rebalance.delay.ms".into(), "0".into()),
            ("log.retention.hours".into(), "'2 weeks'".into()),
        ],
        ..ClusterOptions::default()
    })
    .await?;
    let at = cluster.bootstrap();
    amounts_have_units(&at)?;
    a_topic_that_is_there_is_left(&at)?;
    names_are_patterns_or_exact(&at)?;
    records_before_a_place_are_deleted(&at).await?;
    what_waits_is_counted(&at).await
}

fn amounts_have_units(at: &str) -> Result<()> {
    let create = ["topic", "create", "units", "--config", "retention.ms=1d12h"];
    let (done, said) = told(at, &create)?;
    ensure!(done == "created topic units\n", "{done}");
    ensure!(said.contains("retention.ms=129600000 (1d12h)"), "{said}");
    let alter = [
        "topic",
        "alter",
        "units",
        "--config",
        "segment.bytes=16 MiB",
    ];
    run(at, &alter)?;
    let configs = json(at, &["topic", "describe", "units"])?[0]["configs"].clone();
    let values = configs.as_array().context("settings")?.iter();
    let values: Vec<_> = values.map(|config| config["value"].clone()).collect();
    ensure!(values == ["129600000", "16777216"], "{configs}");

    let described = run(at, &["broker", "describe", "1"])?;
    let from_file = described
        .lines()
        .find(|line| line.starts_with("log.retention.hours"));
    ensure!(
        from_file.is_some_and(|line| line.contains(" 336 ")),
        "{described}"
    );
    let set = ["broker", "alter", "1", "--set", "message.max.bytes=2MB"];
    let (_, said) = told(at, &set)?;
    ensure!(said.contains("message.max.bytes=2000000 (2MB)"), "{said}");
    let wrong = refused(
        at,
        &["topic", "alter", "units", "--config", "retention.ms=7x"],
    )?;
    ensure!(wrong.contains("7d or 1h30m"), "{wrong}");

    let too_many = [
        "topic",
        "alter",
        "units",
        "--config",
        "min.insync.replicas=5",
    ];
    let (_, said) = told(at, &too_many)?;
    ensure!(
        said.contains("has 1 replicas") && said.contains("min.insync.replicas=1`"),
        "{said}"
    );
    run(at, &["topic", "delete", "units"])?;
    Ok(())
}

fn a_topic_that_is_there_is_left(at: &str) -> Result<()> {
    let create = [
        "topic",
        "create",
        "orders",
        "--if-not-exists",
        "--partitions",
    ];
    let (done, said) = told(at, &[&create[..], &["2"]].concat())?;
    ensure!(
        done == "created topic orders\n" && !said.contains("partitions"),
        "{done}{said}"
    );
    let (done, said) = told(at, &[&create[..], &["2"]].concat())?;
    ensure!(
        done == "topic orders is there already\n" && !said.contains("partitions"),
        "{done}{said}"
    );
    let (_, said) = told(at, &[&create[..], &["3"]].concat())?;
    ensure!(said.contains("2 partitions, not 3"), "{said}");
    let line = json(at, &[&create[..], &["3"]].concat())?;
    ensure!(
        line[0]["done"] == "left" && line[0]["partitions"] == 2,
        "{line:?}"
    );
    Ok(())
}

fn names_are_patterns_or_exact(at: &str) -> Result<()> {
    run(at, &["topic", "create", "payments"])?;
    let names = |args: &[&str]| -> Result<Vec<Value>> {
        let listed = json(at, &[&["topic", "list"], args].concat())?;
        Ok(listed.iter().map(|topic| topic["name"].clone()).collect())
    };
    ensure!(names(&[])? == ["orders", "payments"]);
    ensure!(names(&["o*", "nothing*"])? == ["orders"]);
    ensure!(names(&["payments"])? == ["payments"]);
    // Global options may precede the subcommand.
    let before = dev::run(&["-b", at, "--output=json", "topic", "describe", "*s"])?;
    ensure!(String::from_utf8(before.stdout)?.lines().count() == 2);
    let said = refused(at, &["topic", "delete", "*s"])?;
    ensure!(said.contains("it fits 2: orders payments"), "{said}");
    let said = refused(at, &["topic", "list", "order"])?;
    ensure!(said.contains("'order*' lists"), "{said}");

    let said = refused(at, &["topic", "delete", "ordres"])?;
    ensure!(said.contains("did you mean \"orders\"?"), "{said}");
    let said = refused(at, &["topic", "delete", "nosuch"])?;
    ensure!(
        said.contains("topic list") && !said.contains("topic create"),
        "{said}"
    );
    Ok(())
}

async fn records_before_a_place_are_deleted(at: &str) -> Result<()> {
    let made = run(at, &["topic", "create", "old-1", "old-2"])?;
    ensure!(
        made == "created topic old-1\ncreated topic old-2\n",
        "{made}"
    );
    let said = refused(at, &["topic", "create", "old-1", "old-3"])?;
    ensure!(said.contains("'old-1' already exists"), "{said}");
    write(at, "old-1", 1, 0..10).await?;
    for (before, start) in [("1h", 0), ("-7", 3), ("4", 4), ("now", 10), ("end", 10)] {
        let deleted = json(
            at,
            &["topic", "delete-records", "old-1", "--before", before],
        )?;
        ensure!(deleted[0]["start_offset"] == start, "{before}: {deleted:?}");
    }
    run(at, &["topic", "delete", "old-1", "old-2", "old-3"]).map(drop)
}

async fn what_waits_is_counted(at: &str) -> Result<()> {
    create(at, "waiting", 1).await?;
    write(at, "waiting", 1, 0..4).await?;
    let group = GroupConfig::new("fresh").with_auto_commit(None);
    let mut reader = member(at, group).await?;
    reader.subscribe(["waiting"]).await?;
    reader.next_record().await?;
    let described = json(at, &["group", "describe", "fresh"])?;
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
    run(at, &reset)?;
    let lags = json(at, &["group", "lag"])?;
    let lags: Vec<_> = lags
        .iter()
        .map(|line| (&line["group"], &line["lag"]))
        .collect();
    ensure!(
        format!("{lags:?}") == r#"[(String("fresh"), Number(4)), (String("behind"), Number(1))]"#,
        "{lags:?}"
    );
    let text = run(at, &["group", "lag"])?;
    let worst = text.lines().nth(1).context("no group in the output")?;
    ensure!(
        worst.starts_with("fresh") && worst.ends_with("waiting-0"),
        "{text}"
    );
    Ok(())
}

#[test]
fn profiles_are_made_chosen_and_removed() -> Result<()> {
    let folder = TempDir::new()?;
    let file = folder.path().join("clusters").join("profiles.toml");
    let profile = |args: &[&str]| -> Result<Output> {
        let mut command = Command::new(cluster::binary()?);
        command.arg("profile").args(args).stdin(Stdio::null());
        Ok(command.env("TIDELOG_PROFILES", &file).output()?)
    };
    let works = |args: &[&str]| -> Result<String> {
        let output = profile(args)?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{args:?}: {said}");
        Ok(String::from_utf8(output.stdout)?)
    };
    ensure!(works(&["list"])?.contains("tidelog profile add"));
    works(&["add", "here", "-b", "127.0.0.1:9092"])?;
    fs::write(folder.path().join("ann"), "pw-of-ann\n")?;
    let password = folder.path().join("ann").display().to_string();
    let login = [
        "--sasl-mechanism",
        "plain",
        "--sasl-user",
        "ann",
        "--sasl-password-file",
        &password,
    ];
    works(&[&["add", "prod", "--bootstrap", "a:9093,b:9093"], &login[..]].concat())?;
    works(&["use", "prod"])?;
    let listed = works(&["list"])?;
    ensure!(listed.lines().count() == 3, "{listed}");
    let shown = works(&["show"])?;
    ensure!(
        shown.contains("a:9093,b:9093") && !shown.contains("pw-of-ann"),
        "{shown}"
    );

    let again = profile(&["add", "here", "-b", "127.0.0.1:1"])?;
    ensure!(String::from_utf8(again.stderr)?.contains("tidelog profile remove here"));
    works(&["remove", "prod"])?;
    let left = fs::read_to_string(&file)?;
    ensure!(
        left.trim() == "[profiles.here]\nbootstrap = \"127.0.0.1:9092\"",
        "{left}"
    );
    ensure!(!profile(&["use", "prod"])?.status.success());
    Ok(())
}
