//! Reports the disks that lack space, the copies that wait for it, and the data that was set aside.

use super::plan::{self, Plan};
use super::survey::Survey;
use super::{Balancer, MAX_CONCURRENT_MOVES};
use std::collections::{BTreeMap, BTreeSet};
use tidelog_broker_api::stats::Finding;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_replication::BrokerId;
use tidelog_values::escape::printable;

/// The checks whose findings say that the disks of their brokers lack space.
const CHECKS_OF_SPACE: [&str; 4] = ["disk", "disk-full", "overfill", "space"];

/// For each broker that has set data aside, a sentence that names it.
pub type SetAside = BTreeMap<BrokerId, String>;

pub fn set_aside_of(survey: &Survey) -> SetAside {
    let disks = survey
        .disks
        .iter()
        .filter(|(_, disk)| !disk.set_aside.is_empty());
    let sentences = disks.map(|(broker, disk)| {
        let sentence = format!(
            "Broker {broker} has set data aside in data.dir: delete {} if you do not need those records.",
            printable(&disk.set_aside.join(" and "))
        );
        (*broker, sentence)
    });
    sentences.collect()
}

/// The obstacles that keep the balancer from repairing the cluster.
pub struct Shortage {
    plan: Plan,
    set_aside: SetAside,
    is_halted: bool,
    needs_draining: bool,
}

impl Balancer {
    /// Asks all brokers for their disks.
    pub async fn shortage(&self) -> Shortage {
        let survey = self.survey().await;
        blocking(|| {
            let (image, situation) = (
                self.cluster.metadata.load_full(),
                self.situation_after(&survey),
            );
            let mut load = self.cluster_load(&image, &situation, survey);
            load.goals.relieve = load.survey.silent.is_empty() && situation.pause.is_none();
            if load.goals.relieve {
                load.goals.recovered = self.recovered(&situation);
            }
            Shortage {
                plan: plan::plan(&load, MAX_CONCURRENT_MOVES),
                set_aside: set_aside_of(&load.survey),
                is_halted: situation.is_halted,
                needs_draining: situation.needs_draining(&image),
            }
        })
    }
}

impl Shortage {
    /// Adds the findings of `cluster status` to those of its other checks.
    pub fn add_to_status(&self, findings: &mut Vec<Finding>) {
        findings.extend((self.is_halted && self.needs_draining).then(paused));
        self.add_copies(findings);
    }

    /// Adds the findings of `cluster check` to those of its other checks.
    pub fn add_to_check(&self, findings: &mut Vec<Finding>) {
        findings.extend(self.is_halted.then(paused));
        findings.extend(finding(
            "disk",
            &self.plan.unrelieved,
            "A data disk is above balance.disk.max.percent, and no move of a replica relieves it.".to_owned(),
            "Enlarge the disk, delete other files from it, add a broker, shorten the retention, or use \
             tiered storage. `tidelog cluster balance` shows whether balancing is paused.",
        ));
        self.add_copies(findings);
    }

    /// Adds the copies that do not fit, and names what was set aside in every finding about space.
    fn add_copies(&self, findings: &mut Vec<Finding>) {
        findings.extend(of_copies(&self.plan));
        for found in findings
            .iter_mut()
            .filter(|found| CHECKS_OF_SPACE.contains(&found.check.as_str()))
        {
            let named = found
                .brokers
                .iter()
                .filter_map(|id| self.set_aside.get(&BrokerId(*id)));
            for sentence in named.rev() {
                found.remedy = format!("{sentence} {}", found.remedy);
            }
        }
    }
}

/// The findings about copies that do not fit.
pub fn of_copies(plan: &Plan) -> Vec<Finding> {
    let copies = match plan.waiting_for_space.len() {
        1 => "The copy of 1 partition waits".to_owned(),
        count => format!("The copies of {count} partitions wait"),
    };
    let waiting = finding(
        "space",
        &plan.short_of_space,
        format!(
            "{copies} for disk space, because too little would be left for growth on {}.",
            listed(&plan.short_of_space)
        ),
        "Start any broker that is down, enlarge the disks, add a broker, or shorten the retention. A \
         balance.disk.max.percent above 80 lets automatic copies use more of a disk. A manual move \
         waits for free space, or for `tidelog topic move TOPIC --cancel`.",
    );
    let overfilled = finding(
        "overfill",
        &plan.overfilled,
        format!(
            "Reassignments in progress leave too little space for growth on {}. A full disk rejects \
             writes.",
            listed(&plan.overfilled)
        ),
        "Free disk space, or cancel them with `tidelog topic move TOPIC --cancel`.",
    );
    waiting.into_iter().chain(overfilled).collect()
}

fn listed(brokers: &BTreeSet<BrokerId>) -> String {
    let ids = Vec::from_iter(brokers.iter().map(ToString::to_string));
    let noun = if ids.len() == 1 { "broker" } else { "brokers" };
    format!("{noun} {}", ids.join(", "))
}

/// `None` if it concerns no broker.
fn finding(
    check: &str,
    brokers: &BTreeSet<BrokerId>,
    problem: String,
    remedy: &str,
) -> Option<Finding> {
    (!brokers.is_empty()).then(|| Finding {
        check: check.to_owned(),
        problem,
        remedy: remedy.to_owned(),
        brokers: brokers.iter().map(|id| id.0).collect(),
        topics: Vec::new(),
    })
}

fn paused() -> Finding {
    Finding {
        check: "moves-paused".to_owned(),
        problem:
            "balance.pause is true, so dead and decommissioned brokers keep their replicas, and \
                  full disks are not relieved."
                .to_owned(),
        remedy: "Resume with `tidelog broker alter all --config balance.pause=false`.".to_owned(),
        ..Finding::default()
    }
}
