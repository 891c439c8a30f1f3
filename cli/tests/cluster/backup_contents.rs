//! Backups contain users, ACLs, quotas and the progress of queues, in files that only their owner
//! can read.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use tempfile::TempDir;
use tidelog_client::{Admin, ShareConfig, ShareConsumer};
use tidelog_tests::Cluster;
use tidelog_tests::client_suite::ground::client;

use super::access_commands::{SecuredBroker, succeeded};

fn run(secured: &SecuredBroker, line: &str) -> Result<String> {
    secured.root(&line.split(' ').collect::<Vec<_>>(), "ann's secret")
}

/// Users, ACLs and quotas, as the commands list them.
fn access(secured: &SecuredBroker) -> Result<[String; 3]> {
    let list = |noun: &str| run(secured, &format!("{noun} list --output json"));
    Ok([list("user")?, list("acl")?, list("quota")?])
}

async fn secured_cluster() -> Result<SecuredBroker> {
    let secured = SecuredBroker::start().await?;
    run(&secured, "topic create orders")?;
    run(&secured, "user add ann")?;
    run(&secured, "acl add --user ann --topic orders* --read")?;
    run(&secured, "quota set --user ann --produce 10MB")?;
    Ok(secured)
}

fn check_private(path: &Path) -> Result<()> {
    let mode = path.metadata()?.permissions().mode();
    ensure!(mode & 0o077 == 0, "{} has mode {mode:o}", path.display());
    if path.is_dir() {
        for entry in path.read_dir()? {
            check_private(&entry?.path())?;
        }
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_full_restore_restores_users_acls_and_quotas() -> Result<()> {
    let dir = TempDir::new()?;
    let path = dir.path().join("backup");
    let backup = path.to_str().context("a UTF-8 path")?;
    let source = secured_cluster().await?;
    let summary = run(&source, &format!("cluster backup {backup}"))?;
    ensure!(
        summary.ends_with("1 users, 1 ACLs, 1 quotas\n"),
        "{summary}"
    );
    check_private(&path)?;
    source
        .cluster
        .broker(1)
        .wait_for_log("export SCRAM credentials")
        .await?;

    let target = SecuredBroker::start().await?;
    let empty = access(&target)?;
    run(&target, &format!("cluster restore {backup} --dry-run"))?;
    for option in ["--beside", "--topic orders"] {
        run(&target, &format!("cluster restore {backup} {option}"))?;
        ensure!(access(&target)? == empty, "{option}");
        run(&target, "topic delete orders")?;
    }
    run(&target, &format!("cluster restore {backup}"))?;
    ensure!(access(&target)? == access(&source)?);
    let list = ["topic", "list"];
    let topics = succeeded(&list, target.user("ann", "ann's secret", &list, "")?)?;
    ensure!(topics.contains("orders"), "{topics}");

    // An existing user keeps the current password.
    run(&target, "topic delete orders")?;
    target.root(&["user", "password", "ann"], "a newer secret")?;
    run(&target, &format!("cluster restore {backup}"))?;
    succeeded(&list, target.user("ann", "a newer secret", &list, "")?)?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_by_a_regular_user_is_partial_and_has_no_credentials() -> Result<()> {
    let dir = TempDir::new()?;
    let backup = dir.path().to_str().context("a UTF-8 path")?;
    let secured = secured_cluster().await?;
    run(&secured, "acl add --user ann --cluster --all")?;
    run(&secured, "acl add --user ann --topic orders --all")?;
    let strict = ["cluster", "backup", backup, "--require-complete"];
    let refused = secured.user("ann", "ann's secret", &strict, "")?;
    ensure!(
        !refused.status.success() && String::from_utf8(refused.stderr)?.contains("may hide topics")
    );
    let args = ["cluster", "backup", backup, "--allow-partial", "--json"];
    let output = secured.user("ann", "ann's secret", &args, "")?;
    let warning = String::from_utf8(output.stderr.clone())?;
    ensure!(warning.contains("without users"), "{warning}");
    let summary: Value = serde_json::from_str(&succeeded(&args, output)?)?;
    ensure!(
        summary["missing"][0] == "users" && summary["acls"] == 3,
        "{summary}"
    );
    let manifest = std::fs::read_to_string(dir.path().join("manifest.json"))?;
    ensure!(!manifest.contains("stored_key"));
    ensure!(summary["may_be_partial"] == true && manifest.contains("may_be_partial"));

    // A user who may read ACLs and quotas, but not change them, still restores the topics.
    let target = SecuredBroker::start().await?;
    run(&target, "user add ann")?;
    run(
        &target,
        "acl add --user ann --cluster --describe --describe-configs",
    )?;
    run(&target, "acl add --user ann --topic orders --all")?;
    let args = ["cluster", "restore", backup, "--allow-partial"];
    let summary = succeeded(&args, target.user("ann", "ann's secret", &args, "")?)?;
    ensure!(
        summary.ends_with("without users, quotas, ACLs\n"),
        "{summary}"
    );
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_queue_delivers_exactly_the_unfinished_jobs() -> Result<()> {
    let dir = TempDir::new()?;
    let backup = dir.path().to_str().context("a UTF-8 path")?;
    let source = Cluster::start().await?;
    let run = |cluster: &Cluster, line: &str| cluster.command(&line.split(' ').collect::<Vec<_>>());
    run(&source, "topic create jobs --partitions 1")?;
    run(
        &source,
        "group alter workers --config share.auto.offset.reset=earliest",
    )?;
    for job in ["deleted", "a", "b", "c", "d"] {
        run(&source, &format!("produce jobs {job}"))?;
    }
    // The offsets of the restored topic differ.
    run(
        &source,
        "topic delete-records jobs --partition 0 --before 1",
    )?;
    let config = ShareConfig::new("workers");
    let worker = ShareConsumer::new(client(&source.bootstrap()), config, ["jobs"]).await?;
    let mut unfinished = Vec::new();
    for _ in 0..4 {
        let job = worker.next().await?;
        match job.record().value.as_deref() {
            Some(b"a" | b"c" | b"d") => job.ack().await?,
            _ => unfinished.push(job),
        }
    }
    worker.close().await;
    run(&source, "produce jobs e")?;
    run(&source, &format!("cluster backup {backup}"))?;
    drop(source);

    let target = Cluster::start().await?;
    run(&target, &format!("cluster restore {backup}"))?;
    let admin = Admin::new(client(&target.bootstrap())).await?;
    let progress = admin.share_group_progress("workers").await?.into_values();
    let lags: Vec<_> = progress.flatten().map(|p| p.lag).collect();
    ensure!(lags == [Some(2)], "{lags:?}");
    let taken = run(&target, "queue take workers --topic jobs -n 2")?;
    ensure!(taken == "b\ne\n", "{taken:?}");
    Ok(())
}
