//! Messages of commands that are waiting, are given the wrong port, or are interrupted.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tidelog_tests::cluster::binary;
use tidelog_tests::{Cluster, wait};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

use super::RECOVERY_TIMEOUT;

/// A running command, which is killed when dropped.
struct RunningCommand {
    process: Child,
    errors: Lines<BufReader<ChildStderr>>,
}

impl RunningCommand {
    async fn start(cluster: &Cluster, args: &[&str], input: &[u8]) -> Result<RunningCommand> {
        let mut process = Command::new(binary()?)
            .args(args)
            .args(["--bootstrap", &cluster.bootstrap()])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut stdin = process.stdin.take().context("stdin is not piped")?;
        stdin.write_all(input).await?;
        let errors = process.stderr.take().context("stderr is not piped")?;
        let errors = BufReader::new(errors).lines();
        Ok(RunningCommand { process, errors })
    }

    /// Returns the next line on stderr that contains `text`.
    async fn wait_for_stderr(&mut self, text: &str) -> Result<String> {
        let mut printed = Vec::new();
        let found = async {
            while let Some(line) = self.errors.next_line().await? {
                if line.contains(text) {
                    return Ok(Some(line));
                }
                printed.push(line);
            }
            anyhow::Ok(None)
        };
        let found = timeout(RECOVERY_TIMEOUT, found).await;
        let found = found.ok().transpose()?.flatten();
        found.with_context(|| format!("stderr never contained {text:?}: {printed:?}"))
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn waiting_commands_report_the_reason() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.command(&["topic", "create", "spread", "--partitions", "6"])?;
    cluster.command(&[
        "topic",
        "create",
        "careful",
        "--config",
        "min.insync.replicas=3",
    ])?;
    cluster.broker_mut(3).kill()?;
    let describe = ["topic", "describe", "careful", "--output", "json"];
    wait::until(
        "the partition is under-replicated",
        RECOVERY_TIMEOUT,
        async || {
            let topic: Value = serde_json::from_str(&cluster.command(&describe)?)?;
            let in_sync = topic["partitions"][0]["in_sync"].as_array();
            Ok(in_sync.is_some_and(|ids| ids.len() == 2).then_some(()))
        },
    )
    .await?;
    let mut produce = RunningCommand::start(&cluster, &["produce", "careful"], b"x\n").await?;
    let printed = produce.wait_for_stderr("still trying: ").await?;
    ensure!(
        printed.contains("careful has 2 in-sync replicas, fewer than min.insync.replicas"),
        "{printed}"
    );

    // Without a majority, topics cannot be created and the dead brokers' partitions get no leader.
    let describe = ["topic", "describe", "spread", "--output", "json"];
    let partition_index = wait::until("broker 2 leads a partition", RECOVERY_TIMEOUT, async || {
        let topic: Value = serde_json::from_str(&cluster.command(&describe)?)?;
        let mut partitions = topic["partitions"].as_array().into_iter().flatten();
        Ok(partitions.position(|partition| partition["leader"] == 2))
    })
    .await?;
    cluster.broker_mut(2).kill()?;
    let produce = [
        "produce",
        "spread",
        "--partition",
        &partition_index.to_string(),
    ];
    let mut produce = RunningCommand::start(&cluster, &produce, b"x\n").await?;
    let printed = produce
        .wait_for_stderr("has no leader; no majority")
        .await?;
    ensure!(printed.contains("waiting for brokers 2, 3"), "{printed}");
    let mut create = RunningCommand::start(&cluster, &["topic", "create", "late"], b"").await?;
    let printed = create.wait_for_stderr("still trying: ").await?;
    ensure!(
        printed.contains("no majority") && printed.contains("waiting for brokers 2, 3"),
        "{printed}"
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn errors_suggest_a_remedy() -> Result<()> {
    let cluster = Cluster::start().await?;
    let broker = cluster.broker(1);
    for (port, problem) in [
        (broker.http, "no Kafka listener but an HTTP server"),
        (broker.peer, "no broker responded"),
    ] {
        let output = Command::new(binary()?)
            .args(["topic", "list", "--bootstrap", &port.to_string()])
            .output()
            .await?;
        let printed = String::from_utf8_lossy(&output.stderr);
        ensure!(
            printed.contains(problem) && printed.contains("`listeners`"),
            "{printed}"
        );
    }

    cluster.command(&["topic", "create", "orders"])?;
    let mut large = vec![b'x'; 2 << 20];
    large.push(b'\n');
    let mut rejected = RunningCommand::start(&cluster, &["produce", "orders"], &large).await?;
    let printed = rejected
        .wait_for_stderr("`tidelog topic alter orders")
        .await?;
    let remedy = printed.split('`').nth(1).context("no suggested command")?;
    let remedy: Vec<&str> = remedy.split(' ').skip(1).collect();
    cluster.command(&remedy)?;
    let mut accepted = RunningCommand::start(&cluster, &["produce", "orders"], &large).await?;
    let status = accepted.process.wait().await?;
    ensure!(status.success(), "still rejected after {remedy:?}");

    completes_names(&cluster).await?;
    an_interrupted_benchmark_deletes_its_topic(&cluster).await
}

/// Requests completions as bash does when the user presses Tab.
async fn completes_names(cluster: &Cluster) -> Result<()> {
    let binary = binary()?.display();
    for (typed, expected) in [
        ("topic describe or", "orders\n"),
        ("broker disk ", "1\n2\n3\n"),
        ("topic desc", "describe\n"),
    ] {
        let line = format!("{binary} {typed}");
        let script = format!(
            "source <({binary} completion bash); COMP_LINE='{line}'; COMP_POINT={}; \
             _tidelog {binary}; printf '%s\\n' \"${{COMPREPLY[@]}}\"",
            line.len()
        );
        // Completion offers nothing if the cluster does not respond within 800 ms.
        wait::until("the completions", RECOVERY_TIMEOUT, async || {
            let output = Command::new("bash")
                .args(["-c", &script])
                .env("TIDELOG_BOOTSTRAP", cluster.bootstrap())
                .output()
                .await?;
            let found = String::from_utf8_lossy(&output.stdout);
            ensure!(found == expected, "{typed}: {found:?}, {output:?}");
            Ok(Some(()))
        })
        .await?;
    }
    Ok(())
}

async fn an_interrupted_benchmark_deletes_its_topic(cluster: &Cluster) -> Result<()> {
    let load = ["bench", "transactions", "--seconds", "600"];
    let mut load = RunningCommand::start(cluster, &load, b"").await?;
    let topics = || cluster.command(&["topic", "list", "--output", "json"]);
    wait::until(
        "the benchmark has created its topic",
        RECOVERY_TIMEOUT,
        async || Ok(topics()?.contains("tidelog-bench").then_some(())),
    )
    .await?;
    let pid = load.process.id().and_then(|id| Pid::from_raw(id as i32));
    kill_process(pid.context("the benchmark is not running")?, Signal::INT)?;
    load.wait_for_stderr("was deleted").await?;
    ensure!(!load.process.wait().await?.success());
    let left = topics()?;
    ensure!(!left.contains("tidelog-bench"), "{left}");
    Ok(())
}
