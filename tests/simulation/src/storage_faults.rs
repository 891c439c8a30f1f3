//! The cases of `tidelog-jepsen storage` on simulated brokers, whose files are on real faulty disks.
//!
//! A failed write ends the process, and a wait for a disk blocks its only thread, so the cases with
//! those need real brokers.

use crate::run::Cluster as _;
use crate::script::{Site, Testbed};
use crate::shape::Shape;
use anyhow::{Context as _, Result, bail, ensure};
use prost::Message as _;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::ClientConfig;
use tidelog_faulty_disk::{FaultyDisk, Options};
use tidelog_jepsen::check::liveness::reports::{Reading, Source, Symptom};
use tidelog_jepsen::check::storage::violations;
use tidelog_jepsen::run::storage::{self, BROKERS, Case, Disks, Plan, Trial};
use tidelog_proto_recovery::scrub::{Action, ScrubRequest, ScrubResponse, TAG};
use tidelog_remote::memory::MemoryStore;

/// Consecutive seeds take these in turn.
pub const CASES: [Case; 9] = [
    Case::BadBlocks,
    Case::Rot,
    Case::Start,
    Case::Journal,
    Case::Copy,
    Case::Compaction,
    Case::Upload,
    Case::FailingReads,
    Case::Full,
];

/// Reports that the test is skipped if this machine has no faulty disks.
pub fn is_available() -> bool {
    FaultyDisk::mount(Options::default())
        .expect("a required disk")
        .is_some()
}

pub async fn run(testbed: Arc<Testbed>) -> Result<()> {
    let plan = Plan::draw(CASES[testbed.seed as usize % CASES.len()], testbed.seed);
    println!("{plan:?}");
    testbed.spare_logs();
    let disks = BROKERS.map(|broker| Disks::mount(&plan, broker, &testbed.dir));
    let disks = disks.into_iter().collect::<Result<Vec<_>>>()?;
    let mut site = Site::new(testbed, Shape::plain(BROKERS.len()));
    site.settings = plan.settings();
    site.store = Some(MemoryStore::default());
    site.set("remote.storage.url", "file:///unused");
    for (broker, own) in BROKERS.into_iter().zip(&disks) {
        let journal = own.directories.separate_journal.as_ref();
        let dirs = [
            ("data.dir", Some(&own.directories.data)),
            ("journal.dir", journal),
        ];
        let dirs = dirs
            .into_iter()
            .filter_map(|(name, dir)| Some((broker, name, dir?.display().to_string())));
        site.own_settings.extend(dirs);
    }
    site.form().await?;
    let brokers = Brokers { site, disks };
    let trial = Trial::new(&brokers, plan);
    let ended = Box::pin(trial.run()).await;
    let seen = trial.seen.take();
    let testbed = &brokers.site.testbed;
    testbed.history.lock().acknowledged = seen.written.values().map(|all| all.len() as u64).sum();
    testbed.note(&format!(
        "{:?}",
        Vec::from_iter(seen.waits.iter().map(|wait| (&wait.what, wait.took)))
    ));
    // The brokers must not outlive their disks.
    let state = testbed.state();
    brokers.site.kill(&BROKERS).await;
    match &violations(&seen)[..] {
        [] => ended,
        found => bail!("{found:#?}\n{state}"),
    }
}

struct Brokers {
    site: Site,
    disks: Vec<Disks>,
}

impl storage::Site for Brokers {
    const IS_SIMULATED: bool = true;

    fn client(&self) -> ClientConfig {
        self.site.client(&BROKERS)
    }

    fn disks(&self, broker: i32) -> &Disks {
        &self.disks[broker as usize - 1]
    }

    fn note(&self, event: &str) {
        self.site.testbed.note(event);
    }

    async fn stop(&self, broker: i32, is_graceful: bool) -> Result<()> {
        if is_graceful {
            return self.site.stop(broker).await;
        }
        self.site.kill(&[broker]).await;
        Ok(())
    }

    async fn start(&self, broker: i32) -> Result<()> {
        self.site.spawn_missing(&[broker]).await;
        Ok(())
    }

    async fn check_ready(&self, broker: i32) -> Result<()> {
        self.site.check_ready(broker)
    }

    async fn read_status(&self, broker: i32) -> Vec<Reading> {
        let findings = async { anyhow::Ok(self.site.admin().await?.check_recovery().await?) }.await;
        let error = findings.as_ref().err().map(ToString::to_string);
        let findings = findings.unwrap_or_default().into_iter();
        let named = findings.filter_map(|it| {
            Some((
                Symptom::of_check(&it.check)?,
                it.brokers.into_iter().collect(),
            ))
        });
        vec![Reading {
            at_ms: 0,
            source: Source::Status,
            broker,
            named: named.collect(),
            error,
            details: Vec::new(),
        }]
    }

    async fn scrub(&self) -> Result<bool> {
        let mut action = Action::Start;
        loop {
            let field = ScrubRequest {
                action: action.into(),
            }
            .encode_to_vec()
            .into();
            let admin = self.site.admin().await?;
            let response = admin
                .call_tagged(
                    "scrub",
                    action == Action::Describe,
                    (TAG, field),
                    |_| Ok(()),
                )
                .await?;
            let response = ScrubResponse::decode(response.context("a response")?)?;
            ensure!(response.brokers.len() == BROKERS.len(), "{response:?}");
            if response
                .brokers
                .iter()
                .all(|report| report.running.is_none())
            {
                ensure!(
                    response
                        .brokers
                        .iter()
                        .all(|report| report.unrepaired.is_empty()),
                    "{response:?}"
                );
                return Ok(true);
            }
            action = Action::Describe;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}
