//! `tidelog cluster restore` into a cluster that is in use, and with records above the limits.

use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use tempfile::TempDir;
use tidelog_client::{
    Admin, Compression, ConfigResource, ConfigSource, Consumer, ConsumerConfig, Producer,
    ProducerConfig, Record, StartPosition, TopicPartition,
};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::RECOVERY_TIMEOUT;

/// One broker, and a directory for a backup.
struct Fixture {
    cluster: Cluster,
    admin: Admin,
    dir: TempDir,
}

impl Fixture {
    async fn start() -> Result<Fixture> {
        let cluster = Cluster::start_with(ClusterOptions {
            brokers: 1,
            ..ClusterOptions::default()
        })
        .await?;
        Ok(Fixture {
            admin: Admin::new(client(&cluster.bootstrap())).await?,
            cluster,
            dir: TempDir::new()?,
        })
    }

    /// Runs a command line in which `BACKUP` stands for the backup directory.
    fn run(&self, line: &str) -> Result<String> {
        let dir = self.dir.path().to_str().context("path is not UTF-8")?;
        let args = line.split(' ');
        let args: Vec<_> = args.map(|a| if a == "BACKUP" { dir } else { a }).collect();
        self.cluster.command(&args)
    }

    async fn settings(
        &self,
        resource: ConfigResource,
        source: ConfigSource,
    ) -> Result<BTreeMap<String, String>> {
        let all = self.admin.describe_configs(&resource).await?.into_iter();
        let set = all.filter(|entry| entry.source == source);
        Ok(set.filter_map(|e| Some((e.name, e.value?))).collect())
    }

    async fn default_retention_ms(&self) -> Result<String> {
        let source = ConfigSource::DynamicDefaultBroker;
        let mut settings = self.settings(ConfigResource::AllBrokers, source).await?;
        settings
            .remove("log.retention.ms")
            .context("log.retention.ms is not set")
    }
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_full_restore_changes_broker_settings_and_it_lists_them() -> Result<()> {
    let fixture = Fixture::start().await?;
    fixture.run("topic create prices ledger")?;
    fixture.run("broker alter all --config log.retention.ms=43200000")?;
    fixture.run("broker alter 1 --config broker.maintenance=true")?;
    fixture.run("group alter jobs --config share.delivery.count.limit=3")?;
    let (group, source) = (ConfigResource::Group("jobs".into()), ConfigSource::Group);
    // A backup includes only groups that exist, so create the group by committing an offset.
    let offsets = [(TopicPartition::new("ledger", 0), 0)].into();
    fixture.admin.alter_group_offsets("jobs", &offsets).await?;
    fixture.run("cluster backup BACKUP --topic prices")?;
    fixture.run("broker alter all --config log.retention.ms=7776000000")?;
    fixture.run("broker maintenance 1 off")?;
    fixture.run("group alter jobs --config share.delivery.count.limit=4")?;
    fixture.run("topic delete prices")?;

    fixture.run("cluster restore BACKUP --beside")?;
    ensure!(fixture.default_retention_ms().await? == "7776000000");
    let prices = ConfigResource::Topic("prices".into());
    let topic_settings = fixture.settings(prices, ConfigSource::Topic).await?;
    ensure!(
        topic_settings["retention.ms"] == "43200000",
        "{topic_settings:?}"
    );
    let group_settings = fixture.settings(group, source).await?;
    ensure!(group_settings["share.delivery.count.limit"] == "4");

    fixture.run("topic delete prices ledger")?;
    let setting = "set log.retention.ms=43200000 for all brokers\n";
    let planned = fixture.run("cluster restore BACKUP --dry-run")?;
    ensure!(
        planned.starts_with(&format!("would {setting}")),
        "{planned}"
    );
    ensure!(fixture.default_retention_ms().await? == "7776000000");
    let done = fixture.run("cluster restore BACKUP")?;
    ensure!(done.starts_with(setting), "{done}");
    ensure!(fixture.default_retention_ms().await? == "43200000");
    let own = fixture.settings(ConfigResource::Broker(1), ConfigSource::DynamicBroker);
    let own = own.await?;
    ensure!(own.is_empty(), "maintenance was restored: {own:?}");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_fits_only_when_compressed_is_restored() -> Result<()> {
    let fixture = Fixture::start().await?;
    let bootstrap = fixture.cluster.bootstrap();
    fixture.run("topic create large --partitions 1 --config segment.bytes=1048576")?;
    // The second value is larger than the default producer buffer.
    let values = [1_700_000, 33 << 20].map(|bytes| vec![b'x'; bytes]);
    let config = ProducerConfig::default()
        .with_compression(Compression::Gzip)
        .with_buffer_bytes(64 << 20);
    let producer = Producer::new(client(&bootstrap), config).await?;
    for value in &values {
        producer.send(Record::new("large", value.clone())).await?;
    }
    producer.close().await?;
    fixture.run("cluster backup BACKUP")?;
    fixture.run("topic delete large")?;
    fixture.run("cluster restore BACKUP")?;

    let mut consumer = Consumer::new(client(&bootstrap), ConsumerConfig::default()).await?;
    let start = ("large".to_owned(), 0, StartPosition::Earliest);
    consumer.assign([start]).await?;
    let mut restored = Vec::new();
    while restored.len() < values.len() {
        let records = consumer.next().await?.records.into_iter();
        restored.extend(records.filter_map(|record| record.value));
    }
    ensure!(restored == values);
    let topic = ConfigResource::Topic("large".to_owned());
    let settings = fixture.settings(topic, ConfigSource::Topic).await?;
    let own = [("segment.bytes".to_owned(), "1048576".to_owned())];
    ensure!(settings == own.into(), "{settings:?}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_group_keeps_its_offsets_in_other_topics() -> Result<()> {
    let fixture = Fixture::start().await?;
    fixture.run("topic create deleted kept --partitions 1")?;
    for topic in ["deleted", "kept", "kept"] {
        fixture.run(&format!("produce {topic} record"))?;
    }
    let (deleted, kept) = (
        TopicPartition::new("deleted", 0),
        TopicPartition::new("kept", 0),
    );
    let admin = &fixture.admin;
    let offsets = [(deleted.clone(), 1), (kept.clone(), 2)].into();
    admin.alter_group_offsets("g", &offsets).await?;
    fixture.run("cluster backup BACKUP --topic deleted")?;
    let delete = async || {
        fixture.run("topic delete deleted")?;
        wait::until("the offset is deleted", RECOVERY_TIMEOUT, async || {
            let committed = admin.group_offsets("g").await?;
            Ok((!committed.contains_key(&deleted)).then_some(()))
        })
        .await
    };
    delete().await?;
    fixture.run("cluster restore BACKUP --beside")?;
    let committed = admin.group_offsets("g").await?;
    ensure!((committed[&deleted].offset, committed[&kept].offset) == (1, 2));

    // With an active member, the restore is rejected before it creates the topic.
    delete().await?;
    let bootstrap = fixture.cluster.bootstrap();
    let args = ["consume", "kept", "--follow", "--group", "g"];
    let _member = tokio::process::Command::new(tidelog_tests::cluster::binary()?)
        .args(args)
        .args(["--bootstrap", &bootstrap])
        .kill_on_drop(true)
        .spawn()?;
    wait::until("a member", RECOVERY_TIMEOUT, async || {
        Ok((!admin.describe_group("g").await?.members.is_empty()).then_some(()))
    })
    .await?;
    let error = fixture.run("cluster restore BACKUP --beside").err();
    let error = error.context("the restore must fail")?.to_string();
    ensure!(error.contains("--skip-group g"), "{error}");
    fixture.run("cluster restore BACKUP --beside --skip-group g")?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn many_small_topics_share_their_requests() -> Result<()> {
    const TOPICS: i32 = 40;
    let (source, target) = (Fixture::start().await?, Fixture::start().await?);
    let names = Vec::from_iter((0..TOPICS).map(|number| format!("t{number}")));
    // These partitions fill two batches.
    source.run(&format!("topic create {} --partitions 4", names.join(" ")))?;
    for (number, name) in (0..).zip(&names) {
        source.run(&format!("produce {name} {name} --partition {}", number % 4))?;
        let offsets = [(TopicPartition::new(name.as_str(), number % 4), 1)].into();
        source.admin.alter_group_offsets(name, &offsets).await?;
    }
    source.run("cluster backup BACKUP")?;
    let fetches = source.cluster.broker(1).requests("Fetch").await?;
    ensure!((1..TOPICS as u64).contains(&fetches), "{fetches} fetches");

    let backup = source.dir.path().display();
    target.run(&format!("cluster restore {backup}"))?;
    // Each batch is validated, and then created.
    let creations = target.cluster.broker(1).requests("CreateTopics").await?;
    ensure!(creations == 4, "{creations} requests");
    let records = |fixture: &Fixture| -> Result<BTreeSet<String>> {
        let printed = fixture.run("consume t* --format %t:%p=%v\\n")?;
        Ok(printed.lines().map(str::to_owned).collect())
    };
    let restored = records(&target)?;
    ensure!(restored.len() == names.len() && restored == records(&source)?);
    for (number, name) in (0..).zip(&names) {
        let committed = target.admin.group_offsets(name).await?;
        ensure!(committed[&TopicPartition::new(name.as_str(), number % 4)].offset == 1);
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_topic_leaves_no_empty_topics_behind() -> Result<()> {
    let fixture = Fixture::start().await?;
    fixture.run("topic create a b c --partitions 1")?;
    fixture.run("cluster backup BACKUP")?;
    fixture.run("topic delete a b c")?;
    super::backup::edit_manifest(fixture.dir.path(), |manifest| {
        manifest["topics"][1]["replication_factor"] = 3.into();
    })?;
    let error = fixture.run("cluster restore BACKUP").err();
    let error = error.context("the restore must fail")?.to_string();
    ensure!(error.contains("topic \"b\""), "{error}");
    let topics = fixture.admin.list_topics().await?;
    ensure!(topics.iter().all(|topic| topic.internal));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_restore_has_the_settings_of_every_group() -> Result<()> {
    const SETTING: &str = "consumer.session.timeout.ms";
    let (source, target) = (Fixture::start().await?, Fixture::start().await?);
    let groups = ["a", "b", "c"];
    source.run("topic create orders --partitions 1")?;
    for group in groups {
        let offsets = [(TopicPartition::new("orders", 0), 0)].into();
        source.admin.alter_group_offsets(group, &offsets).await?;
        source.run(&format!("group alter {group} --config {SETTING}=51000"))?;
    }
    source.run("cluster backup BACKUP")?;
    let set_timeout_of_b = |value: &str| {
        super::backup::edit_manifest(source.dir.path(), |manifest| {
            manifest["groups"][1]["configs"][SETTING] = value.into();
        })
    };
    let restore = format!("cluster restore {} --beside", source.dir.path().display());
    set_timeout_of_b("1")?;
    ensure!(target.run(&restore).is_err());
    set_timeout_of_b("51000")?;
    target.run(&format!("{restore} --resume"))?;
    for group in groups {
        let resource = ConfigResource::Group(group.into());
        let settings = target.settings(resource, ConfigSource::Group).await?;
        ensure!(settings.contains_key(SETTING), "{group} has {settings:?}");
    }
    Ok(())
}

/// A restore lists the topics first, and then looks up their offsets.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_has_listed_the_topics_finds_their_new_leaders() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, "orders", 1, 3).await?;
    let leader = topics::leader_of(&cluster, "orders", 0).await?;
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    wait::until("the topic is listed", RECOVERY_TIMEOUT, async || {
        let listed = admin.list_topics().await?;
        Ok(listed.iter().any(|it| it.name == "orders").then_some(()))
    })
    .await?;
    cluster.broker_mut(leader).kill()?;
    let end = ("orders".to_owned(), 0, StartPosition::Latest);
    ensure!(admin.offsets([end]).await? == [("orders".to_owned(), 0, 0)]);
    Ok(())
}
