//! `tidelog cluster check`: lists what an operator must know before production.

use crate::output::ids;
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use std::io::Write;
use tidelog_client::{Admin, ClusterFinding};
use tidelog_proto_kafka::cluster_check::{CHECKS, page};

/// The text output names at most this many topics of a finding.
const TOPICS_SHOWN: usize = 10;

fn names() -> [&'static str; CHECKS.len()] {
    CHECKS.map(|(name, _)| name)
}

/// What `cluster status` finds in these checks, as lines for standard error. Empty if the cluster does
/// not respond.
pub async fn warnings(admin: &Admin, checks: &[&str]) -> String {
    let findings = super::diagnosis::recovery(admin).await.unwrap_or_default();
    let selected = findings
        .iter()
        .filter(|found| checks.contains(&found.check.as_str()));
    let lines =
        selected.map(|found| format!("tidelog: warning: {} {}\n", found.problem, found.remedy));
    Vec::from_iter(lines).concat()
}

#[derive(Debug, Args)]
pub struct Check {
    /// Leave out the findings of these checks
    #[arg(long, value_name = "CHECK,...", value_delimiter = ',', value_parser = names())]
    ignore: Vec<String>,
}

impl Check {
    /// # Errors
    /// Fails if there is a finding that is not ignored.
    pub async fn run(&self, admin: &Admin, json: bool) -> Result<()> {
        let mut findings = admin.check_cluster().await?;
        findings.retain(|finding| !self.ignore.contains(&finding.check));
        let mut out = std::io::stdout().lock();
        for finding in &findings {
            match json {
                true => print_json(finding, &mut out)?,
                false => print_text(finding, &mut out)?,
            }
        }
        match findings.len() {
            0 if json => Ok(()),
            0 => Ok(writeln!(out, "the check has no findings")?),
            1 => bail!("the check has 1 finding"),
            count => bail!("the check has {count} findings"),
        }
    }
}

fn print_json(finding: &ClusterFinding, out: &mut impl Write) -> Result<()> {
    Ok(writeln!(out, "{}", to_json(finding))?)
}

pub(crate) fn to_json(finding: &ClusterFinding) -> serde_json::Value {
    json!({
        "check": finding.check, "problem": finding.problem, "remedy": finding.remedy,
        "brokers": finding.brokers, "topics": finding.topics, "page": page(&finding.check),
    })
}

pub(super) fn print_text(finding: &ClusterFinding, out: &mut impl Write) -> Result<()> {
    writeln!(out, "{}: {}", finding.check, finding.problem)?;
    if !finding.brokers.is_empty() {
        writeln!(out, "  brokers  {}", ids(&finding.brokers))?;
    }
    let (shown, more) = finding
        .topics
        .split_at(finding.topics.len().min(TOPICS_SHOWN));
    match more.len() {
        0 if shown.is_empty() => {}
        0 => writeln!(out, "  topics   {}", shown.join(", "))?,
        more => writeln!(
            out,
            "  topics   {}, and {more} more that --output json lists",
            shown.join(", ")
        )?,
    }
    writeln!(out, "  remedy   {}", finding.remedy)?;
    Ok(writeln!(out, "  page     {}\n", page(&finding.check))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_finding_names_its_page_in_both_formats() {
        for (check, expected) in [
            ("disk-full", "docs/runbooks/disks.md"),
            ("of-a-newer-broker", "docs/runbooks/index.md"),
        ] {
            let mut finding = ClusterFinding::default();
            finding.check.push_str(check);
            assert_eq!(to_json(&finding)["page"], expected);
            let mut text = Vec::new();
            print_text(&finding, &mut text).expect("written");
            assert!(text.ends_with(format!("  page     {expected}\n\n").as_bytes()));
        }
    }

    #[test]
    fn every_documented_check_can_be_ignored() {
        let page = include_str!("../../../../docs/reference/cluster-check.md");
        let (_, table) = page.split_once("| Check |").expect("the table of checks");
        let first_cells = table.lines().filter_map(|row| row.split('|').nth(1));
        let documented = first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        assert_eq!(BTreeSet::from_iter(documented), BTreeSet::from(names()));
    }
}
