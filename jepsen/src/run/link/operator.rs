//! The operator, who switches between the sites with `tidelog link`, and records what the link reports.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value as Json;
use tokio::time::{Instant, sleep, timeout};

use super::clients::{PATIENCE, RETRY_PAUSE};
use super::sites::Sites;
use super::topics;
use crate::check::link::{LinkHistory, Report, ReportKind, Site, Switch};
use crate::run::Run;
use crate::run::random::Random;
use crate::run::recorder::Recorder;

/// No new fault begins while a step has taken longer than this.
const STALL: Duration = Duration::from_secs(20);
/// A step must succeed within this time.
const STEP_LIMIT: Duration = Duration::from_secs(240);
/// Whether each switch is planned. With this order, each site is promoted and lost in turn.
const PLANNED: [bool; 4] = [true, false, false, true];

struct Output {
    is_success: bool,
    json: Json,
    error: String,
}

pub struct Operator<'a> {
    pub runs: [Arc<Run>; 2],
    pub recorder: Arc<Recorder>,
    pub history: RefCell<LinkHistory>,
    /// The faults of the product that do not end the run.
    pub failures: RefCell<Vec<String>>,
    pub resyncs: Cell<usize>,
    binary: &'a Path,
    dir: &'a Path,
    standby: Cell<Site>,
    /// When the present step began.
    busy_since: Cell<Option<Instant>>,
}

impl<'a> Operator<'a> {
    pub fn new(binary: &'a Path, dir: &'a Path, sites: &Sites) -> Self {
        Self {
            runs: [0, 1].map(|site| Arc::new(sites.run(site))),
            recorder: Arc::default(),
            history: RefCell::default(),
            failures: RefCell::default(),
            resyncs: Cell::new(0),
            binary,
            dir,
            standby: Cell::new(1),
            busy_since: Cell::new(None),
        }
    }

    pub fn log(&self, text: &str) {
        println!("{:>8.1} s  {text}", self.recorder.now_ms() as f64 / 1e3);
    }

    fn fail(&self, text: String) {
        self.log(&text);
        self.failures.borrow_mut().push(text);
    }

    pub fn standby(&self) -> Site {
        self.standby.get()
    }

    pub fn is_stalled(&self) -> bool {
        (self.busy_since.get()).is_some_and(|since| since.elapsed() > STALL)
    }

    /// Repeats a step until it succeeds.
    pub async fn repeat<T>(&self, name: &str, step: impl AsyncFn() -> Result<T>) -> Result<T> {
        self.busy_since.set(Some(Instant::now()));
        let attempts = async {
            let mut last_error = String::new();
            loop {
                match step().await.map_err(|error| format!("{error:#}")) {
                    Ok(result) => return result,
                    Err(error) if error == last_error => {}
                    Err(error) => {
                        self.log(&format!("{name} failed: {error}"));
                        last_error = error;
                    }
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let result = timeout(STEP_LIMIT, attempts).await;
        self.busy_since.set(None);
        let result = result.with_context(|| format!("{name} keeps failing"))?;
        self.log(name);
        Ok(result)
    }

    /// Runs `tidelog link WORDS` once, in the run's directory.
    async fn link(&self, site: Site, words: &str) -> Result<Output> {
        let output = tokio::process::Command::new(self.binary)
            .arg("link")
            .args(words.split(' '))
            .args(["--json", "--bootstrap", &self.runs[site].bootstrap])
            .current_dir(self.dir)
            .env_clear()
            .kill_on_drop(true)
            .output()
            .await?;
        let mut objects = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Json>();
        Ok(Output {
            is_success: output.status.success(),
            json: objects.next().and_then(Result::ok).unwrap_or_default(),
            error: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        })
    }

    /// Repeats a command until it succeeds, or its error contains `accepted`.
    pub async fn change(&self, site: Site, words: &str, accepted: Option<&str>) -> Result<()> {
        let step = async || {
            let output = self.link(site, words).await?;
            if !output.is_success {
                let is_done = accepted.is_some_and(|text| output.error.contains(text));
                ensure!(is_done, "{}", output.error);
                self.log(&format!("site {site}: {}", output.error));
            }
            Ok(())
        };
        self.repeat(&format!("site {site}: {words}"), step).await
    }

    fn record(&self, site: Site, kind: ReportKind, began_ms: u64, partitions: Vec<&Json>) {
        let end_of = |partition: &Json| {
            let index = partition["partition"].as_i64()? as i32;
            let log = topics::log_of(partition["topic"].as_str()?, index)?;
            Some((log, partition["end_offset"].as_i64()?))
        };
        self.history.borrow_mut().reports.push(Report {
            site,
            kind,
            began_ms,
            ends: partitions.into_iter().filter_map(end_of).collect(),
        });
    }

    /// Describes the link, and records its report if that has no lag and nothing missing.
    pub async fn expect_no_lag(&self) -> Result<()> {
        let (site, began_ms) = (self.standby(), self.recorder.now_ms());
        let output = timeout(PATIENCE, self.link(site, "describe standby")).await??;
        ensure!(output.is_success, "{}", output.error);
        let link = &output.json;
        let (lag, seconds, missing) = (&link["lag"], &link["lag_seconds"], &link["missing"]);
        ensure!(
            link["state"] == "active" && lag == 0 && seconds == 0 && items(missing).is_empty(),
            "the link has a lag of {lag} offsets and {seconds} s, and lacks {missing}"
        );
        let mirrors = items(&link["mirrors"]).iter();
        let partitions = mirrors.flat_map(|mirror| items(&mirror["partitions"]));
        self.record(site, ReportKind::NoLag, began_ms, partitions.collect());
        Ok(())
    }

    /// Runs `link check`, and records its success. Returns what is missing.
    async fn check(&self, options: &str) -> Result<Vec<String>> {
        let (site, began_ms) = (self.standby(), self.recorder.now_ms());
        let output = self.link(site, &format!("check standby {options}")).await?;
        let partitions = items(&output.json["partitions"]);
        for partition in partitions.iter().filter(|it| !it["differs_at"].is_null()) {
            self.fail(format!("site {site}: the checksums differ: {partition}"));
        }
        if output.is_success {
            let partitions = Vec::from_iter(partitions);
            self.record(site, ReportKind::Check, began_ms, partitions);
            return Ok(Vec::new());
        }
        let missing = items(&output.json["missing"]);
        ensure!(!missing.is_empty(), "{}", output.error);
        let describe = |item: &Json| format!("{}: {}", item["name"], item["reason"]);
        Ok(missing.iter().map(describe).collect())
    }

    /// Repeats a check with a comparison of the records until it succeeds.
    pub async fn verify(&self) -> Result<()> {
        let step = async || {
            let missing = self.check("--timeout 60s").await?;
            ensure!(missing.is_empty(), "{}", missing.join("; "));
            Ok(())
        };
        self.repeat("compare the sites", step).await
    }

    /// Waits until the standby has all records, and copies its diverged partitions again. The progress
    /// of the queue may still be old, because it follows slowly on a busy machine.
    pub async fn catch_up(&self) -> Result<()> {
        let site = self.standby();
        let step = async || {
            let mut missing = self.check("--timeout 3s --skip-records").await?;
            missing.retain(|item| !item.contains(" s old"));
            if missing.iter().any(|item| item.contains("it is diverged")) {
                self.resync().await?;
            }
            ensure!(missing.is_empty(), "{}", missing.join("; "));
            Ok(())
        };
        self.repeat(&format!("site {site}: catch up"), step).await?;
        let step = async || topics::enable_tiering(&self.runs[site]).await;
        self.repeat(&format!("site {site}: enable tiering"), step)
            .await
    }

    async fn resync(&self) -> Result<()> {
        let (site, now_ms) = (self.standby(), self.recorder.now_ms());
        let last = self.history.borrow().switches.last().cloned();
        if last.is_none_or(|switch| switch.is_planned) {
            self.fail(format!("site {site} has diverged without a failover"));
        }
        let words = format!("resync standby --save tails/{now_ms}");
        std::fs::create_dir_all(self.dir.join("tails"))?;
        let output = self.link(site, &words).await?;
        ensure!(output.is_success, "resync: {}", output.error);
        self.resyncs.set(self.resyncs.get() + 1);
        let mirrors = items(&output.json["mirrors"]).iter();
        let names = Vec::from_iter(mirrors.filter_map(|mirror| mirror["topic"].as_str()));
        self.log(&format!("site {site}: {words}: {}", names.join(", ")));
        Ok(())
    }

    /// Switches again and again until `end`, and at least once in each way.
    pub async fn switch_sides(
        &self,
        sites: &RefCell<Sites>,
        mut random: Random,
        end: Instant,
    ) -> Result<()> {
        for (count, is_planned) in PLANNED.into_iter().cycle().enumerate() {
            if count >= 2 && Instant::now() >= end {
                break;
            }
            pause(&mut random, 6_000).await;
            if !is_planned && random.between(0, 2) == 0 {
                // A rehearsal, which a fault may spoil.
                let options = random.pick(&["--timeout 20s", "--timeout 20s --skip-records"]);
                let _ = timeout(2 * STALL, self.check(options)).await;
            }
            self.switch(is_planned, sites, &mut random).await?;
            self.catch_up().await?;
        }
        Ok(())
    }

    /// Makes the standby active, and the other site its standby.
    async fn switch(
        &self,
        is_planned: bool,
        sites: &RefCell<Sites>,
        random: &mut Random,
    ) -> Result<()> {
        let (site, other) = (self.standby(), 1 - self.standby());
        if !is_planned {
            let outage = sites.borrow_mut().lose(other, random)?;
            self.log(&format!("site {other} is lost: {outage}"));
            // Long enough for a false report to exceed the checker's allowance.
            pause(random, 6_000).await;
        }
        self.history.borrow_mut().switches.push(Switch {
            site,
            is_planned,
            began_ms: self.recorder.now_ms(),
            fenced_ms: u64::MAX,
        });
        let reverse = "reverse standby --source other --timeout 15s";
        if is_planned {
            // Short, so that some promotions time out and lift their fence.
            self.change(site, "promote standby --timeout 5s", None)
                .await?;
            self.mark_fenced();
            pause(random, 3_000).await;
            self.standby.set(other);
            return self.change(other, reverse, None).await;
        }
        // A lost site may still respond, for example if it is only cut off from its clients.
        let failover = "failover standby --force --timeout 15s";
        self.change(site, failover, Some("the change is made"))
            .await?;
        pause(random, 4_000).await;
        sites.borrow_mut().restore()?;
        self.log(&format!("site {other} is back"));
        pause(random, 4_000).await;
        self.standby.set(other);
        self.change(other, reverse, Some("is reversed, but"))
            .await?;
        self.mark_fenced();
        Ok(())
    }

    fn mark_fenced(&self) {
        if let Some(switch) = self.history.borrow_mut().switches.last_mut() {
            switch.fenced_ms = self.recorder.now_ms();
        }
    }
}

fn items(list: &Json) -> &[Json] {
    list.as_array().map_or(&[], Vec::as_slice)
}

async fn pause(random: &mut Random, max_ms: u64) {
    sleep(Duration::from_millis(random.between(0, max_ms))).await;
}
