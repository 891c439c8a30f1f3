//! Tests `tidelog consume` with start and end positions, with several topics, and as a group
//! member.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::NamedTempFile;
use tidelog_client::{Assignor, GroupConfig};
use tidelog_tests::client_suite::ground::{Seen, create, member, read_until, write};
use tidelog_tests::{Cluster, ClusterOptions, cluster, dev, wait};

use super::RECOVERY_TIMEOUT;
use super::operator_commands::{json, run, run_failing};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn consume_reads_ranges_several_topics_and_groups() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![("group.initial.rebalance.delay.ms".into(), "0".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let bootstrap = cluster.bootstrap();
    // This runs first, because it reads all existing topics.
    positions_and_topics(&bootstrap)
        .await
        .context("positions and topics")?;
    follows_new_partitions(&bootstrap)
        .await
        .context("following new topics and partitions")?;
    resumes_in_a_group(&bootstrap)
        .await
        .context("resuming in a group")?;
    reads_a_recreated_topic_from_its_start(&bootstrap)
        .await
        .context("a recreated topic")?;
    for assignor in [Assignor::Range, Assignor::CooperativeSticky] {
        let shared = shares_partitions(&bootstrap, assignor).await;
        shared.with_context(|| format!("sharing partitions by {assignor}"))?;
    }
    resets(&bootstrap).await.context("resetting offsets")
}

/// A running `tidelog consume`, killed on drop.
struct ConsumeProcess {
    process: Child,
    printed: NamedTempFile,
    notices: NamedTempFile,
}

impl Drop for ConsumeProcess {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl ConsumeProcess {
    fn start(bootstrap: &str, args: &[&str]) -> Result<ConsumeProcess> {
        let (printed, notices) = (NamedTempFile::new()?, NamedTempFile::new()?);
        let process = Command::new(cluster::binary()?)
            .arg("consume")
            .args(args)
            .args(["--bootstrap", bootstrap])
            .stdin(Stdio::null())
            .stdout(printed.reopen()?)
            .stderr(notices.reopen()?)
            .spawn()?;
        Ok(ConsumeProcess {
            process,
            printed,
            notices,
        })
    }

    fn notices(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.notices.path())?)
    }

    fn lines(&self) -> Result<Vec<String>> {
        let text = std::fs::read_to_string(self.printed.path())?;
        Ok(text.lines().map(str::to_owned).collect())
    }

    async fn wait_for_lines(&self, lines: usize) -> Result<()> {
        let what = format!("{lines} lines");
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            Ok((self.lines()?.len() >= lines).then_some(()))
        })
        .await
    }

    /// Sends `signal`, if any, waits for the process to exit and returns its output.
    async fn finish(&mut self, signal: Option<Signal>) -> Result<Vec<String>> {
        if let Some(signal) = signal {
            kill_process(Pid::from_child(&self.process), signal)?;
        }
        let status = wait::until("the process exits", RECOVERY_TIMEOUT, async || {
            Ok(self.process.try_wait()?)
        })
        .await?;
        ensure!(
            status.success(),
            "the process exited with {status}: {}",
            self.notices()?
        );
        self.lines()
    }
}

fn count(printed: &str) -> usize {
    printed.lines().count()
}

async fn positions_and_topics(bootstrap: &str) -> Result<()> {
    for topic in ["orders-eu", "orders-us", "others"] {
        create(bootstrap, topic, 2).await?;
        write(bootstrap, topic, 2, 0..10).await?;
    }

    // Offsets apply per partition, and times refer to record timestamps.
    let eu = |args: &[&str]| run(bootstrap, &[&["consume", "orders-eu"], args].concat());
    let positions = eu(&["-o", "1", "--until", "3", "--format", "%p %o\\n"])?;
    let mut positions: Vec<&str> = positions.lines().collect();
    positions.sort_unstable();
    ensure!(positions == ["0 1", "0 2", "1 1", "1 2"], "{positions:?}");
    for (from, until, expected) in [
        ("1h30m", "now", 10),
        ("2020-01-31", "1h", 0),
        ("Beginning", "END", 10),
        ("-2", "-1", 2),
        ("now", "latest", 0),
    ] {
        let read = count(&eu(&["--offset", from, "--until", until])?);
        ensure!(read == expected, "{from} to {until}: {read}");
    }
    ensure!(count(&eu(&["-p", "1", "-n", "3"])?) == 3);
    let long = eu(&["--long", "-p", "0", "-n", "1"])?;
    ensure!(
        long.ends_with("Z orders-eu-0 0 key=null headers=[] value=0\n"),
        "{long}"
    );

    let topics = |args: &[&str]| -> Result<Vec<String>> {
        let records = json(bootstrap, &[&["consume"], args].concat())?;
        let mut topics: Vec<_> = records.iter().map(|r| r["topic"].to_string()).collect();
        topics.sort_unstable();
        ensure!(topics.len() % 5 == 0, "{topics:?}");
        topics.dedup();
        Ok(topics)
    };
    let both = ["\"orders-eu\"", "\"orders-us\""];
    ensure!(topics(&["orders-*"])? == both);
    ensure!(topics(&["orders-us", "orders-eu:1"])? == both);
    let all = ["\"orders-eu\"", "\"orders-us\"", "\"others\""];
    ensure!(topics(&["*"])? == all);

    for (args, reason) in [
        (&["consume", "orders_*"][..], "no topic matches"),
        (&["consume", "others", "-p", "2"], "has no partition 2"),
        (
            &["consume", "others", "-o", "1797748463727"],
            "write @1797748463727",
        ),
        (
            &["consume", "others:1", "--group", "g"],
            "assigns partitions itself",
        ),
    ] {
        let stderr = run_failing(bootstrap, args)?;
        ensure!(stderr.contains(reason), "{args:?}: {stderr}");
    }

    // An end offset that has not been reached yet.
    let mut following = ConsumeProcess::start(
        bootstrap,
        &["others", "-f", "--from-beginning", "--until", "6"],
    )?;
    following.wait_for_lines(10).await?;
    write(bootstrap, "others", 2, 10..20).await?;
    ensure!(following.finish(None).await?.len() == 12);
    let soon = SystemTime::now().duration_since(UNIX_EPOCH)? + Duration::from_millis(300);
    let soon = format!("@{}", soon.as_millis());
    ensure!(run(bootstrap, &["consume", "others", "-f", "--until", &soon])?.is_empty());
    Ok(())
}

/// Topics and partitions created while following are read from the beginning.
async fn follows_new_partitions(bootstrap: &str) -> Result<()> {
    const PROBE: &str = "probe";
    create(bootstrap, "logs-1", 1).await?;
    let follow = ["logs-*", "later", "-f", "--format", "%t %p %v\\n"];
    let mut alone = ConsumeProcess::start(bootstrap, &follow)?;
    let mut member = ConsumeProcess::start(
        bootstrap,
        &[&follow[..], &["--from-beginning", "--group", "logs"]].concat(),
    )?;
    // A running reader reads newly discovered partitions from the beginning.
    wait::until("both readers have started", RECOVERY_TIMEOUT, async || {
        run(bootstrap, &["produce", "logs-1", PROBE, "--partition", "0"])?;
        let started = !alone.lines()?.is_empty() && !member.lines()?.is_empty();
        Ok(started.then_some(()))
    })
    .await?;
    for topic in ["logs-2", "later"] {
        create(bootstrap, topic, 1).await?;
        write(bootstrap, topic, 1, 0..1).await?;
    }
    run(
        bootstrap,
        &["topic", "alter", "logs-1", "--partitions", "2"],
    )?;
    run(bootstrap, &["produce", "logs-1", "new", "--partition", "1"])?;
    let is_new = |line: &String| !line.ends_with(PROBE);
    for reader in [&mut alone, &mut member] {
        wait::until("three new lines", RECOVERY_TIMEOUT, async || {
            let new_lines = reader.lines()?.into_iter().filter(is_new);
            Ok((new_lines.count() >= 3).then_some(()))
        })
        .await?;
        let mut lines = reader.finish(Some(Signal::INT)).await?;
        lines.retain(is_new);
        lines.sort_unstable();
        ensure!(
            lines == ["later 0 0", "logs-1 1 new", "logs-2 0 0"],
            "{lines:?}"
        );
    }
    Ok(())
}

/// A member resumes after the last record that its group printed, however the previous member was
/// stopped.
async fn resumes_in_a_group(bootstrap: &str) -> Result<()> {
    create(bootstrap, "orders", 1).await?;
    write(bootstrap, "orders", 1, 0..10).await?;
    let next = ["consume", "orders", "--group", "billing"];
    let committed = |group: &str| -> Result<Value> {
        let described = json(bootstrap, &["group", "describe", group])?;
        let described = described.first().context("nothing described")?;
        ensure!(
            described["state"] == "Empty",
            "the member did not leave the group: {described}"
        );
        Ok(described["partitions"][0]["committed"].clone())
    };
    let some = run(bootstrap, &[&next[..], &["-n", "4"]].concat())?;
    ensure!(some == "0\n1\n2\n3\n", "{some}");
    ensure!(committed("billing")? == 4);
    let others = run(bootstrap, &next)?;
    ensure!(others == "4\n5\n6\n7\n8\n9\n", "{others}");
    ensure!(run(bootstrap, &next)?.is_empty());
    // The offsets topic exists now, but patterns exclude internal topics.
    ensure!(run_failing(bootstrap, &["consume", "__*"])?.contains("no topic matches"));

    for signal in [Signal::INT, Signal::TERM] {
        let group = format!("stopped-by-{}", signal.as_raw());
        let args = ["orders", "-f", "--group", &group, "--from-beginning"];
        let mut stopped = ConsumeProcess::start(bootstrap, &args)?;
        stopped.wait_for_lines(10).await?;
        ensure!(stopped.finish(Some(signal)).await?.len() == 10);
        ensure!(committed(&group)? == 10);
    }
    Ok(())
}

/// The topic is replaced while the readers are paused, so they never see it missing.
async fn reads_a_recreated_topic_from_its_start(bootstrap: &str) -> Result<()> {
    create(bootstrap, "again", 1).await?;
    write(bootstrap, "again", 1, 0..5).await?;
    let alone = ["again", "--follow", "--from-beginning"];
    let member = [&alone[..], &["--group", "again"]].concat();
    // This group has an offset in the old topic, and would otherwise start at the end.
    run(
        bootstrap,
        &[
            "group",
            "reset-offsets",
            "live",
            "--topic",
            "again",
            "--to",
            "earliest",
            "--execute",
        ],
    )?;
    let mut readers = [
        ConsumeProcess::start(bootstrap, &alone)?,
        ConsumeProcess::start(bootstrap, &["again", "--follow", "--group", "live"])?,
        ConsumeProcess::start(bootstrap, &member)?,
    ];
    for reader in &readers {
        reader.wait_for_lines(5).await?;
    }
    for reader in &readers {
        kill_process(Pid::from_child(&reader.process), Signal::STOP)?;
    }
    run(bootstrap, &["topic", "delete", "again"])?;
    create(bootstrap, "again", 1).await?;
    write(bootstrap, "again", 1, 10..18).await?;
    let expected: Vec<_> = (0..5).chain(10..18).map(|n| n.to_string()).collect();
    for reader in &readers {
        kill_process(Pid::from_child(&reader.process), Signal::CONT)?;
    }
    for reader in &readers {
        reader.wait_for_lines(expected.len()).await?;
    }
    for reader in &mut readers {
        let lines = reader.finish(Some(Signal::INT)).await?;
        ensure!(lines == expected, "{lines:?}");
    }
    let notices = readers[0].notices()?;
    ensure!(
        notices.contains("was deleted and created again"),
        "{notices}"
    );
    Ok(())
}

/// Shares a topic with a member that supports only `assignor`, as many clients do.
async fn shares_partitions(bootstrap: &str, assignor: Assignor) -> Result<()> {
    let name = format!("shared-{assignor}");
    create(bootstrap, &name, 2).await?;
    let config = GroupConfig::new(&name).with_assignors([assignor]);
    let mut other = member(bootstrap, config).await?;
    other.subscribe([&name]).await?;
    let mut seen = Seen::new();
    read_until(&mut [&mut other], &mut seen, |_, all| {
        all[0].assignment().len() == 2
    })
    .await?;
    let args = [&name, "-f", "--from-beginning", "--group", &name];
    let mut command = ConsumeProcess::start(bootstrap, &args)?;
    read_until(&mut [&mut other], &mut seen, |_, all| {
        all[0].assignment().len() == 1
    })
    .await?;
    write(bootstrap, &name, 2, 0..10).await?;
    read_until(&mut [&mut other], &mut seen, |seen, _| seen.len() == 5).await?;
    command.wait_for_lines(5).await?;
    ensure!(command.finish(Some(Signal::INT)).await?.len() == 5);
    // The command left the group instead of timing out, and the records it printed are not
    // redelivered.
    read_until(&mut [&mut other], &mut seen, |_, all| {
        all[0].assignment().len() == 2
    })
    .await?;
    write(bootstrap, &name, 2, 10..20).await?;
    read_until(&mut [&mut other], &mut seen, |seen, _| seen.len() >= 15).await?;
    ensure!(seen.len() == 15, "{seen:?}");
    Ok(other.close().await?)
}

/// `group reset-offsets` warns about likely mistakes.
async fn resets(bootstrap: &str) -> Result<()> {
    let reset = ["group", "reset-offsets", "biling"];
    let stderr = run_failing(
        bootstrap,
        &[&reset[..], &["--all-topics", "--to", "now"]].concat(),
    )?;
    ensure!(stderr.contains("does not exist"), "{stderr}");
    let to = |position| [&reset[..], &["--topic", "orders", "--to", position]].concat();
    let output = run(bootstrap, &to("Earliest"))?;
    ensure!(
        output.contains("does not exist") && output.contains("--execute"),
        "{output}"
    );
    let ms = [to("1797748463727"), vec!["--bootstrap", bootstrap]].concat();
    let warned = String::from_utf8(dev::run(&ms)?.stderr)?;
    ensure!(warned.contains("write @1797748463727"), "{warned}");
    let execute = [&to("end")[..], &["--execute"]].concat();
    ensure!(json(bootstrap, &execute)?[0]["new_group"] == true);
    ensure!(json(bootstrap, &execute)?[0]["new_group"] == false);
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_a_missing_topic_may_exist() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: vec![("auto.create.topics.enable".into(), "false".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let error = cluster.failing_command(&["consume", "recent"])?;
    ensure!(error.contains("does not exist"), "{error}");
    for id in 1..=3 {
        cluster.broker_mut(id).kill()?;
    }
    cluster.start_one(1)?;
    for topic in ["recent", "recent-*"] {
        wait::until(
            "an error that names the quorum",
            RECOVERY_TIMEOUT,
            async || {
                let error = cluster.failing_command(&["consume", topic])?;
                ensure!(error.contains("cannot determine whether topic"), "{error}");
                Ok(Some(()))
            },
        )
        .await?;
    }
    let dir = tempfile::tempdir()?;
    let backup = ["cluster", "backup", &dir.path().to_string_lossy()];
    for command in [
        &backup[..],
        &[&backup[..], &["--topic", "recent"]].concat(),
        &["topic", "list", "recent"],
    ] {
        let error = cluster.failing_command(command)?;
        ensure!(
            error.contains("the metadata quorum has no leader"),
            "{error}"
        );
    }
    let listed = dev::run(&["topic", "list", "--bootstrap", &cluster.bootstrap()])?;
    let warning = String::from_utf8(listed.stderr)?;
    ensure!(warning.contains("may be incomplete"), "{warning}");
    Ok(())
}
