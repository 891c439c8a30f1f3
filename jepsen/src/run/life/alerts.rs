//! Evaluates the shipped alert rules on scraped samples, with `promtool test rules`.
//!
//! The rules are unchanged, and time is scaled instead: they see one minute between two scrapes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::process::Command;

use super::command::{Outcome, one_line};
use crate::check::life::status::{Level, Reading, Source};

const RULES: &str = include_str!("../../../../deploy/prometheus/alerts.yml");
pub const SCRAPE_INTERVAL: Duration = Duration::from_secs(5);
/// An evaluation begins this many scrapes before the new ones, so that pending alerts carry over.
const OVERLAP: usize = 20;
/// These alerts describe the last half hour or more, or the machine's speed, so they rightly fire
/// in a sound cluster.
const TRENDS: [&str; 3] = [
    "TidelogDiskFilling",
    "TidelogDiskSlow",
    "TidelogLeadersUnsteady",
];

/// The words of the rules, which include the names of their metrics.
static WORDS: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    RULES
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .collect()
});

/// The samples of all brokers at one moment.
pub struct Scrape {
    at_ms: u64,
    unix_seconds: i64,
    samples: BTreeMap<String, f64>,
}

impl Scrape {
    pub fn new(at_ms: u64, unix_seconds: i64) -> Self {
        Self {
            at_ms,
            unix_seconds,
            samples: BTreeMap::new(),
        }
    }

    /// Adds the metrics that the rules use. `page` is `None` if the target did not respond.
    pub fn add(&mut self, target: &str, page: Option<&str>) {
        let target = format!("job=\"tidelog\",instance=\"{target}\"");
        self.samples
            .insert(format!("up{{{target}}}"), f64::from(page.is_some()));
        for line in page.unwrap_or_default().lines() {
            let name = line.split(['{', ' ']).next().unwrap_or_default();
            if let Some((series, value)) = line.rsplit_once(' ').filter(|_| WORDS.contains(name))
                && let Ok(value) = value.parse()
            {
                let labels = series[name.len()..].trim_matches(['{', '}']);
                self.samples
                    .insert(format!("{name}{{{target},{labels}}}"), value);
            }
        }
    }

    /// A sample in promtool's notation, if this scrape is the one of `minute`.
    fn value(&self, series: &str, minute: usize) -> String {
        match self.samples.get(series) {
            // The time of promtool begins at zero.
            Some(value) if series.contains("_timestamp_seconds{") => {
                (value - self.unix_seconds as f64 + 60.0 * minute as f64).to_string()
            }
            Some(value) => value.to_string(),
            None => "stale".to_owned(),
        }
    }
}

#[derive(Default)]
struct Scrapes {
    all: Vec<Scrape>,
    /// The number of scrapes at the beginning of `all` that have been evaluated.
    evaluated: usize,
}

/// The recent scrapes, and the program that evaluates the rules on them.
pub struct Alerts {
    promtool: PathBuf,
    dir: PathBuf,
    scrapes: Mutex<Scrapes>,
}

impl Alerts {
    /// Fails if `promtool` cannot be run.
    pub async fn create(promtool: &Path, dir: &Path) -> Result<Alerts> {
        Outcome::of(Command::new(promtool).arg("--version"))
            .await?
            .success()?;
        fs::write(dir.join("alerts.yml"), RULES)?;
        Ok(Alerts {
            promtool: promtool.to_owned(),
            dir: dir.to_owned(),
            scrapes: Mutex::default(),
        })
    }

    fn scrapes(&self) -> MutexGuard<'_, Scrapes> {
        self.scrapes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn record(&self, scrape: Scrape) {
        self.scrapes().all.push(scrape);
    }

    /// Returns one reading for each scrape since the last call.
    pub async fn evaluate(&self) -> Result<Vec<Reading>> {
        let (test, times) = {
            let Scrapes { all, evaluated } = &mut *self.scrapes();
            let first = OVERLAP.min(*evaluated);
            all.drain(..*evaluated - first);
            *evaluated = all.len();
            let times = all
                .iter()
                .map(|scrape| scrape.at_ms)
                .enumerate()
                .skip(first);
            (test_file(all, first), times.collect::<Vec<_>>())
        };
        if times.is_empty() {
            return Ok(Vec::new());
        }
        let file = self.dir.join("alerts-test.json");
        fs::write(&file, test.to_string())?;
        let mut command = Command::new(&self.promtool);
        let outcome = Outcome::of(command.args(["test", "rules"]).arg(file)).await?;
        let results: Vec<&str> = outcome.text.split("got:").skip(1).collect();
        ensure!(
            results.len() == times.len(),
            "promtool: {}",
            one_line(&outcome.text)
        );
        let readings = times.iter().zip(results).map(|((_, at_ms), result)| {
            let (level, text) = firing(result.lines().next().context("promtool has no result")?);
            let ended_ms = at_ms + SCRAPE_INTERVAL.as_millis() as u64;
            Ok(Reading {
                source: Source::Alerts,
                began_ms: *at_ms,
                ended_ms,
                level,
                text,
            })
        });
        readings.collect()
    }
}

/// A test that expects nothing at each scrape from `first` on. It never gets that, so promtool
/// prints the firing alerts of every scrape.
fn test_file(scrapes: &[Scrape], first: usize) -> Value {
    let names: BTreeSet<&String> = scrapes
        .iter()
        .flat_map(|scrape| scrape.samples.keys())
        .collect();
    let series = names.into_iter().map(|series| {
        let values = scrapes
            .iter()
            .enumerate()
            .map(|(minute, scrape)| scrape.value(series, minute));
        json!({"series": series, "values": values.collect::<Vec<_>>().join(" ")})
    });
    let queries = (first..scrapes.len()).map(|minute| {
        json!({"expr": "ALERTS{alertstate='firing'} or vector(0)", "eval_time": format!("{minute}m")})
    });
    json!({
        "rule_files": ["alerts.yml"],
        "evaluation_interval": "1m",
        "tests": [{
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": queries.collect::<Vec<_>>(),
        }],
    })
}

/// The level and the names of the alerts in one result of promtool.
fn firing(result: &str) -> (Level, String) {
    let (mut level, mut names) = (Level::Healthy, BTreeSet::new());
    for alert in result.split("alertname=\"").skip(1) {
        let name = alert.split('"').next().unwrap_or_default();
        if !TRENDS.contains(&name) {
            names.insert(name);
            level = level.max(match alert.contains("severity=\"page\"") {
                true => Level::Failure,
                false => Level::Warning,
            });
        }
    }
    (level, format!("firing: {names:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_get_the_targets_labels_and_scaled_times_and_go_stale() {
        let page = "# TYPE tidelog_ready gauge\ntidelog_ready 1\nunused_metric 7\n\
                    tidelog_tls_certificate_expiry_timestamp_seconds{listener=\"a\"} 1500\n";
        let scrapes = [(1000, Some(page)), (1005, Some(page)), (1010, None)].map(|(now, page)| {
            let mut scrape = Scrape::new(0, now);
            scrape.add("b:1", page);
            scrape
        });
        let test = &test_file(&scrapes, 2)["tests"][0];
        let target = "job=\"tidelog\",instance=\"b:1\"";
        let expiry = "tidelog_tls_certificate_expiry_timestamp_seconds";
        let expected = json!([
            {"series": format!("tidelog_ready{{{target},}}"), "values": "1 1 stale"},
            {"series": format!("{expiry}{{{target},listener=\"a\"}}"), "values": "500 555 stale"},
            {"series": format!("up{{{target}}}"), "values": "1 1 0"},
        ]);
        assert_eq!(test["input_series"], expected);
        assert_eq!(test["promql_expr_test"][0]["eval_time"], "2m");
    }

    #[test]
    fn the_worst_alert_that_is_no_trend_sets_the_level() {
        let level = |alerts: &[(&str, &str)]| {
            let each = alerts.iter().map(|(name, severity)| {
                format!("{{alertname=\"{name}\", severity=\"{severity}\"}} 1E+00, ")
            });
            firing(&each.collect::<String>()).0
        };
        assert!(TRENDS.iter().all(|name| WORDS.contains(name)));
        assert_eq!(level(&[(TRENDS[0], "ticket")]), Level::Healthy);
        assert_eq!(level(&[("A", "ticket")]), Level::Warning);
        assert_eq!(level(&[("A", "page"), ("B", "ticket")]), Level::Failure);
    }
}
