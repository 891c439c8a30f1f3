//! Plays the events of a life.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::{Producer, ProducerConfig, Record};
use tokio::time::{Instant, sleep, sleep_until};

use super::certificates::VALID_DAYS;
use super::command::one_line;
use super::observer::{get, shows_as_down, unix_ms};
use super::operator::{Operator, STEP_TIMEOUT, within};
use super::probe::STRICT;
use super::schedule::{Event, EventKind};
use super::site::{DEAD_TIMEOUT_MS, DISK_BYTES, RESERVE_BYTES};
use crate::check::life::age::{CLEANUP_DELAY_MS, RETENTION_MS, SEGMENT_MS};
use crate::check::life::status::{Condition, REPORT_DELAY_MS, Source};
use crate::run::logs::OLDER_COPY_REPORT;
use crate::run::older_copy::{self, Snapshot};

/// A fault lasts long enough for two readings of each source after the allowed delay.
const FAULT_DURATION: Duration = Duration::from_millis(REPORT_DELAY_MS + 20_000);
/// The time in which the brokers must react to a fault or a replaced file.
const REACTION_DELAY: Duration = Duration::from_secs(60);
/// Restarts go on for so long that a record is overdue if each of them postpones its deadline.
const RESTARTS_DURATION: Duration =
    Duration::from_millis((RETENTION_MS + SEGMENT_MS + CLEANUP_DELAY_MS) as u64);
const RESTART_INTERVAL_MIN: Duration = Duration::from_secs(20);
/// The time for which the load runs in an intermediate state of an event.
const DWELL: Duration = Duration::from_secs(10);
/// Less than the hour by which a record's timestamp may be ahead of a broker's clock.
const CLOCK_STEP_SECONDS: i64 = 3_000;
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Within the 14 days from which an alert announces the expiry.
const EXPIRING_DAYS: u32 = 7;

impl Operator {
    /// Plays an event up to the end of its faults.
    ///
    /// # Errors
    /// Fails if a procedure cannot be completed, after which the life cannot go on.
    pub async fn play(&mut self, event: &Event) -> Result<()> {
        let targets = &event.targets[..];
        match event.kind {
            EventKind::RollingRestarts => self.rolling_restarts().await,
            EventKind::CrashAll => self.crash_all(targets[0]).await,
            EventKind::Grow | EventKind::Shrink | EventKind::ReplaceBroker => {
                self.add(&event.joining).await?;
                self.remove(targets).await
            }
            EventKind::ReplaceDisk => self.replace_disk(targets[0]).await,
            EventKind::MoveOne => self.relocate(targets).await,
            EventKind::MoveAll => self.relocate(&self.site.live_ids()).await,
            EventKind::LoseBroker | EventKind::LoseRack => self.lose(event).await,
            EventKind::OlderCopy => self.restore_older_copy(targets[0]).await,
            EventKind::FillDisk => self.fill_disk(targets[0], event.is_severe).await,
            EventKind::ClockAhead => self.run_ahead(targets).await,
            EventKind::ClockBehind => {
                self.set_clocks(targets, -CLOCK_STEP_SECONDS)?;
                sleep(FAULT_DURATION).await;
                self.set_clocks(targets, 0)
            }
            EventKind::RenewCertificates => self.renew_certificates(targets[0]).await,
        }
    }

    async fn rolling_restarts(&mut self) -> Result<()> {
        let end = Instant::now() + RESTARTS_DURATION;
        loop {
            let next = Instant::now() + RESTART_INTERVAL_MIN;
            self.restart_all().await?;
            if Instant::now() > end {
                return Ok(());
            }
            sleep_until(next).await;
        }
    }

    /// One broker returns long before the others, and must report the outage.
    async fn crash_all(&mut self, first: i32) -> Result<()> {
        let all = self.site.live_ids();
        all.iter().for_each(|id| self.site.process(*id).kill());
        self.site.start(first)?;
        sleep(FAULT_DURATION).await;
        self.start(&all).await
    }

    async fn replace_disk(&mut self, id: i32) -> Result<()> {
        let process = self.site.process(id);
        process.kill();
        fs::remove_dir_all(&process.directories.data).context("empty a disk")?;
        self.start(&[id]).await
    }

    /// Gives one broker or all of them new addresses.
    async fn relocate(&mut self, ids: &[i32]) -> Result<()> {
        let hosts = self.allow_hosts(ids.len()).await?;
        self.stop(ids).await;
        for (id, host) in ids.iter().zip(hosts) {
            self.site.relocate(*id, host).await?;
        }
        if !ids.iter().any(|id| self.site.seeds.contains(id)) {
            return self.start(ids).await;
        }
        self.site.list_seeds()?;
        self.start(ids).await?;
        for other in self
            .site
            .live_ids()
            .into_iter()
            .filter(|id| !ids.contains(id))
        {
            self.restart(other).await?;
        }
        Ok(())
    }

    /// The cluster must heal by itself, as far as it can, before the operator replaces the machines.
    async fn lose(&mut self, event: &Event) -> Result<()> {
        event
            .targets
            .iter()
            .try_for_each(|id| self.site.destroy(*id))?;
        sleep(Duration::from_millis(DEAD_TIMEOUT_MS)).await;
        self.expect_writes().await;
        self.settle().await?;
        let shown = within(REACTION_DELAY, async || self.check_dead_voters().await).await;
        self.expect("status", shown);
        self.await_true_status(Condition::Degraded).await;
        self.observer.declare(Condition::Disturbed);
        self.add(&event.joining).await?;
        // A new broker takes the seat and the replicas of a dead one without a command.
        self.settle().await?;
        self.remove(&event.targets).await
    }

    async fn check_dead_voters(&self) -> Result<()> {
        let status = self.observer.cli.run("cluster status").await?.text;
        let live = self.site.live();
        for voter in self.admin().await?.describe_quorum().await?.voters {
            ensure!(
                live.contains_key(&voter.id) || shows_as_down(&status, voter.id),
                "`cluster status` does not show the dead voter {}: {}",
                voter.id,
                one_line(&status)
            );
        }
        Ok(())
    }

    /// Checks that the fault in effect stops no write that needs only a majority.
    async fn expect_writes(&mut self) {
        let since_ms = self.observer.recorder.now_ms();
        let written = within(REACTION_DELAY, async || {
            let mut failed = self.failed_writes(since_ms)?;
            failed.retain(|partition| !partition.starts_with(STRICT));
            ensure!(
                failed.is_empty(),
                "{failed:?} reject writes, although a majority could accept them"
            );
            Ok(())
        });
        let written = written.await;
        self.expect("availability", written);
    }

    async fn restore_older_copy(&mut self, id: i32) -> Result<()> {
        let dir = self.site.dir().join("snapshot");
        self.site.process(id).kill();
        let snapshot = Snapshot::take(&self.site.process(id).directories, dir)?;
        self.start(&[id]).await?;
        sleep(DWELL).await;
        let process = self.site.process(id);
        process.kill();
        snapshot.restore(&process.directories)?;
        let logged = process.log_bytes();
        self.site.start(id)?;
        let process = &*self.site.process(id);
        let detected = within(REACTION_DELAY, async || {
            let is_detected = process.has_logged(logged, OLDER_COPY_REPORT);
            ensure!(is_detected, "broker {id} was not found to be an older copy");
            Ok(())
        });
        if let Err(error) = detected.await {
            self.fail("procedure", format!("{error:#}"));
            return self.replace_disk(id).await;
        }
        within(STEP_TIMEOUT, async || self.check_ready(id).await).await?;
        self.site
            .process(id)
            .directories
            .each(older_copy::delete_set_aside)
    }

    async fn fill_disk(&mut self, id: i32, is_complete: bool) -> Result<()> {
        self.site.process(id).disks[0].fill_until(DISK_BYTES / 8)?;
        sleep(DWELL).await;
        let disk = &mut self.site.process(id).disks[0];
        match is_complete {
            true => disk.fill()?,
            false => disk.fill_until(RESERVE_BYTES / 4)?,
        }
        sleep(FAULT_DURATION).await;
        let noted = within(REACTION_DELAY, async || {
            let body = get(&self.http_address(id), "/readyz").await?.body;
            let is_noted = body
                .lines()
                .any(|line| line.starts_with("note:") && line.contains("disk"));
            ensure!(
                is_noted,
                "/readyz of broker {id} has no note of its full disk: {}",
                one_line(&body)
            );
            Ok(())
        });
        let noted = noted.await;
        self.expect("status", noted);
        self.expect_writes().await;
        self.site.process(id).disks[0].empty();
        Ok(())
    }

    fn set_clocks(&mut self, ids: &[i32], seconds: i64) -> Result<()> {
        self.clocks_right_ms = unix_ms();
        ids.iter()
            .try_for_each(|id| self.site.process(*id).set_clock(seconds))
    }

    /// The clocks are corrected by a reboot, during which a producer abandons a transaction.
    async fn run_ahead(&mut self, ids: &[i32]) -> Result<()> {
        const ID: &str = "abandoned";
        self.set_clocks(ids, CLOCK_STEP_SECONDS)?;
        sleep(FAULT_DURATION).await;
        let config = ProducerConfig::default()
            .with_transactional_id(ID)
            .with_transaction_timeout(TRANSACTION_TIMEOUT);
        let producer = Producer::new(self.observer.run.client(), config).await?;
        let transaction = producer.begin().await?;
        // The transaction is open at the coordinator even if the write fails.
        if let Ok(delivery) = transaction.send(Record::new(STRICT, ID)).await {
            let _ = delivery.await;
        }
        ids.iter().for_each(|id| self.site.process(*id).kill());
        self.set_clocks(ids, 0)?;
        self.start(ids).await?;
        let aborted = within(TRANSACTION_TIMEOUT + REACTION_DELAY, async || {
            let state = self.admin().await?.describe_transaction(ID).await?.state;
            let seconds = TRANSACTION_TIMEOUT.as_secs();
            ensure!(
                state != "Ongoing",
                "a transaction with a timeout of {seconds} s is still open"
            );
            Ok(())
        });
        let aborted = aborted.await;
        self.expect("age", aborted);
        Ok(())
    }

    /// Lets the certificates near their expiry, and then replaces them and their CA. The restart of
    /// one broker shows that new connections work.
    async fn renew_certificates(&mut self, restarted: i32) -> Result<()> {
        self.issue_certificates(EXPIRING_DAYS).await?;
        self.site.certificates.add_ca().await?;
        sleep(DWELL).await;
        let announced = within(REACTION_DELAY, async || {
            self.observer.evaluate_alerts().await?;
            let timeline = self.observer.timeline();
            let last = timeline.readings_of(Source::Alerts).next_back();
            let is_announced = last.is_none_or(|last| last.text.contains("Certificate"));
            ensure!(
                is_announced,
                "no alert announces the expiry of the certificates"
            );
            Ok(())
        });
        let announced = announced.await;
        self.expect("status", announced);
        self.issue_certificates(VALID_DAYS).await?;
        self.site.certificates.distrust_old_cas()?;
        sleep(DWELL).await;
        self.restart(restarted).await
    }

    /// Replaces all keystores, and waits until the brokers have loaded them.
    async fn issue_certificates(&mut self, days: u32) -> Result<()> {
        const EXPIRY: &str = "tidelog_tls_certificate_expiry_timestamp_seconds{";
        let all = self.site.live_ids();
        for id in &all {
            self.site
                .certificates
                .issue(*id, &self.site.host(*id), days)
                .await?;
        }
        for id in all {
            within(REACTION_DELAY, async || {
                let page = get(&self.http_address(id), "/metrics").await?.body;
                let line = page.lines().find(|line| line.starts_with(EXPIRY));
                let expiry = line.and_then(|line| line.rsplit(' ').next());
                let expiry: f64 = expiry.context("no metric has the expiry")?.parse()?;
                let left_days = (expiry - unix_ms() as f64 / 1000.0) / 86_400.0;
                let is_loaded = (left_days - f64::from(days)).abs() < 2.0;
                ensure!(is_loaded, "broker {id} has not loaded its new certificate");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}
