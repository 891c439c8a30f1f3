//! Checks that CPU contention alone causes no leader changes and no false failure detections.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_client::Admin;
use tokio::time::{Instant, sleep};

use super::churn::is_churned;
use super::key_of;
use super::nemesis::Nemesis;
use super::process::Process;

/// Fragments of the broker log messages for a broker suspected dead, and for a coordinator that
/// reloads its state.
const UNEXPECTED_LOG_FRAGMENTS: [&str; 2] = ["suspected dead", "; reloading"];
/// Preferred replicas take over leadership a few seconds after their brokers start. Leadership has
/// settled once they lead and nothing has changed for this long.
const SETTLED: Duration = Duration::from_secs(4);
const SETTLE_LIMIT: Duration = Duration::from_secs(60);

/// The leader of each partition, and its epoch, which increases with every election.
type Leaders = BTreeMap<String, (Option<i32>, i32)>;

/// The state of the cluster before any fault.
pub struct Baseline {
    leaders: Leaders,
    /// The length of each broker's log file.
    log_ends: Vec<usize>,
}

impl Baseline {
    /// Waits until leadership has settled, and records the baseline.
    ///
    /// # Errors
    /// Fails if it does not settle.
    pub async fn begin(nemesis: &Nemesis) -> Result<Self> {
        let deadline = Instant::now() + SETTLE_LIMIT;
        let (mut leaders, mut since) = (Leaders::new(), Instant::now());
        while since.elapsed() < SETTLED {
            ensure!(
                Instant::now() < deadline,
                "leadership did not settle before any fault was injected"
            );
            sleep(Duration::from_millis(200)).await;
            let (now, preferred) = current_leaders(nemesis).await?;
            if now != leaders || !preferred {
                (leaders, since) = (now, Instant::now());
            }
        }
        let log_ends = nemesis.brokers.iter().map(Process::log_bytes).collect();
        Ok(Self { leaders, log_ends })
    }

    /// Unexpected changes since the baseline.
    pub async fn disturbances(&self, nemesis: &Nemesis) -> Vec<String> {
        let mut found = match current_leaders(nemesis).await {
            Ok((leaders, _)) => changes(&self.leaders, &leaders),
            Err(error) => vec![format!("cannot determine the leaders: {error:#}")],
        };
        for (broker, from) in nemesis.brokers.iter().zip(&self.log_ends) {
            let log = fs::read(&broker.log_path).unwrap_or_default();
            let log = String::from_utf8_lossy(log.get(*from..).unwrap_or_default());
            let unexpected =
                unexpected_lines(&log).map(|line| format!("broker {}: {line}", broker.id));
            found.extend(unexpected);
        }
        found
    }
}

/// The leaders of all partitions except those of churned topics, and whether every partition has
/// its preferred leader. Any other leader is only temporary.
async fn current_leaders(nemesis: &Nemesis) -> Result<(Leaders, bool)> {
    let admin = Admin::new(nemesis.run.client()).await?;
    let mut leaders = Leaders::new();
    let mut preferred = true;
    let topics = admin.list_topics().await?;
    for topic in topics.iter().filter(|topic| !is_churned(&topic.name)) {
        for partition in &topic.partitions {
            preferred &= partition.leader == partition.replicas.first().copied();
            let led = (partition.leader, partition.leader_epoch);
            leaders.insert(key_of(&topic.name, partition.index), led);
        }
    }
    let quorum = admin.describe_quorum().await?;
    let led = (Some(quorum.leader), quorum.leader_epoch);
    leaders.insert("the metadata".to_owned(), led);
    Ok((leaders, preferred))
}

fn changes(before: &Leaders, after: &Leaders) -> Vec<String> {
    let describe =
        |leader: Option<i32>| leader.map_or("no broker".to_owned(), |id| format!("broker {id}"));
    let both = before
        .iter()
        .filter_map(|(key, was)| Some((key, was, after.get(key)?)));
    let changed = both.filter(|(_, was, is)| was != is).map(|(key, was, is)| {
        format!(
            "{key} was led by {} in epoch {} and is now led by {} in epoch {}",
            describe(was.0),
            was.1,
            describe(is.0),
            is.1
        )
    });
    changed.collect()
}

fn unexpected_lines(log: &str) -> impl Iterator<Item = &str> {
    let is_unexpected = |line: &&str| {
        UNEXPECTED_LOG_FRAGMENTS
            .iter()
            .any(|fragment| line.contains(fragment))
    };
    log.lines().filter(is_unexpected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_is_a_change_even_if_the_leader_stays() {
        let led = |leader, epoch| Leaders::from([("t-0".to_owned(), (Some(leader), epoch))]);
        assert_eq!(changes(&led(1, 1), &led(1, 1)), [""; 0]);
        assert_eq!(
            changes(&led(1, 1), &led(1, 2)),
            ["t-0 was led by broker 1 in epoch 1 and is now led by broker 1 in epoch 2"]
        );
        assert_eq!(changes(&led(1, 1), &led(2, 2)).len(), 1);
    }

    #[test]
    fn suspicions_and_coordinator_reloads_are_found_in_the_log() {
        let log = "t WARN broker 2 is not responding: suspected dead\nt INFO stopping\n\
                   t INFO coordinator write failed; reloading partition=3\n";
        assert_eq!(unexpected_lines(log).count(), 2);
    }
}
