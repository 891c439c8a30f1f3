//! Tiered storage in a run: its settings, and the check that records have left the brokers' disks.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_proto_kafka::DescribeLogDirsRequest;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::nemesis::Nemesis;
use super::queue::QUEUE;
use super::{APPENDED, Options, PLAIN, TRANSACTED, key_of, topics, wire};

/// `local.retention.bytes`. The last segments stay on each disk, so the comparison of replicas still
/// covers local records.
pub const LOCAL_BYTES: u64 = 16 << 10;

/// The settings of every broker, besides `remote.storage.url` and the deadlines.
pub const BROKER_SETTINGS: [(&str, &str); 4] = [
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.manager.task.interval.ms", "200"),
    // A few chunks, so that readers keep downloading while the store fails.
    ("remote.cache.bytes", "33554432"),
    // This scan also closes segments by age.
    ("log.retention.check.interval.ms", "1000"),
];

/// The topics that get enough records for every replica to drop some.
const BUSY_TOPICS: [&str; 4] = [APPENDED, PLAIN, TRANSACTED, QUEUE];
/// A replica that was moved last must drop records within this time.
const DROP_TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const DESCRIBE_LOG_DIRS_VERSION: i16 = 4;

/// The settings that tier a topic.
pub(super) fn topic_settings() -> [(String, String); 3] {
    [
        ("remote.storage.enable", "true".to_owned()),
        ("local.retention.bytes", LOCAL_BYTES.to_string()),
        ("segment.ms", "500".to_owned()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
}

/// Waits until every replica of the busy topics has dropped its first records, so that the final
/// reads from offset 0 can only be served from the store. Returns a summary for the report.
///
/// # Errors
/// Fails if a replica keeps all its records, or if the run has no such topic.
pub async fn wait_until_dropped(options: &Options, nemesis: &Nemesis) -> Result<String> {
    let busy = topics(options).into_iter();
    let busy = busy.filter(|(topic, _)| BUSY_TOPICS.contains(topic));
    let partitions: i32 = busy.map(|(_, partitions)| partitions).sum();
    ensure!(partitions > 0, "no workload of {BUSY_TOPICS:?} is selected");
    let deadline = Instant::now() + DROP_TIMEOUT;
    loop {
        let starts = local_starts(nemesis).await.and_then(|starts| {
            let replicas = starts.len();
            ensure!(replicas >= partitions as usize, "only {replicas} replicas");
            Ok(starts)
        });
        match starts {
            Ok(starts) => {
                let (replicas, offsets) = (starts.len(), starts.iter().sum::<i64>());
                return Ok(format!(
                    "{replicas} replicas have dropped {offsets} offsets, which the final reads get \
                     from the store"
                ));
            }
            Err(error) if Instant::now() > deadline => return Err(error),
            Err(_) => sleep(Duration::from_millis(200)).await,
        }
    }
}

/// The local start offset of each replica of the busy topics. Fails if one is 0.
async fn local_starts(nemesis: &Nemesis) -> Result<Vec<i64>> {
    let request = DescribeLogDirsRequest { topics: None };
    let version = DESCRIBE_LOG_DIRS_VERSION;
    let mut starts = Vec::new();
    for broker in nemesis.brokers.iter().filter(|broker| !broker.not_joined) {
        let describe = async {
            let mut stream = TcpStream::connect(&broker.address).await?;
            let frame = wire::frame(&request, version, 1)?;
            stream.write_all(&frame).await?;
            wire::read_response::<DescribeLogDirsRequest>(&mut stream, version, 1).await
        };
        let response = timeout(RESPONSE_TIMEOUT, describe).await;
        let response = response.with_context(|| format!("broker {}", broker.id))??;
        let all = response.results.iter().flat_map(|dir| &dir.topics);
        for topic in all.filter(|topic| BUSY_TOPICS.contains(&topic.name.as_str())) {
            for replica in &topic.partitions {
                ensure!(
                    replica.remote_bytes > 0 && replica.local_start_offset > 0,
                    "broker {} has dropped no records of {}: {replica:?}",
                    broker.id,
                    key_of(&topic.name, replica.partition_index)
                );
                starts.push(replica.local_start_offset);
            }
        }
    }
    Ok(starts)
}
