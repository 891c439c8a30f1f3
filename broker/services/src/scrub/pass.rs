//! Runs one pass over the replicas of this broker.

use super::Scrubber;
use super::pace::Pace;
use super::progress::{Damaged, Pass, Progress};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_replication::host::Host;
use tidelog_replication::{GroupId, Partition};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::scrub::{Damage, Scrub, ScrubStep};
use tidelog_values::clock::now_ms;
use tokio::time::{Instant, sleep};

/// How long a pass waits for the broker to open its replicas. One that cannot be opened must not keep the
/// others from being verified.
const OPENING_TIME_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A replica is skipped after this many steps in a row have failed, each followed by a pause.
const FAILURES_MAX: u32 = 3;
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// Damage lasts if it is still there after this many repairs.
const REPAIRS_MAX: u32 = 2;
/// The most places of lasting damage that are listed.
const LASTING_MAX: usize = 100;

/// Another pass has replaced this one.
struct Replaced;

struct Walker<'a> {
    scrubber: &'a Scrubber,
    progress: &'a Mutex<Progress>,
    number: u64,
}

/// Tries again to repair the damage that the previous process has left.
pub async fn recheck(scrubber: &Scrubber, progress: &Mutex<Progress>) {
    let unrepaired = progress.lock().unrepaired.clone();
    if !unrepaired.is_empty() {
        await_replicas(scrubber).await;
    }
    let cluster = &scrubber.cluster;
    for damage in unrepaired {
        let replica = damage.replica(cluster, &cluster.metadata.load());
        if let Some(replica) = replica {
            replica.log().report(damage.offset);
        }
    }
    progress.lock().is_rechecked = true;
}

/// Runs the pass that `progress` has, until it has ended or is replaced.
pub async fn run(scrubber: &Scrubber, progress: &Mutex<Progress>) {
    let Some(number) = progress.lock().running.as_ref().map(|pass| pass.number) else {
        return;
    };
    let walker = Walker {
        scrubber,
        progress,
        number,
    };
    if walker.run().await.is_ok() {
        scrubber.save().await;
    }
}

async fn await_replicas(scrubber: &Scrubber) {
    let (began, opened) = (Instant::now(), &scrubber.cluster.opened_index);
    while opened.load(Ordering::Acquire) == 0 && began.elapsed() < OPENING_TIME_MAX {
        sleep(POLL_INTERVAL).await;
    }
}

impl Walker<'_> {
    /// Changes the progress, unless it has another pass.
    fn with<T>(&self, change: impl FnOnce(&mut Progress, &mut Pass) -> T) -> Result<T, Replaced> {
        let mut progress = self.progress.lock();
        let own = progress.running.clone();
        let mut pass = own.filter(|p| p.number == self.number).ok_or(Replaced)?;
        let result = change(&mut progress, &mut pass);
        progress.running.iter_mut().for_each(|p| *p = pass.clone());
        Ok(result)
    }

    async fn run(&self) -> Result<(), Replaced> {
        await_replicas(self.scrubber).await;
        let (first, offset) = self.with(|_, pass| pass.next)?;
        let groups = self.groups_from(first);
        let cluster = &self.scrubber.cluster;
        let from = |group: GroupId| if group.0 == first { offset } else { 0 };
        let bytes_of = |group| {
            Some(
                cluster
                    .node
                    .partition(group)?
                    .log()
                    .bytes_behind(from(group)),
            )
        };
        let sizes = Vec::from_iter(
            groups
                .iter()
                .map(|(group, _)| bytes_of(*group).unwrap_or(0)),
        );
        let mut remaining: u64 = sizes.iter().sum();
        for ((group, topic), bytes) in groups.into_iter().zip(sizes) {
            self.with(|_, pass| {
                (pass.next, pass.remaining_bytes) = ((group.0, from(group)), remaining)
            })?;
            let is_verified = match cluster.node.partition(group) {
                Some(replica) => self.verify(&replica, from(group)).await?,
                None => false,
            };
            let is_skipped = !is_verified && self.is_assigned(&topic, group);
            self.with(|_, pass| pass.skipped_replicas += u64::from(is_skipped))?;
            remaining -= bytes;
        }
        self.with(|progress, pass| {
            tracing::info!(
                "the scrub has verified {} MiB, and has skipped {} replicas",
                pass.verified_bytes >> 20,
                pass.skipped_replicas
            );
            progress.finish(now_ms());
        })
    }

    /// The Raft groups from `first` on that have a replica on this broker, in order, with their topics.
    fn groups_from(&self, first: u64) -> Vec<(GroupId, String)> {
        let (cluster, mut groups) = (&self.scrubber.cluster, Vec::new());
        let image = cluster.metadata.load();
        for topic in image.topics.values() {
            let own = topic.partitions.iter().filter(|meta| {
                let is_lost = image.replacements.is_lost(cluster.id, meta.group);
                meta.group.0 >= first && meta.replicas.contains(&cluster.id) && !is_lost
            });
            groups.extend(own.map(|meta| (meta.group, topic.name.clone())));
        }
        groups.sort_unstable();
        groups
    }

    fn is_assigned(&self, topic: &str, group: GroupId) -> bool {
        let cluster = &self.scrubber.cluster;
        let image = cluster.metadata.load();
        let mut partitions = image.topic(topic).into_iter().flat_map(|t| &t.partitions);
        partitions.any(|meta| meta.group == group && meta.replicas.contains(&cluster.id))
    }

    /// Returns whether all of the replica was read.
    async fn verify(&self, replica: &Arc<Partition>, from: i64) -> Result<bool, Replaced> {
        let spec = replica.spec();
        let damaged = |offset| Damaged {
            topic: spec.topic.clone(),
            partition: spec.partition,
            offset,
        };
        let (mut scrub, mut lasting) = (Scrub::new(replica.log().clone(), from), Vec::new());
        let (mut failures, mut repairs) = (0, (from, 0));
        while !scrub.is_finished() {
            let (pace, began) = (self.pace(&scrub)?, Instant::now());
            let stepped = self.on_disk(scrub, move |s| s.step(pace.step_bytes()));
            let Some((returned, stepped)) = stepped.await else {
                return Ok(false);
            };
            let pause = pace.pause_after(began.elapsed());
            scrub = returned;
            let step = match stepped {
                Ok(step) => step,
                Err(StorageError::Closed { .. }) => return Ok(false),
                Err(error) if failures + 1 == FAILURES_MAX => {
                    tracing::warn!("the scrub skips {}-{}: {error}", spec.topic, spec.partition);
                    return Ok(false);
                }
                Err(_) => {
                    failures += 1;
                    sleep(FAILURE_PAUSE).await;
                    continue;
                }
            };
            failures = 0;
            let ScrubStep {
                bytes,
                damage,
                suspect,
                loose,
            } = step;
            replica.confirm_offsets(loose).await;
            if let Some(offset) = suspect {
                replica.repair_block(offset).await;
            }
            match damage {
                None => {}
                Some(Damage::Index(offset)) => {
                    let is_rebuilt = replica.repair_indexes(offset).await;
                    let offset = offset.max(replica.log().local_start_offset());
                    lasting.extend((!is_rebuilt).then(|| damaged(offset)));
                }
                Some(Damage::Batch(offset)) => {
                    // The next step shows whether the disk has kept the repair.
                    repairs = (
                        offset,
                        if repairs.0 == offset {
                            repairs.1 + 1
                        } else {
                            1
                        },
                    );
                    let has_returned = repairs.1 > REPAIRS_MAX;
                    lasting.extend(has_returned.then(|| damaged(offset)));
                    if has_returned || !replica.repair(offset).await {
                        match self.on_disk(scrub, Scrub::skip_damage).await {
                            Some((returned, ())) => scrub = returned,
                            None => return Ok(false),
                        }
                    }
                }
            }
            lasting.truncate(LASTING_MAX);
            self.with(|progress, pass| {
                let passed = pass.next.1..scrub.offset();
                (progress.lasting)
                    .retain(|it| *it != damaged(it.offset) || !passed.contains(&it.offset));
                progress.lasting.append(&mut lasting);
                progress.lasting.truncate(LASTING_MAX);
                pass.next.1 = scrub.offset();
                pass.verified_bytes += bytes;
                pass.remaining_bytes = pass.remaining_bytes.saturating_sub(bytes);
            })?;
            self.scrubber.save_if_due().await;
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
        Ok(true)
    }

    fn pace(&self, scrub: &Scrub) -> Result<Pace, Replaced> {
        // The schedule of a simulation must not depend on the real disk.
        let is_real = matches!(self.scrubber.cluster.node.host(), Host::System);
        let interval_ms = self.scrubber.interval_ms();
        self.with(|progress, pass| Pace {
            is_busy: is_real && scrub.is_volume_busy(),
            is_requested: pass.is_requested,
            remaining_bytes: pass.remaining_bytes,
            time_left_ms: progress.time_left_ms(now_ms(), interval_ms),
        })
    }

    /// `None` if the broker is stopping.
    async fn on_disk<T: Send + 'static>(
        &self,
        mut scrub: Scrub,
        work: impl FnOnce(&mut Scrub) -> T + Send + 'static,
    ) -> Option<(Scrub, T)> {
        let work = move || {
            let result = work(&mut scrub);
            (scrub, result)
        };
        let host = self.scrubber.cluster.node.host();
        host.spawn_blocking(work).await.ok()
    }
}
