//! The repairs of one broker: those that readers have asked for, and those that have failed.

use super::Partition;
use super::repair::{Attempt, Known};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The pause after a failure doubles from the first of these to the second.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(30));
/// While a reader keeps failing, the pause is no longer than this.
const READER_BACKOFF: Duration = Duration::from_secs(1);
/// The most replicas that are repaired at a time.
const CONCURRENT_MAX: usize = 8;
/// The most offsets of one replica that are listed. A later read reports the others again.
const OFFSETS_MAX: usize = 64;

/// Records that are corrupt on this broker, and that no source has provided yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unrepaired {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepairSummary {
    /// The repairs that have succeeded since the start.
    pub repaired: u64,
    pub unrepaired: Vec<Unrepaired>,
}

#[derive(Clone)]
struct Pending {
    partition: Weak<Partition>,
    known: Known,
    failures: u32,
    /// When the last attempt has ended.
    since: Instant,
    pause: Duration,
}

#[derive(Default)]
pub struct Repairs {
    pending: Mutex<BTreeMap<(GroupId, i64), Pending>>,
    repaired: AtomicU64,
    changed: Notify,
}

impl Repairs {
    /// Repairs whatever the log of `partition` reports from now on, or has found when it was opened.
    pub fn watch(self: &Arc<Self>, partition: &Arc<Partition>) {
        let (repairs, group, weak) = (
            self.clone(),
            partition.spec.group,
            Arc::downgrade(partition),
        );
        let runtime = tokio::runtime::Handle::current();
        partition.log.on_corruption(move |offset| {
            // A reader may run on any thread, and a simulation has a clock of its own.
            let _runtime = runtime.enter();
            let shorten = |pending: &mut Pending| pending.pause = pending.pause.min(READER_BACKOFF);
            repairs.update((group, offset), &weak, shorten);
        });
    }

    pub fn summary(&self) -> RepairSummary {
        let pending = self.pending.lock();
        let failed = pending.iter().filter(|(_, pending)| pending.failures > 0);
        let failed =
            Vec::from_iter(failed.map(|(key, pending)| (key.1, pending.partition.clone())));
        drop(pending);
        let unrepaired = failed.into_iter().filter_map(|(offset, partition)| {
            let open = partition.upgrade().filter(|p| !p.group.is_stopping())?;
            let (topic, partition) = (open.spec.topic.clone(), open.spec.partition);
            Some(Unrepaired {
                topic,
                partition,
                offset,
            })
        });
        RepairSummary {
            repaired: self.repaired.load(Ordering::Relaxed),
            unrepaired: unrepaired.collect(),
        }
    }

    fn update(
        &self,
        key: (GroupId, i64),
        partition: &Weak<Partition>,
        change: impl FnOnce(&mut Pending),
    ) {
        let mut all = self.pending.lock();
        if all.contains_key(&key)
            || all.range((key.0, i64::MIN)..=(key.0, i64::MAX)).count() < OFFSETS_MAX
        {
            let pending = all.entry(key).or_insert_with(|| Pending {
                partition: Weak::new(),
                known: Known::Nothing,
                failures: 0,
                since: Instant::now(),
                pause: Duration::ZERO,
            });
            pending.partition = partition.clone();
            change(pending);
            self.changed.notify_one();
        }
    }

    /// Returns whether `offset` is intact afterwards.
    pub(super) async fn attempt(
        &self,
        partition: &Arc<Partition>,
        offset: i64,
        known: Known,
    ) -> bool {
        let _turn = partition.repairing.lock().await;
        let (spec, key) = (&partition.spec, (partition.spec.group, offset));
        let failures = self
            .pending
            .lock()
            .get(&key)
            .map_or(0, |pending| pending.failures);
        let error = match Attempt::new(partition, failures).run(offset, known).await {
            // The files of a replica that is closed or removed may be gone, which is no corruption.
            Err(error) if !partition.group.is_stopping() => error,
            result => {
                let mut all = self.pending.lock();
                all.remove(&key);
                if matches!(result, Ok(true)) {
                    self.repaired.fetch_add(1, Ordering::Relaxed);
                    // An index may have waited for these batches.
                    let others = all.range_mut((key.0, i64::MIN)..=(key.0, i64::MAX));
                    others.for_each(|(_, other)| other.pause = other.pause.min(BACKOFF.0));
                    self.changed.notify_one();
                }
                return result.is_ok();
            }
        };
        if (failures + 1).is_power_of_two() {
            let (topic, index) = (&spec.topic, spec.partition);
            tracing::error!(
                "{topic}-{index}: cannot repair the corrupt records at offset {offset}, and will \
                 try again: {error}"
            );
        }
        self.update(key, &Arc::downgrade(partition), |pending| {
            pending.known = pending.known.max(known);
            pending.failures = failures.saturating_add(1);
            pending.since = Instant::now();
            pending.pause = BACKOFF.1.min(BACKOFF.0 * (1 << failures.min(16)));
        });
        false
    }

    /// The repair that is due first among those of replicas that are not `busy`.
    fn next(&self, busy: &BTreeSet<GroupId>) -> Option<((GroupId, i64), Pending)> {
        let mut all = self.pending.lock();
        all.retain(|_, pending| pending.partition.strong_count() > 0);
        let idle = all.iter().filter(|((group, _), _)| !busy.contains(group));
        let (key, pending) = idle.min_by_key(|(_, pending)| pending.since + pending.pause)?;
        Some((*key, pending.clone()))
    }

    pub async fn run(self: Arc<Self>) {
        let (mut busy, mut running) = (BTreeSet::new(), FuturesUnordered::new());
        let repairs = &*self;
        loop {
            let next = self.next(&busy).filter(|_| busy.len() < CONCURRENT_MAX);
            let due = next
                .as_ref()
                .map(|(_, pending)| pending.since + pending.pause);
            if let Some((
                (group, offset),
                Pending {
                    partition, known, ..
                },
            )) = next
                && due <= Some(Instant::now())
            {
                busy.insert(group);
                running.push(async move {
                    if let Some(partition) = partition.upgrade() {
                        repairs.attempt(&partition, offset, known).await;
                    }
                    group
                });
                continue;
            }
            tokio::select! {
                biased;
                Some(group) = running.next() => busy.retain(|other| *other != group),
                () = self.changed.notified() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }
}
