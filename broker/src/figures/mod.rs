//! In-memory statistics of the last hour, for operators without a metrics system.
//!
//! Every ten seconds [`sample`] reads the existing counters and the log end offsets, and [`lag`]
//! reads the groups' committed offsets. A [`ring`] holds one hour of one statistic. Topics and
//! groups can be numerous, so only the [`top_k`] have rings. In total this takes a few hundred KiB,
//! plus 24 bytes per replica. [`report`] builds one broker's report, and [`cluster`] combines the
//! reports of all brokers.

mod assignments;
pub mod cluster;
mod convert;
mod lag;
mod leading;
mod ring;
pub mod sample;
mod times;
pub mod told;

pub use tidelog_broker_api::figures::Figure;
use tidelog_values::clock::now_ms;

use crate::cluster::Cluster;
use crate::coordinator::Coordinator;
use crate::coordinator::group::GroupShard;
use crate::metadata::MetadataImage;
use crate::peer_calls::{ToldLag, ToldSeries, ToldTraffic};
use crate::shares::Shares;
use leading::Leading;
use parking_lot::Mutex;
use ring::{Ring, STEP_MS};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use times::Times;
use uuid::Uuid;

/// Series ids for one topic or group; see [`ToldSeries::figure`].
const ONLY: i32 = 0;
const BYTES_OF_TOPIC: i32 = 1;

/// The number of top topics and groups in a report.
const FIRST: usize = 10;

/// Counters updated on the request path.
#[derive(Debug, Default)]
pub struct Counts {
    requests: AtomicU64,
    records_read: AtomicU64,
    bytes_read: AtomicU64,
    produced: Times,
    fetched: Times,
}

impl Counts {
    /// Counts a completed request.
    pub fn request(&self, api: &str, took: Duration) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if api == "Produce" {
            self.produced.note(took);
        }
    }

    /// Counts records read for a consumer.
    pub fn read(&self, (records, bytes): (u64, u64), took: Duration) {
        self.records_read.fetch_add(records, Ordering::Relaxed);
        self.bytes_read.fetch_add(bytes, Ordering::Relaxed);
        self.fetched.note(took);
    }
}

/// The recorded statistics, and the parts of the broker that they are sampled from.
pub struct Collector {
    pub cluster: Arc<Cluster>,
    pub groups: Arc<Coordinator<GroupShard>>,
    pub shares: Arc<Shares>,
    pub counts: Arc<Counts>,
    pub history: Figures,
}

/// The statistics history of one broker.
pub struct Figures {
    started_ms: i64,
    memory: Mutex<Memory>,
}

#[derive(Default)]
struct Memory {
    own: HashMap<Figure, Ring>,
    /// Bytes and records written per second, by topic id.
    topics: Leading<Uuid, 2>,
    /// The lag of each group, in records.
    groups: Leading<String, 1>,
    /// The depth of queues in the partitions that this broker leads.
    queues: Leading<String, 1>,
    /// The groups with the largest lag at the last sample.
    latest: Vec<ToldLag>,
}

impl Default for Figures {
    fn default() -> Figures {
        Figures {
            started_ms: now_ms(),
            memory: Mutex::default(),
        }
    }
}

impl Figures {
    /// Returns the busiest topics of the last minute, and the groups with the largest lag at the
    /// last sample.
    pub fn first(&self, image: &MetadataImage) -> (Vec<ToldTraffic>, Vec<ToldLag>) {
        let (topics, latest) = {
            let memory = self.memory.lock();
            (memory.topics.lately(), memory.latest.clone())
        };
        let busiest = topics.into_iter().filter_map(|(id, [bytes, records])| {
            Some(ToldTraffic {
                topic: image.topic_by_id(id)?.name.clone(),
                records,
                bytes,
            })
        });
        (busiest.take(FIRST).collect(), latest)
    }

    fn series(&self) -> Vec<ToldSeries> {
        let memory = self.memory.lock();
        let series = memory.own.iter();
        let mut series: Vec<_> = series.map(|(figure, r)| told(*figure as i32, r)).collect();
        series.sort_by_key(|series| series.figure);
        series
    }

    fn of_topic(&self, topic: Uuid) -> Vec<ToldSeries> {
        let memory = self.memory.lock();
        let rings = memory.topics.get(&topic);
        rings.map_or_else(Vec::new, |[bytes, records]| {
            vec![told(ONLY, records), told(BYTES_OF_TOPIC, bytes)]
        })
    }

    fn of_group(&self, group: &str) -> Vec<ToldSeries> {
        let memory = self.memory.lock();
        let group = group.to_owned();
        let rings = memory.queues.get(&group).or(memory.groups.get(&group));
        rings.map_or_else(Vec::new, |[lag]| vec![told(ONLY, lag)])
    }
}

fn told(figure: i32, ring: &Ring) -> ToldSeries {
    let (end, values) = ring.values();
    ToldSeries {
        figure,
        end_ms: end * STEP_MS,
        step_ms: STEP_MS,
        values,
    }
}
