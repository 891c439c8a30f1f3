//! The pool: the partitions of an internal topic, which temporary queues borrow one at a time.
//!
//! A broker prefers the partitions that it leads, and adds some when none is free. The pool never
//! shrinks; a partition that is idle costs little.

use super::error_of;
use super::storage::topic_settings;
use crate::cluster::Cluster;
use crate::controller::changes::{NewTopic, create_partitions, create_topic};
use crate::controller::replication_factor::default_replication_factor;
use kafka_protocol::error::ResponseError;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::time::Duration;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::placement::{PlannedReplicas, place};
use tidelog_broker_metadata::topic_name::TEMPORARY_QUEUES;
use tidelog_messaging::catalog::QueueKind;
use tidelog_messaging::{Error, Result};
use tidelog_replication::BrokerId;

/// The bounds on one growth of the pool, which is otherwise a quarter of its size.
const GROWTH_MIN: usize = 4;
const GROWTH_MAX: usize = 128;
/// The most free partitions that are examined for one queue. With so many, the pool does not grow.
const CANDIDATES_MAX: usize = 512;
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// How often one request tries to grow the pool, while others take the new partitions.
const GROWTHS_MAX: usize = 100;

/// This broker's use of the pool.
#[derive(Default)]
pub struct Pool {
    state: Mutex<State>,
    growing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// Partitions that are free in the metadata, but are named by a proposal in flight.
    reserved: HashSet<i32>,
    /// The partition that was chosen last, at which the next search starts.
    cursor: i32,
}

/// Keeps other requests to this broker from choosing a partition, until it is dropped.
pub struct Reservation<'a> {
    pool: &'a Pool,
    pub topic_id: [u8; 16],
    pub partition: i32,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.pool.state.lock().reserved.remove(&self.partition);
    }
}

impl Pool {
    /// Chooses a free partition. `charge` adds partitions to the caller's quota, and returns its
    /// throttle time, during which the pool does not grow for the caller.
    ///
    /// # Errors
    /// Fails if no partition is free, and the pool cannot grow.
    pub async fn reserve(
        &self,
        cluster: &Cluster,
        charge: impl Fn(usize) -> Duration,
    ) -> Result<Reservation<'_>> {
        for _ in 0..GROWTHS_MAX {
            if let Some(found) = self.choose(cluster, false) {
                return Ok(found);
            }
            let growing = self.growing.lock().await;
            if let Some(found) = self.choose(cluster, false) {
                return Ok(found);
            }
            let throttle = charge(0);
            if !throttle.is_zero() {
                drop(growing);
                tokio::time::sleep(throttle).await;
                continue;
            }
            let size = pool_size(&cluster.metadata.load());
            let grown = grow(cluster, size).await;
            let added = pool_size(&cluster.metadata.load()).saturating_sub(size);
            if grown.is_ok() {
                charge(added);
            }
            // If the size has changed, another broker has grown the pool first.
            if let (Err(error), 0) = (grown, added) {
                return self.choose(cluster, true).ok_or_else(|| {
                    let reason = error.message;
                    let reason = format!("no partition is free for a temporary queue: {reason}");
                    error_of(ApiError::new(error.error, reason))
                });
            }
        }
        let reason = "too many temporary queues are being declared at once";
        Err(Error::Unavailable(reason.to_owned()))
    }

    /// Chooses and reserves a free partition. A partition that another broker leads is chosen only
    /// if growing would not help, or with `accepts_any`.
    fn choose(&self, cluster: &Cluster, accepts_any: bool) -> Option<Reservation<'_>> {
        let mut state = self.state.lock();
        // The metadata is loaded under the lock, so that it has the queue of every reservation that
        // has ended.
        let image = cluster.metadata.load();
        let topic = image.topic(TEMPORARY_QUEUES)?;
        let free = image.catalog.free_partitions(state.cursor);
        let free = free.filter(|partition| !state.reserved.contains(partition));
        let (mut local, mut preferred, mut led, mut examined) = (None, None, None, 0);
        for partition in free.take(CANDIDATES_MAX) {
            let meta = topic.partitions.get(partition as usize)?;
            let leader = cluster.node.leader_of(meta.group).map(|info| info.leader);
            if leader == Some(cluster.id) {
                local = Some(partition);
                break;
            }
            if meta.replicas.first() == Some(&cluster.id) {
                preferred.get_or_insert(partition);
            } else if leader.is_some() {
                led.get_or_insert(partition);
            }
            examined += 1;
        }
        let is_final = || accepts_any || examined == CANDIDATES_MAX || !may_lead(cluster, &image);
        let partition = local.or(preferred).or_else(|| led.filter(|_| is_final()))?;
        state.reserved.insert(partition);
        state.cursor = partition;
        Some(Reservation {
            pool: self,
            topic_id: topic.id.into_bytes(),
            partition,
        })
    }
}

fn pool_size(image: &MetadataImage) -> usize {
    let topic = image.topic(TEMPORARY_QUEUES);
    topic.map_or(0, |topic| topic.partitions.len())
}

fn may_lead(cluster: &Cluster, image: &MetadataImage) -> bool {
    !image.in_maintenance().contains(&cluster.id) && !image.decommissioning().contains(&cluster.id)
}

/// Adds partitions that this broker leads to a pool of `size`.
async fn grow(cluster: &Cluster, size: usize) -> std::result::Result<(), ApiError> {
    let (image, fixed) = (cluster.metadata.load_full(), &cluster.config.fixed);
    let room = (fixed.max_topic_partitions as usize).saturating_sub(size);
    let count = (size / 4).clamp(GROWTH_MIN, GROWTH_MAX).min(room.max(1));
    let mut configs = topic_settings(&QueueKind::Queue);
    let conditions = crate::controller::placement::conditions(cluster, TEMPORARY_QUEUES, &configs);
    let planned = PlannedReplicas::default();
    let factor = default_replication_factor(&cluster.config, &image);
    let mut sets = place(&image, &conditions, count, factor, &planned)
        .map_err(|reason| ApiError::new(ResponseError::InvalidReplicationFactor, reason))?;
    let is_fit = !image.is_cordoned(cluster.id) && !conditions.unwritable.contains(&cluster.id);
    if is_fit && may_lead(cluster, &image) {
        sets.iter_mut()
            .for_each(|set| lead(&image, set, cluster.id));
    }
    if size > 0 {
        let (name, total) = (TEMPORARY_QUEUES, (size + count) as i32);
        let sets = Some(sets);
        return create_partitions(cluster, name, total, sets, false, LEADER_WAIT, &planned).await;
    }
    // Consumed messages are deleted at once, because no other consumer can read a temporary queue's
    // messages.
    configs.insert("retention.consumed.ms".to_owned(), "0".to_owned());
    let new = NewTopic {
        name: TEMPORARY_QUEUES.to_owned(),
        assignments: Some(sets),
        configs,
        ..NewTopic::default()
    };
    create_topic(cluster, &new, LEADER_WAIT).await.map(drop)
}

/// Makes `broker` the preferred leader. If it is not a replica, it replaces one, of its own rack if
/// possible.
fn lead(image: &MetadataImage, replicas: &mut [BrokerId], broker: BrokerId) {
    let own = replicas.iter().position(|other| *other == broker);
    let in_rack = |other: &BrokerId| image.count_in_rack_of(broker, &[*other]) == 1;
    let position = own.or_else(|| replicas.iter().position(in_rack));
    replicas.swap(0, position.unwrap_or(0));
    replicas[0] = broker;
}
