//! The state of one case, and the steps that all cases share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use tidelog_client::{Admin, ClientConfig, RetryPolicy};
use tidelog_faulty_disk::State;
use tokio::time::{Instant, sleep, timeout_at};

use super::model::{Damage, Harm, Kind, Model, Place};
use super::plan::{Disks, Plan};
use crate::check::liveness::reports::{Reading, Symptom};
use crate::check::storage::{Goal, Observations, Report, Wait};
use crate::run::random::Random;

pub const BROKERS: [i32; 3] = [1, 2, 3];
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const READING_INTERVAL: Duration = Duration::from_secs(2);
/// A hang is noticed after five seconds, and is reported for ten seconds after its end.
const REPORT_TIMEOUT: Duration = Duration::from_secs(40);

/// Three brokers on faulty disks, as processes or in the simulation.
#[expect(async_fn_in_trait, reason = "a case runs in one task")]
pub trait Site {
    /// A simulated broker cannot wait for space or for its disk, because all brokers share one thread.
    const IS_SIMULATED: bool;

    fn client(&self) -> ClientConfig;
    fn disks(&self, broker: i32) -> &Disks;
    fn note(&self, event: &str);
    async fn stop(&self, broker: i32, is_graceful: bool) -> Result<()>;
    /// Does not wait until the broker is ready.
    async fn start(&self, broker: i32) -> Result<()>;
    /// Fails with the reasons why the broker is not ready.
    async fn check_ready(&self, broker: i32) -> Result<()>;
    /// Reads every source of the status, through `broker` where there is a choice.
    async fn read_status(&self, broker: i32) -> Vec<Reading>;
    /// Scrubs all replicas. Returns false if the build cannot.
    async fn scrub(&self) -> Result<bool>;
}

pub struct Trial<'a, S> {
    pub site: &'a S,
    pub plan: Plan,
    pub seen: RefCell<Observations>,
    pub model: RefCell<Model>,
    /// Whether the victim's fault is one after which it may stop.
    pub may_exit: Cell<bool>,
    random: RefCell<Random>,
}

impl<'a, S: Site> Trial<'a, S> {
    pub fn new(site: &'a S, plan: Plan) -> Self {
        let mut random = Random::new(plan.seed);
        Self {
            site,
            plan,
            seen: RefCell::default(),
            model: RefCell::new(Model::new(random.number(), plan.victim)),
            may_exit: Cell::new(false),
            random: RefCell::new(random),
        }
    }

    pub(super) fn pick<T: Copy>(&self, from: &[T]) -> T {
        self.random.borrow_mut().pick(from)
    }

    pub(super) fn any_harm(&self) -> Harm {
        Harm::random(&mut self.random.borrow_mut())
    }

    pub(super) fn victim_disks(&self) -> &Disks {
        self.site.disks(self.plan.victim)
    }

    /// The brokers other than the victim.
    pub(super) fn others(&self) -> [i32; 2] {
        [self.plan.victim % 3 + 1, (self.plan.victim + 1) % 3 + 1]
    }

    pub(super) async fn admin(&self) -> Result<Admin> {
        Ok(Admin::new(self.site.client().with_retry(RetryPolicy::never())).await?)
    }

    /// Repeats `attempt` until it succeeds. A missed goal is recorded, and ends the case.
    pub(super) async fn achieve<T>(
        &self,
        goal: Goal,
        what: &str,
        mut attempt: impl AsyncFnMut() -> Result<T>,
    ) -> Result<T> {
        let began = Instant::now();
        let mut result = Err(anyhow!("no response"));
        while result.is_err() && began.elapsed() < goal.limit() {
            result = timeout_at(began + goal.limit(), Box::pin(attempt()))
                .await
                .unwrap_or(result);
            if result.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        }
        let (took, error) = (
            began.elapsed(),
            result.as_ref().err().map(|error| format!("{error:#}")),
        );
        self.seen.borrow_mut().waits.push(Wait {
            goal,
            what: what.to_owned(),
            took,
            error,
        });
        result
    }

    pub(super) fn damage(
        &self,
        broker: i32,
        kind: Kind,
        place: Place<'_>,
        harm: Harm,
    ) -> Result<Option<Damage>> {
        let mut model = self.model.borrow_mut();
        let damage = model.damage(self.site.disks(broker).storage(), kind, place, harm)?;
        Ok(damage
            .inspect(|damage| self.site.note(&damage.to_string()))
            .cloned())
    }

    /// Damages some segments and one index of each kind on each of these brokers.
    pub(super) fn damage_logs(&self, brokers: &[i32], place: Place<'_>) -> Result<()> {
        for &broker in brokers {
            for kind in [[Kind::Segment; 4], Kind::OF_LOGS].concat() {
                self.damage(broker, kind, place, self.any_harm())?;
            }
            self.evict(broker)?;
        }
        Ok(())
    }

    pub(super) fn evict(&self, broker: i32) -> Result<()> {
        self.site
            .disks(broker)
            .all
            .iter()
            .try_for_each(|disk| disk.evict_all())
    }

    /// Stops or kills the victim, as the seed decides.
    pub(super) async fn take_down(&self) -> Result<()> {
        let is_graceful = self.pick(&[false, true]);
        self.site.note(if is_graceful {
            "the victim is stopped"
        } else {
            "the victim is killed"
        });
        self.site.stop(self.plan.victim, is_graceful).await
    }

    /// Starts the victim with an empty page cache, and waits until it is ready.
    pub(super) async fn bring_up(&self) -> Result<()> {
        self.evict(self.plan.victim)?;
        self.site.note("the victim starts");
        self.site.start(self.plan.victim).await?;
        self.await_ready(self.plan.victim).await
    }

    pub(super) async fn await_ready(&self, broker: i32) -> Result<()> {
        let what = format!("broker {broker} is ready");
        self.achieve(Goal::Start, &what, async || {
            self.site.check_ready(broker).await
        })
        .await
    }

    pub(super) async fn await_in_sync(&self) -> Result<()> {
        self.achieve(Goal::Work, "all replicas are in sync", async || {
            for topic in self.admin().await?.list_topics().await? {
                for partition in topic.partitions.iter() {
                    ensure!(
                        partition.in_sync.len() == partition.replicas.len(),
                        "{}: {partition:?}",
                        topic.name
                    );
                }
            }
            Ok(())
        })
        .await
    }

    /// Waits until every source reports these conditions of the victim, and no others.
    pub(super) async fn await_report(&self, symptoms: &[Symptom]) {
        let began = Instant::now();
        let mut damaged = BTreeSet::from_iter(
            self.model
                .borrow()
                .damages
                .iter()
                .map(|damage| damage.broker),
        );
        damaged.extend(self.may_exit.get().then_some(self.plan.victim));
        let conditions = symptoms
            .iter()
            .map(|symptom| (*symptom, self.plan.victim))
            .collect();
        let mut report = Report {
            conditions,
            damaged,
            readings: Vec::new(),
        };
        loop {
            report.readings = self.site.read_status(self.others()[0]).await;
            if report.mistake().is_none() || began.elapsed() > REPORT_TIMEOUT {
                return self.seen.borrow_mut().reports.push(report);
            }
            sleep(READING_INTERVAL).await;
        }
    }

    /// Runs the case under load, and then demands that the cluster is whole again.
    ///
    /// # Errors
    /// Fails if a goal is missed, which the observations then have, or if the case cannot be run.
    pub async fn run(&self) -> Result<()> {
        for broker in BROKERS {
            self.await_ready(broker).await?;
        }
        self.create_topics().await?;
        let case = async {
            self.await_records().await;
            self.await_in_sync().await?;
            for bytes in self.seen.borrow_mut().memory_bytes.values_mut() {
                bytes.start = bytes.end;
            }
            Box::pin(self.inject()).await?;
            self.heal()?;
            self.await_ready(self.plan.victim).await?;
            self.await_in_sync().await
        };
        tokio::select! {
            result = Box::pin(self.write_slowly()) => bail!("the load has ended: {result:?}"),
            result = Box::pin(case) => result?,
        }
        self.end_transaction().await?;
        if self
            .achieve(Goal::Scrub, "a scrub leaves no damage", async || {
                self.site.scrub().await
            })
            .await?
        {
            let model = self.model.borrow();
            let of_logs = model
                .damages
                .iter()
                .filter(|damage| Kind::OF_LOGS.contains(&damage.kind));
            let left =
                of_logs.filter(|damage| damage.remains(self.site.disks(damage.broker).storage()));
            self.seen.borrow_mut().unrepaired = left.map(Damage::to_string).collect();
        }
        BROKERS
            .into_iter()
            .try_for_each(|broker| self.evict(broker))?;
        self.read_replicas(true).await?;
        self.await_report(&[]).await;
        Ok(())
    }

    /// Ends the faults of the victim's whole disks. Bad blocks and wrong bytes stay.
    pub(super) fn heal(&self) -> Result<()> {
        self.victim_disks().all.iter().try_for_each(|disk| {
            disk.heal_files()?;
            disk.set_state(State::Working)?;
            disk.leave_free(u64::MAX)
        })
    }
}
