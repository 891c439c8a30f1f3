//! The procedures of the guides, from which the events are composed.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tidelog_client::Admin;
use tokio::time::{Instant, sleep};

use super::addresses::HTTP_PORT;
use super::command::one_line;
use super::observer::{Observer, get};
use super::report::Report;
use super::site::Site;
use super::{probe, schedule};

/// The time that a step of a procedure may take, such as a start, a rebuild or a decommission.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(180);
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Repeats `attempt` until it succeeds, and otherwise returns its last error.
pub async fn within<T>(limit: Duration, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result.with_context(|| format!("after {} s", limit.as_secs())),
        }
    }
}

/// Runs the cluster, and records what goes wrong.
pub struct Operator {
    pub site: Site,
    pub observer: Arc<Observer>,
    pub report: Report,
    /// When the last wrong clock was corrected, in milliseconds since the Unix epoch.
    pub clocks_right_ms: i64,
}

impl Operator {
    pub fn log(&self, text: &str) {
        println!("{:>6} s    {text}", self.observer.recorder.now_ms() / 1000);
    }

    /// Records a failed check with the current event.
    pub fn fail(&mut self, check: &'static str, text: String) {
        self.log(&format!("FAILED {check}: {text}"));
        self.report
            .add_finding(self.observer.recorder.now_ms(), check, text);
    }

    /// Records the error of a check, if it has one.
    pub fn expect(&mut self, check: &'static str, result: Result<()>) {
        if let Err(error) = result {
            self.fail(check, format!("{error:#}"));
        }
    }

    pub async fn admin(&self) -> Result<Admin> {
        Ok(Admin::new(self.observer.run.client()).await?)
    }

    /// Repeats a command until it succeeds.
    pub async fn command(&self, arguments: &str) -> Result<String> {
        let run = async || self.observer.cli.run(arguments).await?.success();
        within(STEP_TIMEOUT, run)
            .await
            .with_context(|| format!("tidelog {arguments}"))
    }

    pub fn http_address(&self, id: i32) -> String {
        format!("{}:{HTTP_PORT}", self.site.host(id))
    }

    pub async fn check_ready(&self, id: i32) -> Result<()> {
        let response = get(&self.http_address(id), "/readyz").await;
        let response = response.with_context(|| format!("broker {id} does not respond"))?;
        ensure!(
            response.status == 200,
            "broker {id}: {}",
            one_line(&response.body)
        );
        Ok(())
    }

    /// Forms the cluster, and creates the topics.
    pub async fn form_cluster(&mut self) -> Result<()> {
        for (id, rack) in schedule::first_brokers() {
            let (host, _) = self.site.allocate_host()?;
            self.site.install(id, rack, host).await?;
        }
        self.site.list_seeds()?;
        self.start(&self.site.live_ids()).await?;
        self.site
            .configure("cluster.formation.enable", "false".to_owned())?;
        for topic in probe::topics() {
            let create = async || match self.admin().await?.create_topic(&topic, false).await {
                Err(error) if !error.to_string().contains("exists") => Err(error.into()),
                _ => Ok(()),
            };
            within(STEP_TIMEOUT, create)
                .await
                .context("create a topic")?;
        }
        Ok(())
    }

    /// Starts the brokers, and waits until they are ready.
    pub async fn start(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|id| self.site.start(*id))?;
        for id in ids {
            within(STEP_TIMEOUT, async || self.check_ready(*id).await).await?;
        }
        Ok(())
    }

    /// Stops the brokers cleanly.
    pub async fn stop(&mut self, ids: &[i32]) {
        for id in ids {
            self.site.process(*id).signal(Signal::TERM);
        }
        for id in ids {
            self.await_exit(*id, "SIGTERM").await;
        }
    }

    async fn await_exit(&mut self, id: i32, cause: &str) {
        let process = self.site.process(id);
        let exited = within(STEP_TIMEOUT, async || {
            ensure!(
                !process.is_running(),
                "broker {id} keeps running despite {cause}"
            );
            Ok(())
        });
        let exited = exited.await;
        self.site.process(id).kill();
        self.expect("procedure", exited);
    }

    /// Restarts one broker as a step of a rolling restart.
    pub async fn restart(&mut self, id: i32) -> Result<()> {
        self.command(&format!("broker maintenance {id} on")).await?;
        self.stop(&[id]).await;
        self.start(&[id]).await?;
        within(STEP_TIMEOUT, async || self.check_in_sync().await).await?;
        self.command(&format!("broker maintenance {id} off"))
            .await
            .map(drop)
    }

    /// Takes a host for each broker, and allows brokers to join from there.
    pub async fn allow_hosts(&mut self, count: usize) -> Result<Vec<i32>> {
        let hosts = (0..count).map(|_| self.site.allocate_host());
        let (hosts, addresses): (Vec<i32>, Vec<String>) = hosts.collect::<Result<_>>()?;
        let setting = format!("peer.hosts={}", addresses.join(","));
        self.command(&format!("broker alter all --config {setting}"))
            .await?;
        Ok(hosts)
    }

    /// Adds brokers to their racks, one after the other.
    pub async fn add(&mut self, joining: &[(i32, char)]) -> Result<()> {
        for (id, rack) in joining {
            let hosts = self.allow_hosts(1).await?;
            self.site.install(*id, *rack, hosts[0]).await?;
            self.start(&[*id]).await?;
            self.log(&format!("broker {id} has joined"));
        }
        Ok(())
    }

    /// Removes live or dead brokers. The seed brokers are updated only when one more loss could
    /// leave none, so that the cluster also runs with an outdated list.
    pub async fn remove(&mut self, ids: &[i32]) -> Result<()> {
        for id in ids {
            self.command(&format!("broker decommission {id} --wait 60"))
                .await?;
            let unregister = async || {
                let outcome = self
                    .observer
                    .cli
                    .run(&format!("broker unregister {id}"))
                    .await?;
                // An attempt that has timed out may have succeeded.
                match outcome.text.contains("not registered") {
                    true => Ok(()),
                    false => outcome.success().map(drop),
                }
            };
            within(STEP_TIMEOUT, unregister)
                .await
                .context("tidelog broker unregister")?;
            self.await_exit(*id, "its removal").await;
            self.site.discard(*id)?;
            self.log(&format!("broker {id} is removed"));
        }
        let seeds = self.site.seeds.iter();
        if seeds
            .filter(|id| self.site.brokers.contains_key(id))
            .count()
            < 2
        {
            self.site.list_seeds()?;
            self.restart_all().await?;
        }
        Ok(())
    }

    /// One rolling restart.
    pub async fn restart_all(&mut self) -> Result<()> {
        for id in self.site.live_ids() {
            self.restart(id).await?;
        }
        self.log("all brokers are restarted");
        Ok(())
    }
}
