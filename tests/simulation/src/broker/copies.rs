//! Restarts a broker on an older copy of its data directory, in the runs with even seeds and
//! replicated topics.
//!
//! First, every peer knows better. The copy must be set aside and rebuilt while other faults continue,
//! and nothing may be lost. Every second of those runs then ends with a split: the copy meets only a
//! peer that was down, and the only broker that knows better returns later.

use super::cluster::Cluster;
use super::{RECOVERY_TIMEOUT, SETTLE_TIMEOUT};
use crate::entropy::Random;
use crate::history::Reports;
use crate::run::{Cluster as _, Run};
use crate::world::{Options, copy_dir, id};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidelog_replication::Halt;

/// Peers that are connected have heard of a broker's writes, and stored that, within this time.
const WITNESS_TIME: Duration = Duration::from_millis(700);
/// The brokers of a split.
const WITNESS: usize = 1;
const UNAWARE: usize = 2;
const COPIED: usize = 3;

pub fn restores_copy(options: &Options) -> bool {
    options.seed.is_multiple_of(2) && !options.lying_disks
}

/// Such a run has three brokers and three replicas.
pub fn ends_with_split(options: &Options) -> bool {
    restores_copy(options) && options.seed % 4 == 2
}

/// What the faults and the brokers of a run must know about its copy.
#[derive(Default)]
pub struct Copies {
    /// The broker whose directory has been copied. It is not wiped, which would fence the copy.
    pub taken: Option<usize>,
    /// The broker that runs on a copy, until its successor is admitted.
    pub restored: Option<usize>,
    /// The brokers that have exited so that their copy is set aside.
    pub restarts: Vec<usize>,
    /// The broker that has another history, so that its records are not compared.
    pub outvoted: Option<usize>,
}

/// Whether the broker on `data_dir` has set a copy aside.
pub fn is_set_aside(data_dir: &Path) -> bool {
    data_dir.join("older-copy-1").exists()
}

fn saved(data_dir: &Path) -> PathBuf {
    data_dir.with_file_name("copy")
}

impl Run<'_, Cluster> {
    /// Copies the directory of a broker, whether it runs or not, unless a broker lacks its state.
    pub(super) fn take_copy(&mut self, broker: usize) {
        let (cluster, data_dir) = (&self.cluster, self.cluster.data_dir(broker));
        if cluster.is_rebuilding() || cluster.copies.lock().taken.is_some() {
            return;
        }
        if saved(&data_dir).exists() {
            fs::remove_dir_all(saved(&data_dir)).expect("the earlier copy is deleted");
        }
        copy_dir(&data_dir, &saved(&data_dir));
        cluster.copies.lock().taken = Some(broker);
        self.note(&format!("the directory of {broker} is copied"));
    }

    /// Puts the copy in place of the directory of a broker that is down.
    fn put_copy_back(&mut self, broker: usize) {
        let data_dir = self.cluster.data_dir(broker);
        fs::remove_dir_all(&data_dir).expect("the directory is deleted");
        fs::rename(saved(&data_dir), &data_dir).expect("the copy is renamed");
        self.cluster.copies.lock().taken = None;
        self.note(&format!("{broker} gets its older copy"));
    }

    fn wait(&mut self, time: Duration) -> Result<(), String> {
        self.advance_to(self.hosts.sim.elapsed() + time)
    }

    /// Restores the copy once every peer has seen a later state. No fault may be in effect.
    pub(super) fn restore_copy(&mut self) -> Result<(), String> {
        let Some(broker) = self.cluster.copies.lock().taken else {
            return Ok(());
        };
        self.until("every broker takes part", SETTLE_TIMEOUT, |cluster| {
            !cluster.is_rebuilding() && cluster.all_know_a_controller()
        })?;
        // Only a broker that writes is certain to differ from its copy.
        let node = self.cluster.nodes().remove(&broker).expect("it runs");
        let (syncs, deadline) = (
            node.metrics().journal.syncs,
            self.hosts.sim.elapsed() + RECOVERY_TIMEOUT,
        );
        while node.metrics().journal.syncs < syncs + 2 {
            if self.hosts.sim.elapsed() > deadline {
                self.cluster.copies.lock().taken = None;
                return Ok(());
            }
            self.wait(Duration::from_millis(50))?;
        }
        drop(node);
        self.wait(WITNESS_TIME)?;
        self.crash(broker);
        self.put_copy_back(broker);
        self.cluster.copies.lock().restored = Some(broker);
        self.cluster.history.lock().allowed_reports = Reports::OlderCopy(id(broker));
        self.start(broker);
        Ok(())
    }

    /// Writes to every partition of the `append` topic.
    fn write(&mut self) -> Result<(), String> {
        self.cluster.set_is_writing(true);
        self.until("a write is acknowledged", RECOVERY_TIMEOUT, |cluster| {
            !cluster.is_writing()
        })
    }

    /// Splits a settled cluster whose clients have ended, and repairs it as the guide says.
    pub(super) fn split(&mut self, random: &mut Random) -> Result<(), String> {
        let has_crashed = random.one_in(2);
        self.crash(UNAWARE);
        self.cluster.copies.lock().taken = None;
        self.take_copy(COPIED);
        self.write()?;
        self.wait(WITNESS_TIME)?;
        self.crash(COPIED);
        match has_crashed {
            true => self.crash(WITNESS),
            false => crate::faults::isolate(self, WITNESS, true),
        }
        self.put_copy_back(COPIED);
        self.cluster.copies.lock().outvoted = Some(WITNESS);
        {
            let mut history = self.cluster.history.lock();
            history.allowed_reports = Reports::Conflicts;
            history.groups.clear();
        }
        self.start(UNAWARE);
        self.start(COPIED);
        self.write()?;

        match has_crashed {
            true => self.start(WITNESS),
            false => self.hosts.links.heal(|_, _| true),
        }
        let halt_of = |cluster: &Cluster, broker| cluster.nodes().get(&broker)?.halt_cause();
        self.until("the witness has halted", RECOVERY_TIMEOUT, |cluster| {
            matches!(halt_of(cluster, WITNESS), Some(Halt::Conflict(_)))
        })?;
        self.write()?;
        let is_new = self.cluster.nodes()[&WITNESS].facts().is_new;
        let halts = [UNAWARE, COPIED].map(|broker| halt_of(&self.cluster, broker));
        if is_new || halts != [None, None] {
            return Err(format!(
                "the witness has lost its data ({is_new}), or others have halted: {halts:?}"
            ));
        }

        self.crash(WITNESS);
        assert!(
            self.cluster.wipe(WITNESS),
            "no other broker lacks its state"
        );
        self.cluster.copies.lock().outvoted = None;
        self.start(WITNESS);
        self.until(
            "the witness is rebuilt",
            SETTLE_TIMEOUT,
            Cluster::is_settled,
        )?;
        self.cluster.compare_replicas();
        Ok(())
    }
}
