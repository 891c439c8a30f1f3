//! Waits until the cluster has settled after an event, and until its status says so.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep};

use super::operator::Operator;
use crate::check::life::placement::{misplacement, voter_count};
use crate::check::life::status::{CLEAR_DELAY_MS, Condition, Source};
use crate::run::{BROKERS, key_of};

/// A misplacement is reported if it stays unchanged for this long. The balancer leaves a partition
/// that it has moved alone for a minute.
const PLACEMENT_DELAY: Duration = Duration::from_secs(100);
/// The cluster must have settled within this time, even if it keeps making progress.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(360);
const INTERVAL: Duration = Duration::from_secs(2);
/// The cluster has settled when this many checks in a row have found nothing.
const QUIET_CHECKS: u32 = 3;
/// The time for the readings before and after the allowed delay.
const READING_MARGIN_MS: u64 = 20_000;

impl Operator {
    /// The partitions that the probe could not write in its last round, if that began after `since_ms`.
    pub fn failed_writes(&self, since_ms: u64) -> Result<BTreeSet<String>> {
        let timeline = self.observer.timeline();
        let last = timeline
            .rounds
            .last()
            .filter(|round| round.began_ms >= since_ms);
        Ok(last
            .context("the probe has not completed a round")?
            .failed
            .clone())
    }

    /// Checks that every partition has a leader, and that its live replicas are in sync.
    pub async fn check_in_sync(&self) -> Result<()> {
        let live = self.site.live();
        for topic in self.admin().await?.list_topics().await? {
            for partition in &topic.partitions {
                let name = key_of(&topic.name, partition.index);
                ensure!(partition.leader.is_some(), "{name} has no leader");
                for id in partition.replicas.iter().filter(|id| live.contains_key(id)) {
                    ensure!(
                        partition.in_sync.contains(id),
                        "{name} is not in sync on broker {id}"
                    );
                }
            }
        }
        Ok(())
    }

    /// The groups that could be placed better, unless something else has yet to settle.
    async fn misplaced(&self, since_ms: u64) -> Result<BTreeSet<String>> {
        let live = self.site.live();
        for id in live.keys() {
            self.check_ready(*id).await?;
        }
        self.check_in_sync().await?;
        let admin = self.admin().await?;
        let moving = admin.list_reassignments(None).await?;
        ensure!(
            moving.is_empty(),
            "reassignments are in progress: {moving:?}"
        );
        if live.len() == self.site.brokers.len() {
            let failed = self.failed_writes(since_ms)?;
            ensure!(failed.is_empty(), "{failed:?} reject writes");
        }
        let voters = admin.describe_quorum().await?.voters;
        let voters: Vec<i32> = voters.iter().map(|voter| voter.id).collect();
        let of_voters = misplacement(&voters, voter_count(&live), &live);
        let mut found = BTreeSet::from_iter(of_voters.map(|text| format!("the voters: {text}")));
        for topic in admin.list_topics().await? {
            for partition in &topic.partitions {
                let name = key_of(&topic.name, partition.index);
                let text = misplacement(&partition.replicas, BROKERS as usize, &live);
                found.extend(text.map(|text| format!("the replicas of {name}: {text}")));
            }
        }
        Ok(found)
    }

    /// Waits until the live brokers are ready and in sync, and no placement can be improved.
    ///
    /// # Errors
    /// Fails if more than the placement stays wrong.
    pub async fn settle(&mut self) -> Result<()> {
        let since_ms = self.observer.recorder.now_ms();
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let (mut last, mut changed, mut quiet) = (BTreeSet::new(), Instant::now(), 0);
        while quiet < QUIET_CHECKS {
            sleep(INTERVAL).await;
            self.restart_exited()?;
            let mut misplaced = match self.misplaced(since_ms).await {
                Ok(misplaced) => misplaced,
                Err(error) if Instant::now() > deadline => {
                    return Err(error.context("the cluster has not settled"));
                }
                Err(_) => {
                    quiet = 0;
                    continue;
                }
            };
            misplaced.retain(|text| !self.report.has_finding(text));
            quiet = if misplaced.is_empty() { quiet + 1 } else { 0 };
            if misplaced != last {
                (last, changed) = (misplaced, Instant::now());
            }
            if changed.elapsed() > PLACEMENT_DELAY || Instant::now() > deadline {
                for text in std::mem::take(&mut last) {
                    self.fail("placement", text);
                }
            }
        }
        self.log("settled");
        Ok(())
    }

    fn restart_exited(&mut self) -> Result<()> {
        for id in self.site.live_ids() {
            if !self.site.process(id).is_running() {
                self.fail("procedure", format!("broker {id} has exited by itself"));
                self.site.start(id)?;
            }
        }
        Ok(())
    }

    /// Declares the cluster's condition, and waits until every source agrees or has had its time.
    pub async fn await_true_status(&mut self, condition: Condition) {
        self.observer.declare(condition);
        let since_ms = self.observer.recorder.now_ms();
        let mut sources = Source::ALL.to_vec();
        sources.retain(|source| *source != Source::Alerts || self.observer.alerts.is_some());
        while self.observer.recorder.now_ms() < since_ms + CLEAR_DELAY_MS + READING_MARGIN_MS {
            sleep(3 * INTERVAL).await;
            self.evaluate_alerts().await;
            let has_outage = self.failed_writes(0).is_ok_and(|failed| !failed.is_empty());
            let timeline = self.observer.timeline();
            sources.retain(|source| !timeline.has_cleared(*source, since_ms));
            // With too few brokers left, the strict topic rightly keeps the status red.
            if sources.is_empty() || (has_outage && condition == Condition::Degraded) {
                break;
            }
        }
    }

    pub async fn evaluate_alerts(&mut self) {
        let evaluated = self.observer.evaluate_alerts().await;
        self.expect("status", evaluated.context("evaluate the alert rules"));
    }
}
