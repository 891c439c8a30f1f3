//! Keeps reading what the cluster says about its health, also during events.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::addresses::HTTP_PORT;
use super::alerts::{Alerts, SCRAPE_INTERVAL, Scrape};
use super::command::{Cli, one_line};
use super::probe;
use crate::check::life::status::{Condition, Level, Reading, Source, Timeline};
use crate::run::Run;
use crate::run::recorder::Recorder;
use crate::run::sqs::http::{self, Response};

/// The pause between two readings of a source.
const INTERVAL: Duration = Duration::from_secs(4);
const HTTP_TIMEOUT: Duration = Duration::from_secs(4);
/// The overview waits for the reports of all brokers.
const CONSOLE_TIMEOUT: Duration = Duration::from_secs(15);

pub fn unix_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| now.as_millis() as i64)
}

pub async fn get(address: &str, path: &str) -> Result<Response> {
    timeout(
        HTTP_TIMEOUT,
        http::send(address, &format!("GET {path}"), &[], ""),
    )
    .await?
}

/// The observations that the operator shares with the tasks that make them.
pub struct Observer {
    pub run: Arc<Run>,
    pub recorder: Arc<Recorder>,
    pub cli: Cli,
    /// `None` without promtool.
    pub alerts: Option<Alerts>,
    pub timeline: Mutex<Timeline>,
}

impl Observer {
    pub fn timeline(&self) -> MutexGuard<'_, Timeline> {
        self.timeline.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn declare(&self, condition: Condition) {
        let now_ms = self.recorder.now_ms();
        self.timeline().conditions.push((now_ms, condition));
    }

    /// Starts the probe and the readings, which run until the result is dropped.
    pub fn start(self: &Arc<Self>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(probe::run(Arc::clone(self)));
        tasks.spawn(Arc::clone(self).follow(Source::ClusterStatus));
        tasks.spawn(Arc::clone(self).follow(Source::Readyz));
        tasks.spawn(Arc::clone(self).follow(Source::Banner));
        tasks.spawn(Arc::clone(self).scrape());
        tasks
    }

    /// Adds the readings of the alert rules for the scrapes since the last call.
    pub async fn evaluate_alerts(&self) -> Result<()> {
        if let Some(alerts) = &self.alerts {
            let readings = alerts.evaluate().await?;
            self.timeline().readings.extend(readings);
        }
        Ok(())
    }

    async fn follow(self: Arc<Self>, source: Source) {
        for turn in 0..usize::MAX {
            let began_ms = self.recorder.now_ms();
            let said = match source {
                Source::ClusterStatus => self.cluster_status().await,
                Source::Readyz => self.readyz().await,
                _ => self.banner(turn).await,
            };
            let ended_ms = self.recorder.now_ms();
            let reading = said.map(|(level, text)| Reading {
                source,
                began_ms,
                ended_ms,
                level,
                text,
            });
            self.timeline().readings.extend(reading);
            sleep(INTERVAL).await;
        }
    }

    async fn cluster_status(&self) -> Option<(Level, String)> {
        let outcome = self.cli.run("cluster status").await.ok()?;
        let level = match outcome.is_success {
            true => level_of_status(&outcome.text),
            false => Level::Failure,
        };
        Some((level, one_line(&outcome.text)))
    }

    /// The worst response of any broker. A broker that does not respond says nothing.
    async fn readyz(&self) -> Option<(Level, String)> {
        let brokers = self.cli.addresses.with_port(HTTP_PORT);
        let responses = join_all(brokers.iter().map(|(_, address)| get(address, "/readyz"))).await;
        let said = brokers
            .iter()
            .zip(responses)
            .filter_map(|((id, _), response)| {
                let Response { status, body, .. } = response.ok()?;
                let level = match status {
                    200 if body.contains("note:") => Level::Warning,
                    200 => Level::Healthy,
                    _ => Level::Failure,
                };
                Some((level, format!("broker {id}: {}", one_line(&body))))
            });
        said.max()
    }

    /// The banner of each broker in turn.
    async fn banner(&self, turn: usize) -> Option<(Level, String)> {
        let brokers = self.cli.addresses.with_port(HTTP_PORT);
        let (id, address) = &brokers[turn.checked_rem(brokers.len())?];
        let page = timeout(CONSOLE_TIMEOUT, http::send(address, "GET /ui/", &[], "")).await;
        let (level, text) = banner_of(&page.ok()?.ok()?.body)?;
        Some((level, format!("broker {id}: {text}")))
    }

    async fn scrape(self: Arc<Self>) {
        let Some(alerts) = &self.alerts else {
            return;
        };
        let mut ticks = interval(SCRAPE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut scrape = Scrape::new(self.recorder.now_ms(), unix_ms() / 1000);
            let targets = self.cli.addresses.with_port(HTTP_PORT);
            let pages = join_all(targets.iter().map(|(_, target)| get(target, "/metrics"))).await;
            for ((_, target), page) in targets.iter().zip(pages) {
                let page = page.ok().filter(|page| page.status == 200);
                scrape.add(target, page.as_ref().map(|page| &*page.body));
            }
            alerts.record(scrape);
        }
    }
}

/// The level of the text of a successful `tidelog cluster status`.
fn level_of_status(text: &str) -> Level {
    let is_fault = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["no", "leader", count, ..] | ["under-replicated", count, ..] => count != "0",
            _ => words.contains(&"down"),
        }
    };
    match text.lines().any(is_fault) {
        true => Level::Warning,
        false => Level::Healthy,
    }
}

/// Whether the table of `tidelog cluster status` lists this broker as down.
pub fn shows_as_down(text: &str, id: i32) -> bool {
    let row = [id.to_string(), "down".to_owned()];
    text.lines()
        .any(|line| line.split_whitespace().take(2).eq(&row))
}

/// The level and the text of the banner on the console's overview.
fn banner_of(page: &str) -> Option<(Level, String)> {
    let (before, after) = page.split_once("\" role=\"status\">")?;
    let level = match before.rsplit_once("class=\"notice ")?.1 {
        "good" => Level::Healthy,
        "warn" => Level::Warning,
        "bad" => Level::Failure,
        _ => return None,
    };
    let pieces = after.split_once("</div>")?.0.split('<');
    let text: String = pieces
        .map(|piece| piece.split_once('>').map_or(piece, |(_, text)| text))
        .collect();
    Some((level, one_line(&text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_the_status_shows_brokers_that_are_down() {
        let healthy = "no leader  0\nunder-replicated  0\n  1  10.0.0.1:9092  a  3  4  0\n";
        assert_eq!(level_of_status(healthy), Level::Healthy);
        assert_eq!(
            level_of_status("under-replicated  1: a-0\n"),
            Level::Warning
        );
        let down = format!("{healthy}  2  down  -  0  4  4\n");
        assert_eq!(level_of_status(&down), Level::Warning);
        assert_eq!(
            [1, 2, 4].map(|id| shows_as_down(&down, id)),
            [false, true, false]
        );
    }

    #[test]
    fn the_banner_is_found_in_a_page() {
        let page = "<div class=\"notice bad\" role=\"status\">Down:\n<ul><li>a-0</li></ul></div>";
        assert_eq!(
            banner_of(page),
            Some((Level::Failure, "Down: | a-0".to_owned()))
        );
        assert_eq!(banner_of("<p class=\"notice warn\">x</p>"), None);
    }
}
