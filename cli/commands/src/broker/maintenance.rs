//! `tidelog broker maintenance`: moves leadership off a broker before a restart and keeps it off.

use crate::cluster::check;
use crate::cluster::diagnosis::{self, DISK_FAULTS};
use anyhow::{Result, bail, ensure};
use clap::ValueEnum;
use serde_json::json;
use std::io::Write;
use std::time::{Duration, Instant};
use tidelog_client::{Admin, ConfigChange, ConfigResource, TopicInfo};
use tidelog_ops::reserve::{Impact, Minimums};

/// A broker setting, so any tool that alters settings can set it.
const SETTING: &str = "broker.maintenance";
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// A broker that has just become ready may be reported as down for a moment.
const GRACE_PERIOD: Duration = Duration::from_secs(3);
/// Timeout for reading a broker's settings for `broker list`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    On,
    Off,
}

/// Fails unless the cluster can spare the broker, or `force` is set. Waits up to `limit` for the
/// replicas of live brokers to catch up.
pub async fn check_reserve(admin: &Admin, id: i32, force: bool, limit: Duration) -> Result<()> {
    if let Some(risk) = unwritable_broker(admin, id).await {
        ensure!(
            force,
            "{risk}; nothing was changed. See `tidelog cluster status`, or pass --force"
        );
        eprintln!("tidelog: warning: {risk}");
    }
    let (began, mut is_reported) = (Instant::now(), false);
    loop {
        let impact = Impact::of(admin, id, Minimums::OfAll).await?;
        let Some(outage) = impact.outage().filter(|_| !force) else {
            for warning in impact.outage().into_iter().chain(impact.warning()) {
                eprintln!("tidelog: warning: {warning}");
            }
            ensure!(
                force || !are_all_others_in_maintenance(admin, id).await?,
                "all other live brokers are in maintenance, so broker {id} would keep its partitions; \
                 nothing was changed. End the maintenance of one of them, or pass --force"
            );
            return Ok(());
        };
        let is_lasting = began.elapsed() >= GRACE_PERIOD;
        if began.elapsed() >= limit || (is_lasting && !impact.is_catching_up) {
            bail!(
                "{outage}; nothing was changed. Wait with `tidelog cluster status --replicated --wait \
                 600`, or pass --force"
            );
        }
        if is_lasting && !is_reported {
            eprintln!("still waiting: {outage}");
            is_reported = true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Turns maintenance mode on or off. When on, waits until the broker leads no partition that
/// another replica could lead.
///
/// # Errors
/// Fails if that takes longer than `limit`; the broker stays in maintenance.
pub async fn switch(
    admin: &Admin,
    id: i32,
    switch: Switch,
    limit: Duration,
    json: bool,
) -> Result<()> {
    let change = match switch {
        Switch::On => ConfigChange::Set(SETTING.to_owned(), "true".to_owned()),
        Switch::Off => ConfigChange::Delete(SETTING.to_owned()),
    };
    let resource = ConfigResource::Broker(id);
    admin.alter_configs(&resource, &[change], false).await?;
    let led = match switch {
        Switch::On => wait_until_drained(admin, id, limit).await?,
        Switch::Off => led_by(&admin.list_topics().await?, id).total,
    };
    let on = switch == Switch::On;
    if on {
        eprint!("{}", check::warnings(admin, &["maintenance"]).await);
    }
    let mut out = std::io::stdout().lock();
    if json {
        let line = json!({"broker": id, "maintenance": on, "leaders": led});
        writeln!(out, "{line}")?;
    } else if on {
        writeln!(
            out,
            "broker {id} is in maintenance and leads {led} partitions"
        )?;
    } else {
        writeln!(
            out,
            "broker {id} is not in maintenance; leadership will return automatically"
        )?;
    }
    Ok(())
}

async fn are_all_others_in_maintenance(admin: &Admin, id: i32) -> Result<bool> {
    let mut others = admin.describe_cluster().await?.brokers;
    others.retain(|broker| broker.id != id);
    for other in &others {
        if state(admin, other.id).await != Some(true) {
            return Ok(false);
        }
    }
    Ok(!others.is_empty())
}

/// Such a broker is ready and may be in sync, but does not count towards a majority.
async fn unwritable_broker(admin: &Admin, id: i32) -> Option<String> {
    let mut findings = diagnosis::recovery(admin).await.unwrap_or_default();
    findings.retain(|finding| DISK_FAULTS.contains(&finding.check.as_str()));
    let mut brokers = findings.iter().flat_map(|finding| &finding.brokers);
    let other = brokers.find(|other| **other != id)?;
    Some(format!(
        "broker {other} cannot write, so the partitions that it shares with broker {id} may reject \
         writes while broker {id} is stopped"
    ))
}

async fn wait_until_drained(admin: &Admin, id: i32, limit: Duration) -> Result<usize> {
    let deadline = Instant::now() + limit;
    let has_no_successor = are_all_others_in_maintenance(admin, id).await?;
    loop {
        let led = led_by(&admin.list_topics().await?, id);
        if led.movable == 0 && admin.describe_cluster().await?.controller != Some(id) {
            return Ok(led.total);
        }
        if has_no_successor {
            bail!(
                "broker {id} is in maintenance, but keeps leading {} partitions, because all other \
                 live brokers are in maintenance too",
                led.total
            );
        }
        if Instant::now() >= deadline {
            if led.movable == 0 {
                bail!(
                    "broker {id} is still the controller after {} s; it stays in maintenance. \
                     `tidelog cluster quorum` shows whether another voter can take over",
                    limit.as_secs()
                );
            }
            bail!(
                "broker {id} still leads {} partitions that other replicas could lead after {} \
                 s; it stays in maintenance. `tidelog cluster status` shows under-replicated \
                 partitions",
                led.movable,
                limit.as_secs()
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Counts of the partitions that a broker leads.
#[derive(Debug, PartialEq, Eq)]
struct LeaderCounts {
    total: usize,
    /// Partitions with an in-sync replica on another broker.
    movable: usize,
}

fn led_by(topics: &[std::sync::Arc<TopicInfo>], id: i32) -> LeaderCounts {
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let led = partitions.filter(|p| p.leader == Some(id));
    led.fold(
        LeaderCounts {
            total: 0,
            movable: 0,
        },
        |led, p| LeaderCounts {
            total: led.total + 1,
            movable: led.movable + usize::from(p.in_sync.iter().any(|r| *r != id)),
        },
    )
}

/// Whether a broker is in maintenance; `None` if it does not respond or lacks the setting.
pub async fn state(admin: &Admin, id: i32) -> Option<bool> {
    is_on(admin, id, SETTING).await
}

/// Whether a broker setting is `true`; `None` if the broker does not respond or lacks the setting.
pub async fn is_on(admin: &Admin, id: i32, setting: &str) -> Option<bool> {
    Some(value_of(admin, id, setting).await? == "true")
}

/// Whether a broker accepts no new replicas; `false` if it does not report the setting.
pub async fn is_cordoned(admin: &Admin, id: i32) -> bool {
    let dirs = value_of(admin, id, "cordoned.log.dirs").await;
    dirs.is_some_and(|dirs| !dirs.is_empty())
}

async fn value_of(admin: &Admin, id: i32, setting: &str) -> Option<String> {
    let resource = ConfigResource::Broker(id);
    let request = tokio::time::timeout(REQUEST_TIMEOUT, admin.describe_configs(&resource));
    let entries = request.await.ok()?.ok()?;
    let entry = entries.into_iter().find(|entry| entry.name == setting)?;
    Some(entry.value.unwrap_or_default())
}
