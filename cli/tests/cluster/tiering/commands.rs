//! The commands and the console work across the boundary between remote and local records.

use super::*;
use serde_json::json;
use tidelog_tests::browser::Browser;
use tidelog_tests::dev::{self, Dev, free_base_port, kafka};

const TOPIC: &str = "events";

/// A single broker with an object for every ten records below `end`, and only record `end` on disk.
async fn with_objects(end: i64) -> Result<Tiered> {
    let tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    tiered.write(TOPIC, 0..1).await?;
    for end in (10..=end).step_by(10) {
        tiered.write(TOPIC, end - 9..end + 1).await?;
        tiered
            .wait_for_offset(TOPIC, LATEST_TIERED, end - 1)
            .await?;
    }
    tiered.wait_until_dropped(TOPIC, end).await?;
    Ok(tiered)
}

/// Runs a command that must succeed, and returns its standard output and standard error.
fn output(args: &[&str]) -> Result<String> {
    let output = dev::run(args)?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.success(), "{args:?}: {printed}");
    Ok(printed)
}

/// Checks that `tidelog consume` prints exactly the records of `offsets`.
fn check_records(cluster: &Cluster, topic: &str, offsets: Range<i64>) -> Result<()> {
    let printed = cluster.command(&["consume", topic, "--format", "%o %v\\n"])?;
    let found: Vec<&str> = printed.lines().map(str::trim_end).collect();
    let expected: Vec<String> = offsets.map(|n| format!("{n} record-{n}")).collect();
    ensure!(found == expected, "{found:?}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn describe_consume_and_log_show_both_tiers() -> Result<()> {
    let tiered = with_objects(20).await?;
    let cluster = &tiered.cluster;
    let described = json_of(cluster, "topic describe events")?;
    let partition = &described["partitions"][0];
    let records = |key: &str| partition[key].as_u64().map(|n| n as usize / RECORD_BYTES);
    let sizes = ["local_bytes", "remote_bytes", "upload_lag_bytes"].map(records);
    ensure!(sizes == [Some(1), Some(20), Some(0)], "{partition}");
    ensure!(partition["start_offset"] == 0 && partition["local_start_offset"] == 20);
    let (local, remote) = (&partition["local_bytes"], &partition["remote_bytes"]);
    let table = format!("REMOTE BYTES UPLOAD LAG BYTES 0 20 {local} {remote} 0");
    has(&command(cluster, "topic describe events")?, &[&table])?;
    command(cluster, "topic create plain")?;
    ensure!(!command(cluster, "topic describe plain")?.contains("REMOTE"));
    ensure!(!command(cluster, "topic describe plain --json")?.contains("remote"));
    check_records(cluster, TOPIC, 0..21)?;

    let data = cluster.broker(1).data_dir.display().to_string();
    let row = format!("REMOTE BYTES events-0 20 2 0 20 {remote}");
    has(&output(&["log", "list", &data])?, &[&row])?;
    has(
        &output(&["log", "verify", &data])?,
        &["no corruption found"],
    )?;
    has(&output(&["log", "dump", &data])?, &["offsets 20..20"])?;
    let journal = output(&["log", "journal", &data, "--records"])?;
    has(&journal, &[" remote bytes "])?;
    let dir = segments::partition_dir(cluster.broker(1), TOPIC, 0);
    for (number, suffix, expected) in [
        (0, "remote", "offsets 10..19"),
        (20, "local", "local start 20"),
    ] {
        let file = format!("{}/{number:020}.{suffix}", dir.display());
        has(&output(&["log", "dump", &file])?, &[expected])?;
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_topic_keeps_its_offsets_and_reports_lost_objects() -> Result<()> {
    let old = with_objects(40).await?;
    let id = json_of(&old.cluster, "topic describe events")?["id"].clone();
    let objects = old.objects().await?;
    let tiered = old.replace_cluster(1).await?;
    let cluster = &tiered.cluster;
    for lost in [&objects[0], &objects[2]] {
        tiered.store.remove(lost).await?;
    }

    let report = json_of(cluster, "topic recover events --dry-run --allow-partial")?;
    ensure!(report["id"] == id && report["former_owner"].is_string());
    let partition = &report["partitions"][0];
    ensure!(partition["start_offset"] == 10 && partition["end_offset"] == 40);
    ensure!(partition["expired_or_lost"] == json!({"first_offset": 0, "last_offset": 9}));
    ensure!(partition["gaps"] == json!([{"first_offset": 20, "last_offset": 29}]));
    let refused = cluster.failing_command(&["topic", "recover", TOPIC, "--take-over"])?;
    has(&refused, &["lost the offsets 20 to 29", "--allow-partial"])?;
    let refused = cluster.failing_command(&["topic", "recover", TOPIC, "--allow-partial"])?;
    has(&refused, &["belongs to cluster", "--take-over"])?;
    let unknown = cluster.failing_command(&["topic", "recover", "evens"])?;
    has(&unknown, &["no topic 'evens'", "events ("])?;
    ensure!(command(cluster, "topic list --json")?.is_empty());

    let id = id.as_str().context("an id")?;
    let bootstrap = cluster.bootstrap();
    let options =
        "topic recover --as again --take-over --allow-partial --config segment.ms=1h --bootstrap";
    let args: Vec<&str> = options.split(' ').chain([&*bootstrap, "--", id]).collect();
    let remedy = "topic delete-records again --partition 0 --before 30";
    let expected = [
        "recovered topic again",
        "BYTES 0 10 40 2 ",
        "offsets 0 to 9 have expired or are lost",
        "offsets 20 to 29 are lost",
        remedy,
        "committed offsets",
        "took the store over",
    ];
    has(&output(&args)?, &expected)?;
    // The command has waited for the partition, so this needs no retry.
    ensure!(tiered.try_list_offset("again", EARLIEST).await? == (0, 10));
    let described = command(cluster, "topic describe again")?;
    has(&described, &["segment.ms = 3600000", "retention.ms = -1"])?;
    let data = cluster.broker(1).data_dir.display().to_string();
    has(
        &output(&["log", "verify", &data])?,
        &["no corruption found"],
    )?;
    command(cluster, remedy)?;
    command(cluster, "produce again record-40")?;
    check_records(cluster, "again", 30..41)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_remote_records_and_restores_with_or_without_tiering() -> Result<()> {
    let source = with_objects(20).await?;
    // Its two retentions must stay equal while the restore lifts one of them.
    let frozen = "topic create frozen -c remote.storage.enable=true -c \
                  remote.log.copy.disable=true -c retention.ms=1d -c local.retention.ms=1d";
    command(&source.cluster, frozen)?;
    let backup = source.store.dir.path().join("backup").display().to_string();
    let taken = source.cluster.command(&["cluster", "backup", &backup])?;
    has(&taken, &["21 records"])?;

    let tiered = Tiered::start(1).await?;
    tiered.cluster.command(&["cluster", "restore", &backup])?;
    tiered.wait_for_offset(TOPIC, EARLIEST_LOCAL, 1).await?;
    check_records(&tiered.cluster, TOPIC, 0..21)?;
    let described = command(&tiered.cluster, "topic describe frozen")?;
    has(&described, &["local.retention.ms = 86400000"])?;

    let plain = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let restored = output(&["cluster", "restore", &backup, "-b", &plain.bootstrap()])?;
    let warning = "topic \"events\" is restored without tiered storage";
    has(&restored, &[warning, "remote.log.storage.system.enable"])?;
    check_records(&plain, TOPIC, 0..21)?;
    ensure!(!command(&plain, "topic describe events")?.contains("remote."));
    let refused = plain.failing_command(&["topic", "recover", "other"])?;
    has(&refused, &["Tiered storage is off"])
}

/// Reloads a page until it has all `parts`, because it omits what a busy leader is slow to report.
async fn wait_for_page(browser: &mut Browser, path: &str, parts: &[&str]) -> Result<String> {
    wait::until(path, RECOVERY_TIMEOUT, async || {
        let page = browser.get(&format!("/ui/topics/{path}")).await?;
        page.has(parts)?;
        Ok(Some(page.text))
    })
    .await
}

/// Counts the hits of a whole search. A page has a time limit, so a slow machine needs several.
async fn count_hits(browser: &mut Browser, mut path: String) -> Result<usize> {
    let mut hits = 0;
    loop {
        let page = browser.get(&path).await?;
        hits += page.text.matches(r#"class="expand""#).count();
        let Some((before, _)) = page.text.split_once(r#"">Continue</a>"#) else {
            page.has(&["in the range were searched"])?;
            return Ok(hits);
        };
        let link = before.rsplit('"').next().unwrap_or_default();
        path = link.replace("&#38;", "&");
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_console_reads_remote_records_and_says_when_it_cannot() -> Result<()> {
    let tiered = with_objects(20).await?;
    let browser = &mut Browser::new(tiered.cluster.broker(1).http);
    let sizes = [
        "97.7 KiB local · 1.9 MiB remote · 0 B upload lag",
        "Remote size",
    ];
    wait_for_page(browser, "events/partitions", &sizes).await?;
    command(&tiered.cluster, "topic create plain")?;
    let plain = wait_for_page(browser, "plain/partitions", &[">Size<"]).await?;
    ensure!(!plain.contains("Remote size") && !plain.contains("upload lag"));

    tiered.store.set_down(true)?;
    let failure = ["Partition 0 cannot be read", "remote storage"];
    let page = wait_for_page(browser, "events?after=0-0", &failure).await?;
    ensure!(!page.contains("record-20"), "the page skips remote records");
    tiered.store.set_down(false)?;
    for order in ["oldest", ""] {
        let search = format!("/ui/topics/events/search?find=record-&order={order}");
        let hits = wait::until(&search, RECOVERY_TIMEOUT, async || {
            count_hits(browser, search.clone()).await.map(Some)
        });
        let hits = hits.await?;
        ensure!(hits == 21, "{search} has {hits} hits");
    }
    wait_for_page(
        browser,
        "events/message?partition=0&offset=9",
        &["record-9"],
    )
    .await?;

    let delete = [("remote.log.delete.on.disable", "true")];
    tiered.set(TOPIC, &delete).await?;
    for (change, warning) in [
        ("retention.bytes?value=1000000", "1 partition larger than"),
        (
            "remote.storage.enable?value=false",
            "1.9 MiB will be deleted",
        ),
    ] {
        wait_for_page(browser, &format!("events/settings/{change}"), &[warning]).await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn dev_keeps_remote_records_in_its_data_directory() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let data = dir.path().join("a b%41");
    let port = free_base_port()?;
    let (path, base_port) = (data.display().to_string(), port.to_string());
    let options = "--brokers 1 --set remote.log.storage.system.enable=true --set \
                   remote.log.manager.task.interval.ms=50";
    let mut args: Vec<&str> = options.split(' ').collect();
    args.extend(["--data", &path, "--base-port", &base_port]);
    let bootstrap = kafka(port, 0).to_string();
    let run = |line: &str| {
        let args = line.split(' ').chain(["-b", &bootstrap]);
        output(&args.collect::<Vec<_>>())
    };

    let mut dev = Dev::start(&args, &dir.path().join("first"))?;
    dev.wait_for_output("ready: ", RECOVERY_TIMEOUT).await?;
    run("topic create events -c remote.storage.enable=true -c local.retention.ms=1")?;
    run("produce events hello")?;
    wait::until("the record is remote", RECOVERY_TIMEOUT, async || {
        let described = run("topic describe events --json")?;
        Ok(described.contains("\"local_start_offset\":1").then_some(()))
    })
    .await?;
    ensure!(data.join("remote/cluster.json").exists());
    ensure!(dev.stop().await?.success());

    let mut dev = Dev::start(&args, &dir.path().join("second"))?;
    dev.wait_for_output("ready: ", RECOVERY_TIMEOUT).await?;
    has(&run("consume events")?, &["hello"])?;
    ensure!(dev.stop().await?.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_cluster_removes_its_store_when_it_is_killed() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let options = "--brokers 1 --temporary --set remote.log.storage.system.enable=true";
    let args: Vec<&str> = options.split(' ').collect();
    let mut dev = Dev::start(&args, &dir.path().join("out"))?;
    dev.wait_for_output("}\n", RECOVERY_TIMEOUT).await?;
    let printed = dev.printed();
    let info: Value = serde_json::from_str(printed.lines().last().unwrap_or_default())?;
    let log = Path::new(info["brokers"][0]["log"].as_str().context("a log")?);
    let root = log.ancestors().nth(2).context("the cluster's directory")?;
    wait::until("the store has an owner", RECOVERY_TIMEOUT, async || {
        Ok(root.join("remote/cluster.json").exists().then_some(()))
    })
    .await?;
    drop(dev);
    wait::until("nothing is left", RECOVERY_TIMEOUT, async || {
        Ok((!root.exists()).then_some(()))
    })
    .await
}
