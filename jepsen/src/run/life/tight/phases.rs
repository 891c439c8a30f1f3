//! The phases of a tight life: filling the disks, the incident, the cluster's reaction, and the return.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep};

use super::load::{Load, describe};
use super::shape::{Incident, Shape};
use super::site::Site;
use crate::check::life::placement::{Racks, misplacement, voter_count};
use crate::check::life::repairs::{ClusterState, OUTAGE_MS, PartitionState, outage};
use crate::check::life::status::ProbeRound;
use crate::check::liveness::Violation;
use crate::run::life::operator::{STEP_TIMEOUT, within};
use crate::run::{APPENDED, key_of};

/// The pause after a round of writes.
const INTERVAL: Duration = Duration::from_secs(4);
/// The pause after a round of large records, in which the brokers take their checkpoints.
const FILL_INTERVAL: Duration = Duration::from_secs(1);
/// The journal with its spare files.
const USUAL_JOURNAL_BYTES: u64 = 6 << 20;
const PROGRESS_INTERVAL_MS: u64 = 30_000;
const DEAD_TIMEOUT_MS: u64 = 20_000;
/// The time in which the brokers begin to copy, or notice a full disk.
const REACTION_MS: u64 = 8_000;
/// A repair has finished when this many observations in a row show no work.
const QUIET_CHECKS: u32 = 3;
/// The part of the fullest disk that is written only after the cluster's reaction.
const GROWTH_PERCENT: u64 = 3;
/// Below the default of `max.message.bytes`.
const PADDING_BYTES_MAX: u64 = 900_000;

/// A life in progress.
pub struct Life<'a> {
    shape: &'a Shape,
    site: Site,
    load: Load,
    began: Instant,
    /// The rounds of writes since the cluster has got over the fault.
    rounds: Vec<ProbeRound>,
    found: Vec<Violation>,
    states_file: File,
    status_file: File,
}

impl<'a> Life<'a> {
    /// Forms the cluster. The observations go to `dir`.
    pub async fn begin(shape: &'a Shape, mut site: Site, dir: &Path) -> Result<Self> {
        let began = Instant::now();
        site.start(&shape.first_brokers())?;
        within(STEP_TIMEOUT, async || check_formed(&site).await).await?;
        let load = Load::new(shape.partitions);
        within(STEP_TIMEOUT, async || load.create_topic(&site).await).await?;
        let mut life = Self {
            shape,
            site,
            load,
            began,
            rounds: Vec::new(),
            found: Vec::new(),
            states_file: File::create(dir.join("states.jsonl"))?,
            status_file: File::create(dir.join("status.txt"))?,
        };
        life.await_writes().await?;
        Ok(life)
    }

    /// Plays the incident, and returns the checks that have failed.
    pub async fn play(mut self) -> Vec<Violation> {
        if let Err(error) = self.play_phases().await {
            self.found
                .push(Violation::new("procedure", format!("{error:#}")));
            // The failure above matters more than a missing record of the status.
            let _ = self.record_status().await;
        }
        self.found.extend(outage(&self.rounds));
        self.found.extend(self.site.errors());
        self.found
    }

    async fn play_phases(&mut self) -> Result<()> {
        let shape = self.shape;
        if shape.incident != Incident::Backlog {
            self.fill().await?;
        }
        self.site.stop(&shape.victims, shape.is_paused);
        self.await_writes().await.context("after the fault")?;
        self.rounds = Vec::from_iter(self.rounds.pop());
        self.log(&format!(
            "all partitions accept writes without {:?}",
            shape.victims
        ));
        match shape.incident {
            Incident::Backlog => self.fill().await?,
            Incident::EmptyDisk => self.site.empty_disk(shape.victims[0])?,
            _ => {}
        }
        self.site.slow_down(shape)?;
        let is_drained = matches!(shape.incident, Incident::DeadBroker | Incident::DeadRack);
        if is_drained {
            self.declare_dead().await?;
            self.await_repair("the drain").await?;
            self.grow().await?;
        }
        self.start_victims().await?;
        if !self.await_repair("the repair").await? {
            return Ok(());
        }
        if !is_drained {
            self.grow().await?;
        }
        self.await_writes().await.context("after the repair")?;
        let verified = within(STEP_TIMEOUT, async || self.load.verify(&self.site).await).await;
        let count = self.load.acknowledged_count();
        match verified {
            Ok(()) => self.log(&format!(
                "all replicas have the {count} acknowledged records"
            )),
            Err(error) => self
                .found
                .push(Violation::new("replicas", format!("{error:#}"))),
        }
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn log(&self, text: &str) {
        println!("{:>6} s  {text}", self.now_ms() / 1_000);
    }

    /// Writes a round that adds about `permille` to the fullest disk. Returns whether all writes succeeded.
    async fn write(&mut self, permille: u64) -> bool {
        let began_ms = self.now_ms();
        let padding_bytes = self.shape.disk_bytes() * permille / 1_000 / self.shape.replicas_max();
        let failed = self
            .load
            .write(&self.site, padding_bytes.min(PADDING_BYTES_MAX))
            .await;
        let is_complete = failed.is_empty();
        self.rounds.push(ProbeRound { began_ms, failed });
        is_complete
    }

    async fn keep_writing(&mut self, duration_ms: u64) {
        let end_ms = self.now_ms() + duration_ms;
        while self.now_ms() < end_ms {
            self.write(0).await;
            sleep(INTERVAL).await;
        }
    }

    /// Writes until one round succeeds, or for long enough to show an outage.
    async fn await_writes(&mut self) -> Result<()> {
        let end_ms = self.now_ms() + 2 * OUTAGE_MS;
        while !self.write(0).await {
            ensure!(
                self.now_ms() < end_ms,
                "some partitions keep rejecting writes"
            );
            sleep(INTERVAL / 2).await;
        }
        Ok(())
    }

    /// Fills the disks while the lines are still fast.
    async fn fill(&mut self) -> Result<()> {
        let target_permille = (self.shape.fill_percent - GROWTH_PERCENT) * 10;
        loop {
            // A broker that is down must have space too, and may have more replicas than the others.
            let assigned_bytes =
                self.load.replica_bytes * self.shape.replicas_max() + USUAL_JOURNAL_BYTES;
            let mut fullest_permille = assigned_bytes * 1_000 / self.shape.disk_bytes();
            for (id, broker) in self.site.states().await? {
                // A burst enlarges the journal only until the next checkpoint.
                let extra_bytes = self
                    .site
                    .journal_bytes(id)
                    .saturating_sub(USUAL_JOURNAL_BYTES);
                let lasting_bytes = broker.used_bytes.saturating_sub(extra_bytes);
                fullest_permille =
                    u64::max(fullest_permille, lasting_bytes * 1_000 / broker.disk_bytes);
            }
            let left_permille = target_permille.saturating_sub(fullest_permille);
            if left_permille < 10 {
                self.log("the disks are filled");
                return Ok(());
            }
            if !self.write((left_permille / 2).min(30)).await {
                self.await_writes().await.context("fill the disks")?;
            }
            sleep(FILL_INTERVAL).await;
        }
    }

    /// Writes the rest of the data, for which the reaction must have left space.
    async fn grow(&mut self) -> Result<()> {
        for _ in 0..2 * GROWTH_PERCENT {
            self.write(5).await;
            sleep(FILL_INTERVAL).await;
        }
        self.keep_writing(REACTION_MS).await;
        self.await_writes()
            .await
            .context("after the cluster's reaction")
    }

    /// The timeout is shortened only now, so that no drain starts before the writes have resumed.
    async fn declare_dead(&mut self) -> Result<()> {
        let command = format!("broker alter all --config broker.dead.timeout.ms={DEAD_TIMEOUT_MS}");
        within(STEP_TIMEOUT, async || {
            self.site.cli.run(&command).await?.success()
        })
        .await?;
        self.keep_writing(DEAD_TIMEOUT_MS + REACTION_MS).await;
        Ok(())
    }

    async fn start_victims(&mut self) -> Result<()> {
        self.site.start(&self.shape.victims)?;
        self.log(&format!("{:?} are started", self.shape.victims));
        self.keep_writing(REACTION_MS).await;
        if let Some(id) = self.shape.interrupted {
            self.site.stop(&[id], false);
            self.site.start(&[id])?;
            self.log(&format!("broker {id} is killed and restarted"));
        }
        Ok(())
    }

    /// Keeps writing until no work is left that fits. Returns whether that happened in time.
    async fn await_repair(&mut self, name: &str) -> Result<bool> {
        let began_ms = self.now_ms();
        let (mut quiet, mut progress_ms) = (0, began_ms);
        while quiet < QUIET_CHECKS {
            self.write(0).await;
            sleep(INTERVAL).await;
            let state = within(STEP_TIMEOUT, async || self.observe().await).await?;
            let line = serde_json::to_string(&(self.now_ms(), &state, self.rounds.last()))?;
            writeln!(self.states_file, "{line}")?;
            let unfinished = state.unfinished();
            quiet = if unfinished.is_empty() { quiet + 1 } else { 0 };
            let limit_ms = state.repair_limit_ms(self.shape.line_mbit);
            let is_late = quiet == 0 && self.now_ms() > began_ms + limit_ms;
            if is_late || quiet == QUIET_CHECKS || self.now_ms() >= progress_ms {
                progress_ms = self.now_ms() + PROGRESS_INTERVAL_MS;
                let brokers = state.brokers.values();
                let percents = Vec::from_iter(brokers.map(|b| b.used_bytes * 100 / b.disk_bytes));
                let left = unfinished
                    .first()
                    .map_or("no work that fits is left", |first| first.text.as_str());
                self.log(&format!("{name}: disks at {percents:?} %; {left}"));
                self.record_status().await?;
            }
            if is_late {
                for Violation { check, text } in unfinished {
                    let text = format!("after {} s of {name}, {text}", limit_ms / 1_000);
                    self.found.push(Violation::new(check, text));
                }
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn observe(&self) -> Result<ClusterState> {
        let (_, partitions) = describe(&self.site).await?;
        let partitions = partitions.into_iter().map(|partition| {
            let state = PartitionState {
                replicas: partition.replicas,
                in_sync: partition.in_sync,
            };
            (key_of(APPENDED, partition.index), state)
        });
        Ok(ClusterState {
            brokers: self.site.states().await?,
            partitions: partitions.collect(),
            replica_bytes: self.load.replica_bytes,
        })
    }

    /// Keeps what an operator would see, for the diagnosis of a failure.
    async fn record_status(&mut self) -> Result<()> {
        for command in ["cluster status", "cluster balance"] {
            let seconds = self.now_ms() / 1_000;
            let text = self.site.cli.run(command).await?.text;
            writeln!(self.status_file, "{seconds} s: tidelog {command}\n{text}")?;
        }
        Ok(())
    }
}

/// Checks that the brokers are ready, and that the metadata would survive the loss of a rack.
async fn check_formed(site: &Site) -> Result<()> {
    let mut racks = Racks::new();
    for (id, broker) in site.states().await? {
        ensure!(broker.is_ready, "broker {id} is not ready");
        racks.insert(id, broker.rack);
    }
    let voters = site.admin().await?.describe_quorum().await?.voters;
    let voters = Vec::from_iter(voters.iter().map(|voter| voter.id));
    let is_spread = misplacement(&voters, voter_count(&racks), &racks).is_none();
    ensure!(
        is_spread,
        "the voters {voters:?} are not spread over the racks"
    );
    Ok(())
}
