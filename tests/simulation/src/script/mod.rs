//! Runs a script: an async function on the clients' host that starts, kills and queries whole brokers.
//! The invariants of the replicas are checked throughout.
//!
//! A script gets a [`Testbed`], and configures a [`Site`] on it for each cluster. `admin`, `records` and
//! `transactions` send a site the requests of clients.

mod admin;
mod records;
mod site;
mod testbed;
mod transactions;

pub use site::Site;
pub use testbed::Testbed;
pub use transactions::{Protocol, TxnProducer};

use crate::entropy::Random;
use crate::run::{self, Cluster as _, Run};
use crate::shape::BROKERS_MAX;
use crate::world::{CLIENTS, Options, Report, name};
use anyhow::Result;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use testbed::Power;
use tokio::sync::oneshot;

/// The limit of each wait in a script.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(300);

/// Repeats `attempt` until it succeeds.
pub async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    let mut pause = Duration::from_millis(10);
    loop {
        match Box::pin(attempt()).await {
            Ok(value) => return Ok(value),
            Err(error) if tokio::time::Instant::now() > deadline => {
                return Err(error.context(format!("timed out waiting until {what}")));
            }
            Err(_) => tokio::time::sleep(pause).await,
        }
        pause = Duration::from_millis(100).min(pause * 2);
    }
}

/// Runs one simulation.
///
/// # Errors
/// Returns the script's error, or the violations that were found.
pub fn run<F>(options: &Options, script: fn(Arc<Testbed>) -> F) -> Result<Report, Vec<String>>
where
    F: Future<Output = Result<()>> + 'static,
{
    // A copy of the largest cluster can run beside it.
    let mut hosts = run::hosts(options, 2 * BROKERS_MAX, &mut Random::new(options.seed, 1));
    let testbed = Testbed::new(options, &hosts);
    let (end, ended) = oneshot::channel();
    let script = Box::pin(script(testbed.clone()));
    hosts.sim.client(name(CLIENTS), async move {
        let _ = end.send(script.await);
        Ok(())
    });
    let mut run = Run::new(hosts, testbed);
    let done = run.follow_script(ended);
    run.report(done.map_err(|error| format!("{error}\n{}", run.cluster.state())))
}

impl Run<'_, Testbed> {
    fn follow_script(&mut self, mut ended: oneshot::Receiver<Result<()>>) -> Result<(), String> {
        // Every host slows each step down, so a host exists only once the script uses it.
        let mut existing = BTreeSet::new();
        while self.hosts.sim.elapsed() < SCRIPT_TIMEOUT {
            self.step()?;
            for (host, power) in self.cluster.take_switches() {
                match power {
                    Power::Off => self.hosts.sim.crash(name(host)),
                    Power::Reset if existing.insert(host) => {
                        let testbed = self.cluster.clone();
                        self.hosts
                            .sim
                            .host(name(host), move || testbed.clone().run_host(host));
                    }
                    Power::Reset => self.hosts.sim.bounce(name(host)),
                }
            }
            if let Ok(result) = ended.try_recv() {
                return result.map_err(|error| format!("{error:#}"));
            }
        }
        Err(format!("the script has not ended after {SCRIPT_TIMEOUT:?}"))
    }
}
