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

use super::RECOVERY_LIMIT;
use super::operator_commands::{json, refused, run};

#[tokio::test(flavor = "multi_thread")]
async fn records_are_read_between_places_of_several_topics_and_in_groups() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![("group.initial.rebalance.delay.ms".into(), "0".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let at = cluster.bootstrap();
    // This runs first, because it reads all existing topics.
    places_and_topics(&at)
        .await
        .context("positions and topics")?;
    follows_newcomers(&at)
        .await
        .context("following new topics and partitions")?;
    goes_on(&at).await.context("resuming in a group")?;
    for assignor in [Assignor::Range, Assignor::CooperativeSticky] {
        let shared = shares_partitions(&at, assignor).await;
        shared.with_context(|| format!("sharing partitions by {assignor}"))?;
    }
    resets(&at).await.context("resetting offsets")
}

/// A running `tidelog consume`, killed on drop.
struct Running {
    process: Child,
    printed: NamedTempFile,
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Running {
    fn start(bootstrap: &str, args: &[&str]) -> Result<Running> {
        let printed = NamedTempFile::new()?;
        let process = Command::new(cluster::binary()?)
            .arg("consume")
            .args(args)
            .args(["--bootstrap", bootstrap])
            .stdin(Stdio::null())
            .stdout(printed.reopen()?)
            .spawn()?;
        Ok(Running { process, printed })
    }

    fn lines(&self) -> Result<Vec<String>> {
        let text = std::fs::read_to_string(self.printed.path())?;
        Ok(text.lines().map(str::to_owned).collect())
    }

    async fn prints(&self, lines: usize) -> Result<()> {
        let what = format!("{lines} lines");
        wait::until(&what, RECOVERY_LIMIT, async || {
            Ok((self.lines()?.len() >= lines).then_some(()))
        })
        .await
    }

    /// Sends `signal`, if any, waits for the process to exit and returns its output.
    async fn end(&mut self, signal: Option<Signal>) -> Result<Vec<String>> {
        if let Some(signal) = signal {
            kill_process(Pid::from_child(&self.process), signal)?;
        }
        let status = wait::until("the process exits", RECOVERY_LIMIT, async || {
            Ok(self.process.try_wait()?)
        })
        .await?;
        ensure!(status.success(), "the process exited with {status}");
        self.lines()
    }
}

fn count(printed: &str) -> usize {
    printed.lines().count()
}

async fn places_and_topics(at: &str) -> Result<()> {
    for topic in ["orders-eu", "orders-us", "others"] {
        create(at, topic, 2).await?;
        write(at, topic, 2, 0..10).await?;
    }

    // Offsets apply per partition, and times refer to record timestamps.
    let eu = |args: &[&str]| run(at, &[&["consume", "orders-eu"], args].concat());
    let places = eu(&["-o", "1", "--until", "3", "--format", "%p %o\\n"])?;
    let mut places: Vec<&str> = places.lines().collect();
    places.sort_unstable();
    ensure!(places == ["0 1", "0 2", "1 1", "1 2"], "{places:?}");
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
        let records = json(at, &[&["consume"], args].concat())?;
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
            "decides who reads",
        ),
    ] {
        let said = refused(at, args)?;
        ensure!(said.contains(reason), "{args:?}: {said}");
    }

    // An end offset that has not been reached yet.
    let mut coming = Running::start(at, &["others", "-f", "--from-beginning", "--until", "6"])?;
    coming.prints(10).await?;
    write(at, "others", 2, 10..20).await?;
    ensure!(coming.end(None).await?.len() == 12);
    let soon = SystemTime::now().duration_since(UNIX_EPOCH)? + Duration::from_millis(300);
    let soon = format!("@{}", soon.as_millis());
    ensure!(run(at, &["consume", "others", "-f", "--until", &soon])?.is_empty());
    Ok(())
}

/// Topics and partitions created while following are read from the beginning.
async fn follows_newcomers(at: &str) -> Result<()> {
    const PROBE: &str = "probe";
    create(at, "logs-1", 1).await?;
    let follow = ["logs-*", "later", "-f", "--format", "%t %p %v\\n"];
    let mut alone = Running::start(at, &follow)?;
    let mut member = Running::start(
        at,
        &[&follow[..], &["--from-beginning", "--group", "logs"]].concat(),
    )?;
    // A running reader reads newly discovered partitions from the beginning.
    wait::until("both readers have started", RECOVERY_LIMIT, async || {
        run(at, &["produce", "logs-1", PROBE, "--partition", "0"])?;
        let have_begun = !alone.lines()?.is_empty() && !member.lines()?.is_empty();
        Ok(have_begun.then_some(()))
    })
    .await?;
    for topic in ["logs-2", "later"] {
        create(at, topic, 1).await?;
        write(at, topic, 1, 0..1).await?;
    }
    run(at, &["topic", "alter", "logs-1", "--partitions", "2"])?;
    run(at, &["produce", "logs-1", "new", "--partition", "1"])?;
    let is_news = |line: &String| !line.ends_with(PROBE);
    for reader in [&mut alone, &mut member] {
        wait::until("three new lines", RECOVERY_LIMIT, async || {
            let news = reader.lines()?.into_iter().filter(is_news);
            Ok((news.count() >= 3).then_some(()))
        })
        .await?;
        let mut lines = reader.end(Some(Signal::INT)).await?;
        lines.retain(is_news);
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
async fn goes_on(at: &str) -> Result<()> {
    create(at, "orders", 1).await?;
    write(at, "orders", 1, 0..10).await?;
    let next = ["consume", "orders", "--group", "billing"];
    let committed = |group: &str| -> Result<Value> {
        let described = json(at, &["group", "describe", group])?;
        let described = described.first().context("nothing described")?;
        ensure!(
            described["state"] == "Empty",
            "the member did not leave the group: {described}"
        );
        Ok(described["partitions"][0]["committed"].clone())
    };
    let some = run(at, &[&next[..], &["-n", "4"]].concat())?;
    ensure!(some == "0\n1\n2\n3\n", "{some}");
    ensure!(committed("billing")? == 4);
    let others = run(at, &next)?;
    ensure!(others == "4\n5\n6\n7\n8\n9\n", "{others}");
    ensure!(run(at, &next)?.is_empty());
    // The offsets topic exists now, but patterns exclude internal topics.
    ensure!(refused(at, &["consume", "__*"])?.contains("no topic matches"));

    for signal in [Signal::INT, Signal::TERM] {
        let group = format!("stopped-by-{}", signal.as_raw());
        let args = ["orders", "-f", "--group", &group, "--from-beginning"];
        let mut stopped = Running::start(at, &args)?;
        stopped.prints(10).await?;
        ensure!(stopped.end(Some(signal)).await?.len() == 10);
        ensure!(committed(&group)? == 10);
    }
    Ok(())
}

/// Shares a topic with a member that supports only `assignor`, as many clients do.
async fn shares_partitions(at: &str, assignor: Assignor) -> Result<()> {
    let name = format!("shared-{assignor}");
    create(at, &name, 2).await?;
    let config = GroupConfig::new(&name).with_assignors([assignor]);
    let mut other = member(at, config).await?;
    other.subscribe([&name]).await?;
    let mut seen = Seen::new();
    read_until(&mut [&mut other], &mut seen, |_, all| {
        all[0].assignment().len() == 2
    })
    .await?;
    let args = [&name, "-f", "--from-beginning", "--group", &name];
    let mut ours = Running::start(at, &args)?;
    read_until(&mut [&mut other], &mut seen, |_, all| {
        all[0].assignment().len() == 1
    })
    .await?;
    write(at, &name, 2, 0..10).await?;
    read_until(&mut [&mut other], &mut seen, |seen, _| seen.len() == 5).await?;
    ours.prints(5).await?;
    ensure!(ours.end(Some(Signal::INT)).await?.len() == 5);
    // The command left the group instead of timing out, and the records it printed are not
    // redelivered.
    read_until(&mut [&mut other], &mut seen, |_, all| {
        all[0].assignment().len() == 2
    })
    .await?;
    write(at, &name, 2, 10..20).await?;
    read_until(&mut [&mut other], &mut seen, |seen, _| seen.len() >= 15).await?;
    ensure!(seen.len() == 15, "{seen:?}");
    Ok(other.close().await?)
}

/// `group reset-offsets` warns about likely mistakes.
async fn resets(at: &str) -> Result<()> {
    let reset = ["group", "reset-offsets", "biling"];
    let said = refused(at, &[&reset[..], &["--all-topics", "--to", "now"]].concat())?;
    ensure!(said.contains("does not exist"), "{said}");
    let to = |place| [&reset[..], &["--topic", "orders", "--to", place]].concat();
    let told = run(at, &to("Earliest"))?;
    ensure!(
        told.contains("does not exist") && told.contains("--execute"),
        "{told}"
    );
    let ms = [to("1797748463727"), vec!["--bootstrap", at]].concat();
    let warned = String::from_utf8(dev::run(&ms)?.stderr)?;
    ensure!(warned.contains("write @1797748463727"), "{warned}");
    let execute = [&to("end")[..], &["--execute"]].concat();
    ensure!(json(at, &execute)?[0]["new_group"] == true);
    ensure!(json(at, &execute)?[0]["new_group"] == false);
    Ok(())
}
