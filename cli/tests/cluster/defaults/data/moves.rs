//! Gives a cluster unusual `log.*` defaults, and moves its topics in every way that there is. Retention and
//! compaction must then delete nothing that the source keeps.

use super::*;
use crate::RECOVERY_TIMEOUT;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use tidelog_tests::wait;

type Settings = Vec<(&'static str, &'static str)>;

const SEEDS: u64 = 6;
const RECORDS: usize = 6;
const FREQUENT_CHECKS: [(&str, &str); 5] = [
    ("log.retention.check.interval.ms", "50"),
    ("log.cleaner.backoff.ms", "50"),
    ("log.roll.ms", "50"),
    ("remote.log.manager.task.interval.ms", "50"),
    ("remote.log.storage.system.enable", "true"),
];

struct Case {
    /// The defaults in the source's file.
    in_file: Settings,
    /// The defaults that the source gets at run time.
    dynamic: Settings,
    /// The defaults of the cluster that gets the backup, the link and the recovery.
    of_target: Settings,
    is_compacted: bool,
    is_whole_backup: bool,
}

impl Case {
    /// The seed takes the cleanup policies in turn, and the rest is drawn.
    fn new(seed: u64) -> Case {
        let mut state = seed;
        let mut draw = |count: usize| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % count
        };
        let policy = ["delete", "compact", "compact,delete"][seed as usize % 3];
        let retentions = [
            ("log.retention.hours", "-1"),
            ("log.retention.minutes", "129600"),
            ("log.retention.ms", "-1"),
            ("log.retention.ms", "7776000000"),
        ];
        let mut defaults = vec![("log.cleanup.policy", policy)];
        defaults.extend((policy != "compact").then(|| retentions[draw(4)]));
        let further = [
            ("log.retention.bytes", "1000000000"),
            ("log.cleaner.min.compaction.lag.ms", "7776000000"),
            ("log.cleaner.delete.retention.ms", "7776000000"),
        ];
        defaults.extend(further.into_iter().filter(|_| draw(2) == 0));
        let (dynamic, in_file) = defaults.into_iter().partition(|(name, _)| {
            !name.ends_with("hours") && !name.ends_with("minutes") && draw(3) == 0
        });
        let strict = [
            ("log.cleanup.policy", "compact,delete"),
            ("log.retention.bytes", "1"),
            ("log.cleaner.delete.retention.ms", "0"),
        ];
        Case {
            in_file,
            dynamic,
            of_target: strict.into_iter().filter(|_| draw(2) == 0).collect(),
            is_compacted: policy != "delete",
            is_whole_backup: draw(2) == 0,
        }
    }
}

fn options(defaults: &Settings, store: &Path) -> ClusterOptions {
    let mut options = brokers(1, &FREQUENT_CHECKS);
    let url = format!("file://{}", store.display());
    for (name, value) in defaults
        .iter()
        .copied()
        .chain([("remote.storage.url", &*url)])
    {
        options
            .settings
            .push((name.to_owned(), format!("'{value}'")));
    }
    options
}

fn records(cluster: &Cluster, topic: &str) -> Result<BTreeSet<String>> {
    let printed = cluster.command(&["consume", topic, "--format", "%k=%v\\n"])?;
    Ok(printed.lines().map(str::to_owned).collect())
}

async fn fill(cluster: &Cluster, topic: &str, options: &str) -> Result<()> {
    run(cluster, &format!("topic create {topic} -p 1{options}"))?;
    write_old_records(cluster, topic).await
}

/// Waits until retention and compaction have each shortened two new topics, one after the other. The
/// second shows that the pass which has found the first has ended.
async fn wait_for_cleanup(cluster: &Cluster) -> Result<()> {
    for round in 0..2 {
        let [expiring, compacted] = ["expiring", "compacted"]
            .map(|kind| format!("{kind}-{}-{round}", cluster.broker(1).kafka.port()));
        fill(
            cluster,
            &expiring,
            " -c cleanup.policy=delete -c retention.ms=1",
        )
        .await?;
        fill(
            cluster,
            &compacted,
            " -c cleanup.policy=compact -c min.compaction.lag.ms=0",
        )
        .await?;
        wait::until("retention and compaction", RECOVERY_TIMEOUT, async || {
            let left = (records(cluster, &expiring)?, records(cluster, &compacted)?);
            Ok((left.0.is_empty() && left.1.len() <= RECORDS / 2).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// Changes the store of `reader` from `former` to `store`. The first cluster that checks an empty store becomes
/// its owner, so this waits until the store has one.
async fn share_store(reader: &mut Cluster, former: &Path, store: &Path) -> Result<()> {
    wait::until("an owner of the store", RECOVERY_TIMEOUT, async || {
        Ok(store.join("cluster.json").exists().then_some(()))
    })
    .await?;
    let broker = reader.broker_mut(1);
    broker.stop().await?;
    let config = std::fs::read_to_string(&broker.config_path)?;
    let config = config.replace(&*former.to_string_lossy(), &store.to_string_lossy());
    std::fs::write(&broker.config_path, config)?;
    reader.restart(1).await
}

/// Returns the ways of moving that have lost records.
async fn losses(case: &Case) -> Result<Vec<&'static str>> {
    let dir = tempfile::tempdir()?;
    let [store, first_store, other_store, backup, file] =
        ["store", "first", "other", "backup", "a.toml"].map(|it| dir.path().join(it));
    for path in [&store, &first_store, &other_store] {
        std::fs::create_dir(path)?;
    }
    let [mut source, mut target, standby] = Cluster::start_linked([
        options(&case.in_file, &store),
        options(&case.of_target, &first_store),
        options(&Settings::new(), &other_store),
    ])
    .await?;
    share_store(&mut target, &first_store, &store).await?;
    for (name, value) in &case.dynamic {
        run(
            &source,
            &format!("broker alter all --config {name}={value}"),
        )?;
    }
    fill(&source, "saved", "").await?;
    let part = if case.is_whole_backup {
        ""
    } else {
        " --topic saved"
    };
    run(
        &source,
        &format!("cluster backup {}{part}", backup.display()),
    )?;
    run(
        &target,
        &format!("cluster restore {}{part}", backup.display()),
    )?;

    fill(&source, "linked", "").await?;
    run(&target, "link create l --source c0 --topics linked")?;
    let mut moves = vec![
        ("backup", &target, "saved"),
        ("link", &target, "linked"),
        ("standby", &standby, "saved"),
        ("export", &standby, "exported"),
    ];
    if !case.is_compacted {
        fill(&source, "tiered", " -c remote.storage.enable=true").await?;
        wait::until("the upload", RECOVERY_TIMEOUT, async || {
            let stored: Value =
                serde_json::from_str(&run(&target, "topic recover tiered --dry-run --json")?)?;
            Ok((stored["partitions"][0]["end_offset"] == RECORDS).then_some(()))
        })
        .await?;
        run(&target, "topic recover tiered --read-only")?;
        moves.push(("tiered recovery", &target, "tiered"));
    }
    let exported = run(&source, "export saved --only topic")?;
    std::fs::write(&file, exported.replace("saved", "exported"))?;
    run(&standby, &format!("apply {} --execute", file.display()))?;
    write_old_records(&standby, "exported").await?;

    // All topics of the source have the same records and defaults.
    wait_for_cleanup(&source).await?;
    let kept = records(&source, "saved")?;
    ensure!(!kept.is_empty(), "the source keeps nothing");
    run(&standby, "link create l --source c0 --everything")?;
    run(&standby, "link check l")?;
    run(&target, "link check l")?;
    run(&target, "link promote l")?;
    source.broker_mut(1).kill()?;
    run(&standby, "link failover l")?;
    for cluster in [&target, &standby] {
        wait_for_cleanup(cluster).await?;
    }
    let mut losses = Vec::new();
    for (way, cluster, topic) in moves {
        losses.extend((!kept.is_subset(&records(cluster, topic)?)).then_some(way));
    }
    Ok(losses)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_moved_topic_keeps_all_that_its_source_keeps() -> Result<()> {
    let mut failures = Vec::new();
    for seed in 0..SEEDS {
        let case = Case::new(seed);
        let losses = losses(&case).await?;
        if !losses.is_empty() {
            let Case {
                in_file,
                dynamic,
                of_target,
                ..
            } = case;
            failures.push(format!("seed {seed}: {losses:?} lost records of {in_file:?} and {dynamic:?} in {of_target:?}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
