//! The faults that replace a broker's directories: by empty ones, or by an older copy.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::logs::OLDER_COPY_REPORT;
use super::nemesis::Nemesis;
use super::older_copy::{self, Snapshot};
use super::random::Random;
use super::{BROKERS, wipe};

/// The old data directory returns within this time after a wipe: before the admission of the new
/// one, during its rebuild, or afterwards.
const RETURN_DELAY_MAX_MS: u64 = 3_000;
/// All threads of a broker stop within this time after SIGSTOP.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A broker that starts on an older copy has met its peers within this time.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Under load, the peers of a broker see it write within this time.
const WRITE_INTERVAL_MAX_MS: u64 = 2_000;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Nemesis {
    /// Restarts a broker with an empty data directory, and soon again with the old one if that
    /// `returns`. Returns the affected brokers.
    pub(super) async fn wipe(&mut self, id: i32, returns: bool) -> Result<Vec<i32>> {
        let is_off = self.off.contains(&id);
        if is_off || self.broker(id).not_joined || self.broker(id).has_old_data_dir {
            return Ok(Vec::new());
        }
        // A directory that has not been admitted would replace its successor when it returned.
        let identity = self.broker(id).directories.data.join("broker.json");
        let identity = std::fs::read_to_string(identity);
        let has_joined = identity.is_ok_and(|text| !text.contains(r#""cluster_id": """#));
        // So would an older copy.
        let returns = returns && has_joined && !self.broker(id).has_older_copy;
        self.kill_and_start(id, |directories| {
            directories.each(wipe::set_aside)?;
            match returns {
                true => Ok(()),
                false => directories.each(wipe::delete_aside),
            }
        })?;
        if returns {
            let delay_ms = Random::new(self.recorder.now_ms()).between(0, RETURN_DELAY_MAX_MS);
            sleep(Duration::from_millis(delay_ms)).await;
            self.kill_and_start(id, |directories| directories.each(wipe::exchange))?;
            self.broker(id).has_old_data_dir = true;
        }
        Ok(vec![id])
    }

    /// Takes a snapshot of a running broker, and restarts the broker on it after `age`. Returns the
    /// affected brokers.
    pub(super) async fn restore_older_copy(&mut self, id: i32, age: Duration) -> Result<Vec<i32>> {
        let is_off = self.off.contains(&id);
        let broker = self.broker(id);
        let is_replaced = broker.has_old_data_dir || broker.has_older_copy;
        if is_off || is_replaced || !broker.is_running() {
            return Ok(Vec::new());
        }
        for disk in &mut broker.disks {
            disk.thaw();
            disk.empty();
        }
        broker.signal(Signal::STOP);
        let deadline = Instant::now() + PAUSE_TIMEOUT;
        while !broker.is_paused() {
            ensure!(Instant::now() < deadline, "broker {id} did not pause");
            sleep(POLL_INTERVAL).await;
        }
        // A broker that has just been wiped may not have created its directories.
        let has_started = broker.directories.data.join("broker.json").exists();
        if !has_started || !broker.directories.journal().exists() {
            broker.signal(Signal::CONT);
            return Ok(Vec::new());
        }
        broker.directories.each(older_copy::delete_set_aside)?;
        let dir = broker.log_path.with_extension("snapshot");
        let snapshot = Snapshot::take(&broker.directories, dir)?;
        broker.signal(Signal::CONT);
        sleep(age).await;

        let (logged, mut is_restored) = (broker.log_bytes(), false);
        self.kill_and_start(id, |directories| {
            is_restored = snapshot.is_copy_of(directories);
            match is_restored {
                true => snapshot.restore(directories),
                false => Ok(()),
            }
        })?;
        if !is_restored {
            return Ok(Vec::new());
        }
        self.has_restored_copy = true;
        let broker = self.broker(id);
        broker.has_older_copy = true;
        // A second fault must not hide every peer that knows, because a loss would be unavoidable.
        let deadline = Instant::now() + DETECTION_TIMEOUT;
        while Instant::now() < deadline && !broker.has_logged(logged, OLDER_COPY_REPORT) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(vec![id])
    }

    /// Checks that a broker which has certainly written since its snapshot has reported the copy,
    /// after the first `logged` bytes of its log. Of five brokers, one may have no replicas.
    pub(super) fn expect_detection(&mut self, id: i32, age_ms: u64, logged: usize) {
        let has_written = age_ms >= WRITE_INTERVAL_MAX_MS && self.brokers.len() == BROKERS as usize;
        let broker = self.broker(id);
        if has_written && broker.has_older_copy && !broker.has_logged(logged, OLDER_COPY_REPORT) {
            let failure = format!("broker {id} was not found to be an older copy");
            self.failures.push(failure);
        }
    }
}
