//! Disks that cannot read a block or return wrong bytes, and file systems that lack something.

mod file_systems;
mod running;
mod scrubs;
mod starts;

use crate::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use bytes::Bytes;
use std::path::PathBuf;
use tidelog_tests::faulty_disk::{FaultyDisk, Lasting, Operation, Options};
use tidelog_tests::wire::Wire;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, produce, read, segments, topics, wait};

const TOPIC: &str = "orders";
const RECORDS: i64 = 200;
const BROKERS: [BrokerId; 3] = [1, 2, 3];

/// Three brokers on one faulty disk. Each has [`RECORDS`] batches of about 1 KB in one segment.
struct Fixture {
    cluster: Cluster,
    disk: FaultyDisk,
    /// The intact segment.
    bytes: Vec<u8>,
}

impl Fixture {
    async fn start() -> Result<Option<Fixture>> {
        let Some(disk) = FaultyDisk::mount(Options::default())? else {
            return Ok(None);
        };
        let mut cluster = Cluster::start_with(ClusterOptions {
            data_dirs: BROKERS
                .map(|id| (id, disk.dir().join(id.to_string())))
                .into(),
            settings: vec![("journal.file.bytes".to_owned(), "2097152".to_owned())],
            ..ClusterOptions::default()
        })
        .await?;
        topics::create(&cluster, TOPIC, 1, 3).await?;
        write(&cluster, 0..RECORDS).await?;
        for id in BROKERS {
            read::read_replica(cluster.broker(id).kafka, TOPIC, 0, RECORDS).await?;
        }
        // The checkpoints of a stop leave the segments with the only copies.
        for id in BROKERS {
            cluster.broker_mut(id).stop().await?;
        }
        let mut fixture = Fixture {
            cluster,
            disk,
            bytes: Vec::new(),
        };
        fixture.bytes = std::fs::read(fixture.segment(1))?;
        Ok(Some(fixture))
    }

    fn segment(&self, broker: BrokerId) -> PathBuf {
        segments::partition_dir(self.cluster.broker(broker), TOPIC, 0)
            .join(format!("{:020}.log", 0))
    }

    fn position_of(&self, offset: i64) -> u64 {
        (self.bytes.len() as i64 / RECORDS * offset).unsigned_abs()
    }

    fn fail_block(&self, path: &std::path::Path, position: u64) -> Result<()> {
        self.disk
            .fail_block(Operation::Read, path, position, Lasting::UntilOverwritten)?;
        self.disk.evict(path)
    }

    /// Waits until a consumer gets `end` records from `broker`, and its disk has the intact segment.
    async fn wait_for_repair(&self, broker: BrokerId, end: i64) -> Result<()> {
        let records = read::read_replica(self.cluster.broker(broker).kafka, TOPIC, 0, end).await?;
        let expected = (0..end).map(|offset| (offset, offset.unsigned_abs()));
        ensure!(
            records.into_iter().eq(expected),
            "broker {broker} has other records"
        );
        wait::until("the intact segment", RECOVERY_TIMEOUT, async || {
            self.disk.evict(&self.segment(broker))?;
            Ok(std::fs::read(self.segment(broker))?
                .starts_with(&self.bytes)
                .then_some(()))
        })
        .await
    }
}

async fn write(cluster: &Cluster, numbers: std::ops::Range<i64>) -> Result<()> {
    write_to(cluster, TOPIC, numbers).await
}

async fn write_to(cluster: &Cluster, topic: &str, numbers: std::ops::Range<i64>) -> Result<()> {
    let mut next = numbers.start;
    wait::until("the records to be written", RECOVERY_TIMEOUT, async || {
        let leader = cluster.broker(topics::leader_of(cluster, topic, 0).await?);
        let mut wire = Wire::connect(leader.kafka).await?;
        while next < numbers.end {
            // A batch that consists of parts of two topics must be corrupt.
            let value = match topic {
                TOPIC => format!("{next:<1000}"),
                _ => format!("{next:0>1000}"),
            };
            let batch = produce::batch([Bytes::from(value)])?;
            let produced = produce::produce(&mut wire, topic, 0, batch).await?;
            ensure!(produced.error_code == 0, "error {}", produced.error_code);
            next += 1;
        }
        Ok(Some(()))
    })
    .await
}
