//! The faults of each case, and the progress that it demands while they last.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_client::TopicPartition;
use tidelog_faulty_disk::{Lasting, Operation, State};
use tokio::time::sleep;

use super::model::{Harm, Kind, Place};
use super::plan::{Case, MIB, RESERVE_BYTES, SMALL_DISK_BYTES};
use super::reads::fetch;
use super::trial::{BROKERS, Site, Trial};
use super::writes::{BULK, COMPACTED, TIERED, TOPICS};
use crate::check::liveness::reports::Symptom;
use crate::check::storage::{Goal, MEMORY_GROWTH_BYTES_MAX};
use crate::run::{APPENDED, key_of};

/// How long a fault stays if no reaction is due.
const HOLD: Duration = Duration::from_secs(8);
/// The files whose writes or syncs may fail.
const PATTERNS: [&str; 7] = [
    "*.log",
    "*index",
    "*.journal",
    "*.state",
    "data/partitions/*",
    "data/timelines",
    "*",
];

impl<S: Site> Trial<'_, S> {
    pub(super) async fn inject(&self) -> Result<()> {
        let victim = self.plan.victim;
        match self.plan.case {
            Case::BadBlocks => {
                for _ in 0..6 {
                    self.damage(
                        victim,
                        Kind::Segment,
                        Place::Anywhere,
                        Harm::Unreadable(Lasting::UntilOverwritten),
                    )?;
                }
                self.evict(victim)?;
                self.read_damage().await
            }
            Case::Rot => {
                self.damage_logs(&BROKERS, Place::Topic(self.pick(&TOPICS)))?;
                self.damage_logs(&BROKERS, Place::Anywhere)?;
                match self.pick(&[false, true]) {
                    true => self.read_damage().await,
                    // Only the scrub meets the damage.
                    false => Ok(()),
                }
            }
            Case::Start => {
                self.take_down().await?;
                self.damage_logs(&[victim], self.pick(&[Place::End, Place::Anywhere]))?;
                self.bring_up().await?;
                self.read_damage().await
            }
            Case::Journal => self.damage_own_files().await,
            Case::Copy => self.copy().await,
            Case::Compaction => {
                self.shrink(COMPACTED, &[("min.compaction.lag.ms", "0")])
                    .await
            }
            Case::Upload => {
                self.shrink(
                    TIERED,
                    &[
                        ("remote.storage.enable", "true"),
                        ("local.retention.bytes", "1"),
                    ],
                )
                .await
            }
            Case::FailingReads => self.fail_reads().await,
            Case::FailingWrites => self.fail_writes().await,
            Case::Detached => self.detach().await,
            Case::Full => {
                self.write_bulk(3 * RESERVE_BYTES).await?;
                self.leave_free(if S::IS_SIMULATED {
                    RESERVE_BYTES - MIB
                } else {
                    self.pick(&[0, RESERVE_BYTES / 2])
                })?;
                self.write_bulk(MIB).await?;
                self.await_report(&[Symptom::DiskFull]).await;
                self.delete_bulk(2 * RESERVE_BYTES).await
            }
            Case::FullHanging => {
                self.leave_free(RESERVE_BYTES - MIB)?;
                self.await_report(&[Symptom::DiskFull]).await;
                self.set_state(self.pick(&[State::WritesHang, State::AllHangs]))?;
                // A full broker takes no records, and notices a hang only when it uses its disk.
                self.configure(BULK, &[("retention.ms", "-1")]).await?;
                self.await_report(&[Symptom::DiskFull, Symptom::DiskHangs])
                    .await;
                Ok(())
            }
            Case::Overflow => {
                self.write_bulk(SMALL_DISK_BYTES * 5 / 4).await?;
                self.await_report(&[Symptom::DiskFull]).await;
                if self.pick(&[false, true]) {
                    self.take_down().await?;
                    self.bring_up().await?;
                }
                self.delete_bulk(SMALL_DISK_BYTES / 2).await
            }
            Case::FullCopy => {
                let retained = SMALL_DISK_BYTES * 3 / 5;
                self.configure(BULK, &[("retention.bytes", &retained.to_string())])
                    .await?;
                self.write_bulk(retained).await?;
                self.take_down().await?;
                self.write_bulk(retained * 5 / 6).await?;
                self.bring_up().await?;
                self.await_bulk().await
            }
            Case::Backlog => {
                self.configure(BULK, &[("retention.bytes", "16777216")])
                    .await?;
                self.leave_free(0)?;
                self.write_bulk(MEMORY_GROWTH_BYTES_MAX * 5 / 4).await?;
                self.await_report(&[Symptom::DiskFull]).await;
                self.take_down().await?;
                self.heal()?;
                self.bring_up().await?;
                self.await_bulk().await
            }
        }
    }

    /// Consumers begin either at each damaged batch or before all of them.
    async fn read_damage(&self) -> Result<()> {
        if self.pick(&[false, true]) {
            let damages = self.model.borrow().damages.clone();
            for damage in damages.iter().filter(|damage| !damage.offsets.is_empty()) {
                self.read_at(damage).await?;
            }
        }
        self.read_replicas(false).await
    }

    async fn damage_own_files(&self) -> Result<()> {
        let kind = self.pick(&[&Kind::OF_BROKERS[..], &[Kind::Journal]].concat());
        if self.pick(&[false, true]) {
            // A rebuild must then get each record from the one source that has it intact.
            self.damage_logs(&self.others(), Place::Anywhere)?;
        }
        let is_running = self.pick(&[false, false, true]);
        if !is_running {
            self.take_down().await?;
        }
        self.damage(self.plan.victim, kind, Place::Anywhere, self.any_harm())?;
        if is_running {
            self.evict(self.plan.victim)?;
            sleep(HOLD / 4).await;
            self.take_down().await?;
        }
        self.bring_up().await
    }

    /// The victim copies from damaged sources, onto a disk that damages its new files.
    async fn copy(&self) -> Result<()> {
        let victim = self.plan.victim;
        self.take_down().await?;
        if self.pick(&[false, true]) {
            self.site.note("the victim's disks are emptied");
            self.victim_disks()
                .directories
                .each(|dir| Ok(fs::remove_dir_all(dir)?))?;
        }
        // The sources' journals move on, so that they must send segments.
        self.write_bulk(8 * MIB).await?;
        self.damage_logs(&self.others(), Place::Topic(BULK))?;
        self.damage_logs(&self.others(), Place::Anywhere)?;
        let meanwhile = async {
            sleep(Duration::from_millis(self.pick(&[300, 1_000, 2_000]))).await;
            self.damage_logs(&[victim], Place::Anywhere)
        };
        tokio::try_join!(self.bring_up(), meanwhile)?;
        self.await_bulk().await
    }

    /// Damages a topic, and then lets a compaction or an upload shrink each of its replicas.
    async fn shrink(&self, topic: &str, settings: &[(&str, &str)]) -> Result<()> {
        self.damage_logs(&BROKERS, Place::Topic(topic))?;
        let mut dirs = Vec::new();
        for broker in BROKERS {
            let disks = self.site.disks(broker);
            for index in 0..3 {
                let name = key_of(topic, index);
                let dir = disks
                    .data()
                    .below(&disks.directories.data.join("partitions").join(&name))?;
                let mut old = segments(&dir);
                old.pop_last();
                dirs.push((format!("{name} on broker {broker}"), dir, old));
            }
        }
        self.configure(topic, settings).await?;
        self.achieve(
            Goal::Work,
            &format!("the old segments of {topic} are replaced or deleted"),
            async || {
                for (replica, dir, old) in &dirs {
                    let left = Vec::from_iter(old.intersection(&segments(dir)).cloned());
                    ensure!(left.is_empty(), "{replica} still has {left:?}");
                }
                Ok(())
            },
        )
        .await
    }

    /// No segment of the victim can be read any more.
    async fn fail_reads(&self) -> Result<()> {
        let victim = self.plan.victim;
        self.may_exit.set(true);
        self.victim_disks()
            .data()
            .fail_files(Operation::Read, "*.log", Lasting::ForGood)?;
        self.evict(victim)?;
        let keep_reading = async {
            loop {
                if let Ok(admin) = self.admin().await {
                    for topic in TOPICS {
                        // The reads only remind the victim of its disk.
                        let _ = fetch(&admin, victim, topic, victim - 1, 0).await;
                    }
                }
                sleep(Duration::from_secs(1)).await;
                self.evict(victim)?;
            }
        };
        let reaction = async {
            self.read(None, (APPENDED, victim - 1), 0, false).await?;
            self.await_report(&[Symptom::DiskFails]).await;
            self.achieve(
                Goal::Work,
                "the victim hands its leaderships over",
                async || {
                    for topic in self.admin().await?.list_topics().await? {
                        ensure!(
                            topic.partitions.iter().all(|it| it.leader != Some(victim)),
                            "it leads {}",
                            topic.name
                        );
                    }
                    Ok(())
                },
            )
            .await
        };
        tokio::select! {
            result = keep_reading => result,
            result = reaction => result,
        }
    }

    async fn fail_writes(&self) -> Result<()> {
        let (operation, pattern) = (
            self.pick(&[Operation::Write, Operation::Write, Operation::Sync]),
            self.pick(&PATTERNS),
        );
        let lasting = self.pick(&[Lasting::Times(1), Lasting::Times(5), Lasting::ForGood]);
        self.may_exit.set(true);
        let is_during_copy = self.pick(&[false, false, true]);
        if is_during_copy {
            self.take_down().await?;
            self.write_bulk(8 * MIB).await?;
        }
        self.site
            .note(&format!("{operation:?} of {pattern} fails: {lasting:?}"));
        for disk in &self.victim_disks().all {
            disk.fail_files(operation, pattern, lasting)?;
        }
        if is_during_copy {
            self.site.start(self.plan.victim).await?;
        }
        self.write_bulk(4 * MIB).await?;
        sleep(HOLD).await;
        Ok(())
    }

    /// A volume that fails as a whole has lost nothing, so the victim must keep its journal.
    async fn detach(&self) -> Result<()> {
        self.may_exit.set(true);
        let is_at_start = self.pick(&[false, true]);
        if is_at_start {
            self.take_down().await?;
        }
        self.set_state(State::Detached)?;
        self.evict(self.plan.victim)?;
        self.site.start(self.plan.victim).await?;
        sleep(HOLD).await;
        self.heal()?;
        self.await_ready(self.plan.victim).await?;
        let journal = self.victim_disks().directories.journal();
        if journal
            .parent()
            .is_some_and(|dir| file_names(dir).any(|name| name.starts_with("journal.damaged")))
        {
            self.seen
                .borrow_mut()
                .mistakes
                .push(("discarded", "an intact journal was set aside".to_owned()));
        }
        Ok(())
    }

    fn set_state(&self, state: State) -> Result<()> {
        let disks = &self.victim_disks().all;
        // A follower without space may write only to its journal.
        let first = if state == State::Detached {
            self.pick(&[0, disks.len() - 1])
        } else {
            0
        };
        let count = if state == State::Detached {
            self.pick(&[1, 2])
        } else {
            2
        };
        self.site.note(&format!(
            "{state:?}: up to {count} disks, from number {first}"
        ));
        disks
            .iter()
            .skip(first)
            .take(count)
            .try_for_each(|disk| disk.set_state(state))
    }

    fn leave_free(&self, bytes: u64) -> Result<()> {
        self.site
            .note(&format!("another program leaves {bytes} bytes free"));
        self.victim_disks().data().leave_free(bytes)
    }

    async fn delete_bulk(&self, free_bytes_min: u64) -> Result<()> {
        self.site.note("the large records are deleted");
        let before = [(TopicPartition::new(BULK, 0), Some(self.end_of(BULK, 0) - 1))].into();
        self.achieve(Goal::Client, "records are deleted", async || {
            Ok(self.admin().await?.delete_records(&before).await?)
        })
        .await?;
        self.achieve(
            Goal::Space,
            "the deletion frees the victim's disk",
            async || {
                let volume = rustix::fs::statvfs(self.victim_disks().data().dir())?;
                let free_bytes = volume.f_bavail * volume.f_frsize;
                ensure!(free_bytes >= free_bytes_min, "{free_bytes} bytes are free");
                Ok(())
            },
        )
        .await
    }

    async fn await_bulk(&self) -> Result<()> {
        self.achieve(
            Goal::Work,
            "the victim has the last large record",
            async || {
                let data = fetch(
                    &self.admin().await?,
                    self.plan.victim,
                    BULK,
                    0,
                    self.end_of(BULK, 0) - 1,
                )
                .await?;
                ensure!(
                    data.records.is_some_and(|records| !records.is_empty()),
                    "its log ends at {}",
                    data.high_watermark
                );
                Ok(())
            },
        )
        .await
    }
}

fn file_names(dir: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned())
}

/// The name and the size of each segment.
fn segments(dir: &Path) -> BTreeSet<(String, u64)> {
    let names = file_names(dir).filter(|name| name.ends_with(".log"));
    names
        .filter_map(|name| Some((name.clone(), dir.join(name).metadata().ok()?.len())))
        .collect()
}
