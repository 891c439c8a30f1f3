//! Full disks: producers get a retriable error and consumers keep reading. Writes resume as soon as
//! there is free space, without a restart and without losing acknowledged records.

use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Result, ensure};
use tidelog_jepsen::{History, Kind};
use tidelog_tests::broker::http_get;
use tidelog_tests::load::{Load, key_of};
use tidelog_tests::produce::{PRODUCE_VERSION, batch, produce, request};
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::wire::Wire;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, bulk, dev, read, topics, wait};

use super::{RECOVERY_TIMEOUT, verify_topic_history};

const PARTITIONS: i32 = 3;
const STEP: u64 = 500;
const KAFKA_STORAGE_ERROR: i16 = 56;

/// A cluster with a small disk under every broker. Fields drop in order: the brokers first.
struct SmallDiskCluster {
    cluster: Cluster,
    disks: Vec<SmallDisk>,
    /// The results of the single probe writes that run beside the load.
    probes: Mutex<History>,
}

/// The history process ID of the probe writes, and their first value.
const PROBE: u32 = 500;
const PROBE_VALUES: u64 = 1_000_000_000;
const LOCKED: &str = "no test panics while holding the lock";

impl SmallDiskCluster {
    /// Returns `None` if the current user may not mount.
    async fn start(mebibytes: u32) -> Result<Option<Self>> {
        let mut disks = Vec::new();
        for _ in 0..3 {
            let Some(disk) = SmallDisk::mount(mebibytes)? else {
                eprintln!("SKIPPED: this test needs permission to mount small disks");
                return Ok(None);
            };
            disks.push(disk);
        }
        let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let cluster = Cluster::start_with(ClusterOptions {
            data_dirs: (1..).zip(disks.iter().map(SmallDisk::data_dir)).collect(),
            // Small files, so that a full disk takes effect quickly.
            settings: vec![
                setting("journal.file.bytes", "262144"),
                setting("log.segment.bytes", "1048576"),
                setting("disk.reserve.bytes", "4194304"),
            ],
            ..ClusterOptions::default()
        })
        .await?;
        Ok(Some(Self {
            cluster,
            disks,
            probes: Mutex::default(),
        }))
    }

    fn disk(&self, broker: BrokerId) -> &SmallDisk {
        &self.disks[usize::try_from(broker).expect("ids begin at 1") - 1]
    }

    /// Produces one record to a broker and returns the error code.
    async fn produce_to(&self, broker: BrokerId, topic: &str, partition: i32) -> Result<i16> {
        let value = PROBE_VALUES + self.probes.lock().expect(LOCKED).events.len() as u64;
        let mut wire = Wire::connect(self.cluster.broker(broker).kafka).await?;
        let records = batch([value.to_string().into()])?;
        // A write may wait for disk space until it times out, and the callers then try again.
        let request = request(topic, partition, records).with_timeout_ms(1_000);
        let response = wire.call(&request, PRODUCE_VERSION).await?;
        let response = &response.responses[0].partition_responses[0];
        let key = key_of(topic, partition);
        let mut probes = self.probes.lock().expect(LOCKED);
        match response.error_code {
            0 => probes.send_ok(PROBE, &key, value, Some(response.base_offset)),
            KAFKA_STORAGE_ERROR => probes.send_ended(PROBE, Kind::Fail, &key, value),
            _ => probes.send_ended(PROBE, Kind::Info, &key, value),
        }
        Ok(response.error_code)
    }

    /// Waits until a partition's leader rejects writes. Leadership moves while the disks fill up.
    async fn wait_for_storage_error(&self, topic: &str, partition: i32) -> Result<()> {
        wait::until("a storage error", RECOVERY_TIMEOUT, async || {
            for broker in 1..=3 {
                let leaders = topics::leaders(&self.cluster, broker, topic).await;
                if leaders.is_ok_and(|leaders| leaders.get(&partition) == Some(&broker))
                    && self.produce_to(broker, topic, partition).await? == KAFKA_STORAGE_ERROR
                {
                    return Ok(Some(()));
                }
            }
            Ok(None)
        })
        .await
    }

    /// Checks the combined history of a load and the probe writes.
    async fn check_history(&self, topic: &str, partitions: i32, load: Load) -> Result<()> {
        let mut history = load.finish().await?.history;
        let probes = std::mem::take(&mut *self.probes.lock().expect(LOCKED));
        history.events.extend(probes.events);
        verify_topic_history(&self.cluster, topic, partitions, history).await?;
        Ok(())
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_full_follower_disk_does_not_block_writes() -> Result<()> {
    let Some(small) = SmallDiskCluster::start(64).await? else {
        return Ok(());
    };
    let topic = "full-follower";
    topics::create(&small.cluster, topic, 1, 3).await?;
    let leader = topics::leader_of(&small.cluster, topic, 0).await?;
    let follower = leader % 3 + 1;
    let load = Load::start(&small.cluster.bootstrap(), topic, 1).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    small.disk(follower).fill()?;
    // Far more than fits in the follower's preallocated files.
    load.wait_for_acks(20 * STEP, RECOVERY_TIMEOUT).await?;
    ensure!(
        topics::leader_of(&small.cluster, topic, 0).await? == leader,
        "a follower's full disk caused a leader change"
    );
    small.disk(follower).free()?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    small.check_history(topic, 1, load).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_full_disk_keeps_only_what_no_other_replica_can_lead() -> Result<()> {
    let Some(small) = SmallDiskCluster::start(64).await? else {
        return Ok(());
    };
    let (cluster, topic, alone) = (&small.cluster, "full-leader", "alone");
    topics::create(cluster, topic, PARTITIONS, 3).await?;
    topics::create(cluster, alone, 1, 1).await?;
    let full = topics::leader_of(cluster, alone, 0).await?;
    let kafka = cluster.broker(full).kafka;
    bulk::write(kafka, alone, 0, 1, 0, &mut History::default()).await?;
    let leads = async |is_leading: bool| {
        wait::until("leadership to move", RECOVERY_TIMEOUT, async || {
            let leaders = topics::leaders(cluster, full % 3 + 1, topic).await?;
            let is_complete = leaders.len() == PARTITIONS as usize;
            let leads_any = leaders.values().any(|leader| *leader == full);
            Ok((is_complete && leads_any == is_leading).then_some(()))
        })
        .await
    };
    leads(true).await?;
    let load = Load::start(&cluster.bootstrap(), topic, PARTITIONS).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    small.disk(full).fill()?;
    leads(false).await?;
    writes_resume(&load, 0..PARTITIONS).await?;

    // The partition without another replica can be read but not written, and the status says so.
    let mut wire = Wire::connect(kafka).await?;
    let rejected = produce(&mut wire, alone, 0, batch(["1".into()])?).await?;
    ensure!(rejected.error_code == KAFKA_STORAGE_ERROR, "{rejected:?}");
    ensure!(read::read_replica(kafka, alone, 0, 1).await?.len() == 1);
    wait::until("the status to fail", RECOVERY_TIMEOUT, async || {
        let errors = cluster.failing_command(&["cluster", "status"]);
        let expected = "disks are full or hang: 1: alone-0";
        Ok(errors.ok().filter(|errors| errors.contains(expected)))
    })
    .await?;
    let (_, metrics) = http_get(cluster.broker(full).http, "/metrics").await?;
    ensure!(metrics.contains("tidelog_unwritable_partitions 1\n"));

    let second = full % 3 + 1;
    let (id, bootstrap) = (second.to_string(), cluster.bootstrap());
    let refusal = cluster.failing_command(&["broker", "maintenance", &id, "on"])?;
    ensure!(refusal.contains("cannot write"), "{refusal}");
    let output = dev::run(&[
        "broker",
        "maintenance",
        &id,
        "on",
        "--force",
        "--bootstrap",
        &bootstrap,
    ])?;
    let warning = String::from_utf8(output.stderr)?;
    ensure!(
        warning.contains(&format!("broker {full} cannot write")),
        "{warning}"
    );
    cluster.command(&["broker", "maintenance", &id, "off"])?;

    // A second full disk must keep its reserve, which the majority needs for deletions.
    small.disk(second).fill_except(3 << 20)?;
    let third = second % 3 + 1;
    wait::until("the last broker to reject", RECOVERY_TIMEOUT, async || {
        let leaders = topics::leaders(cluster, third, topic).await?;
        let is_leader = leaders.get(&0) == Some(&third);
        let is_rejected =
            is_leader && small.produce_to(third, topic, 0).await? == KAFKA_STORAGE_ERROR;
        Ok(is_rejected.then_some(()))
    })
    .await?;
    cluster.command(&["topic", "alter", topic, "--config", "retention.ms=-1"])?;

    small.disk(second).free()?;
    small.disk(full).free()?;
    leads(true).await?;
    cluster.command(&["cluster", "status", "--wait", "60"])?;
    small.check_history(topic, PARTITIONS, load).await
}

/// Waits until each of `partitions` acknowledges a new write.
async fn writes_resume(load: &Load, partitions: impl IntoIterator<Item = i32>) -> Result<()> {
    let since = Instant::now();
    for partition in partitions {
        wait::until("a write to the freed disk", RECOVERY_TIMEOUT, async || {
            Ok(load.first_ack_after(partition, since))
        })
        .await?;
    }
    Ok(())
}

/// Fills all disks twice. The second time, the brokers are killed while their disks are full.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn with_all_disks_full_reads_continue_and_writes_resume() -> Result<()> {
    let Some(mut small) = SmallDiskCluster::start(64).await? else {
        return Ok(());
    };
    let topic = "full-all";
    topics::create(&small.cluster, topic, PARTITIONS, 3).await?;
    let load = Load::start(&small.cluster.bootstrap(), topic, PARTITIONS).await?;
    for round in 0..2 {
        // A replica that is elected on a disk without any space may be unable to serve reads.
        wait::until("the preferred leaders", RECOVERY_TIMEOUT, async || {
            let metadata = topics::metadata(&small.cluster, 1, topic).await?;
            let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            let are_preferred = partitions.all(|p| p.replica_nodes.first() == Some(&p.leader_id));
            Ok(are_preferred.then_some(()))
        })
        .await?;
        load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
        for disk in &small.disks {
            disk.fill()?;
        }
        for partition in 0..PARTITIONS {
            small.wait_for_storage_error(topic, partition).await?;
        }
        for records in read::read_by_client(&small.cluster.bootstrap(), topic, PARTITIONS).await? {
            ensure!(!records.is_empty(), "nothing read from full disks");
        }
        if round > 0 {
            for broker in &mut small.cluster.brokers {
                broker.kill()?;
            }
        }
        for disk in &small.disks {
            disk.free()?;
        }
        small.cluster.start_all().await?;
        writes_resume(&load, 0..PARTITIONS).await?;
    }
    small.check_history(topic, PARTITIONS, load).await
}

/// A replica runs out of space during a snapshot transfer and continues once space is freed.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_fills_while_a_replica_catches_up_only_delays_it() -> Result<()> {
    let Some(mut small) = SmallDiskCluster::start(96).await? else {
        return Ok(());
    };
    let topic = "full-on-the-way";
    topics::create(&small.cluster, topic, 1, 3).await?;
    let leader = topics::leader_of(&small.cluster, topic, 0).await?;
    let lagging = leader % 3 + 1;
    small.cluster.broker_mut(lagging).kill()?;
    let mut history = History::default();
    let address = small.cluster.broker(leader).kafka;
    bulk::write(address, topic, 0, 48 << 20, 0, &mut history).await?;
    small.disk(lagging).fill_except(16 << 20)?;
    small.cluster.start_one(lagging)?;
    let copying = small.cluster.broker(lagging);
    copying.wait_for_log("the copy waits for the disk").await?;
    // The other replicas are unaffected.
    let load = Load::start(&small.cluster.bootstrap(), topic, 1).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    small.disk(lagging).free()?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    history.events.extend(load.finish().await?.history.events);
    verify_topic_history(&small.cluster, topic, 1, history).await?;
    Ok(())
}

/// Brokers shut down gracefully on full disks, and still have every acknowledged record after a
/// restart with free space.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_stops_on_a_full_disk() -> Result<()> {
    let Some(mut small) = SmallDiskCluster::start(64).await? else {
        return Ok(());
    };
    let topic = "full-stop";
    topics::create(&small.cluster, topic, PARTITIONS, 3).await?;
    let load = Load::start(&small.cluster.bootstrap(), topic, PARTITIONS).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    // The other brokers keep replicating data that this one has no space for.
    let follower = 1;
    small.disk(follower).fill()?;
    load.wait_for_acks(20 * STEP, RECOVERY_TIMEOUT).await?;
    small.cluster.broker_mut(follower).stop().await?;
    small.disk(follower).free()?;
    small.cluster.start_all().await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    // Now all disks are full.
    for disk in &small.disks {
        disk.fill()?;
    }
    small.wait_for_storage_error(topic, 0).await?;
    for broker in &mut small.cluster.brokers {
        broker.stop().await?;
    }
    for disk in &small.disks {
        disk.free()?;
    }
    small.cluster.start_all().await?;
    writes_resume(&load, 0..PARTITIONS).await?;
    small.check_history(topic, PARTITIONS, load).await
}

/// Deleting a topic to free space must not itself need free space.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_topic_frees_space_on_a_full_disk() -> Result<()> {
    let Some(small) = SmallDiskCluster::start(64).await? else {
        return Ok(());
    };
    let (kept, deleted) = ("full-kept", "full-deleted");
    topics::create(&small.cluster, kept, 1, 3).await?;
    topics::create(&small.cluster, deleted, 1, 3).await?;
    let mut written = History::default();
    let leader = topics::leader_of(&small.cluster, deleted, 0).await?;
    let address = small.cluster.broker(leader).kafka;
    bulk::write(address, deleted, 0, 16 << 20, 0, &mut written).await?;
    let load = Load::start(&small.cluster.bootstrap(), kept, 1).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    for disk in &small.disks {
        disk.fill()?;
    }
    small.wait_for_storage_error(kept, 0).await?;
    topics::delete(&small.cluster, 1, deleted).await?;
    writes_resume(&load, [0]).await?;
    small.check_history(kept, 1, load).await
}

/// The remedies for a full disk need a running broker, so it must start with less free space than
/// one journal file needs, and with none at all.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_restarts_on_a_full_disk() -> Result<()> {
    let Some(disk) = SmallDisk::mount(96)? else {
        eprintln!("SKIPPED: this test needs permission to mount a small disk");
        return Ok(());
    };
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let mut cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        data_dirs: vec![(1, disk.data_dir())],
        settings: vec![
            setting("journal.file.bytes", "16777216"),
            setting("disk.reserve.bytes", "16777216"),
        ],
        ..ClusterOptions::default()
    })
    .await?;
    let address = cluster.broker(1).kafka;
    let mut history = History::default();
    topics::create(&cluster, "kept", 1, 1).await?;
    topics::create(&cluster, "deleted", 1, 1).await?;
    bulk::write(address, "kept", 0, 1 << 20, 0, &mut history).await?;
    bulk::write(address, "deleted", 0, 20 << 20, 0, &mut History::default()).await?;

    cluster.broker_mut(1).stop().await?;
    disk.fill_except(12 << 20)?;
    cluster.restart(1).await?;
    cluster.broker_mut(1).kill()?;
    disk.fill()?;
    cluster.restart(1).await?;

    topics::delete(&cluster, 1, "deleted").await?;
    wait::until("free space", RECOVERY_TIMEOUT, async || {
        let (_, readiness) = http_get(cluster.broker(1).http, "/readyz").await?;
        Ok((!readiness.contains("nearly full")).then_some(()))
    })
    .await?;
    bulk::write(address, "kept", 0, 1 << 20, 1, &mut history).await?;
    verify_topic_history(&cluster, "kept", 1, history).await?;
    Ok(())
}
