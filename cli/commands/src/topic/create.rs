//! `tidelog topic create`, including `--if-not-exists`.

use super::{print_result, replication_factor, two_replicas, warn_if_too_few_replicas};
use crate::settings::{self, Assignment, assignment};
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use std::collections::HashSet;
use std::io::Write;
use tidelog_client::{Admin, ErrorCode, NewTopic, TopicInfo};

/// Maximum number of topics in one request.
const TOPICS_PER_REQUEST: usize = 500;

#[derive(Debug, Args)]
pub struct Create {
    /// Names of the topics
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Number of partitions; defaults to the cluster's num.partitions
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas; defaults to the cluster's default.replication.factor
    #[arg(long, short, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic setting. Can be repeated. Durations and sizes may have units: 7d, 1h30m, 10MB, 1GiB
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = assignment)]
    config: Vec<Assignment>,
    /// Succeed without changes if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Only validate the request
    #[arg(long)]
    dry_run: bool,
}

impl Create {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let mut failed = Vec::new();
        let mut first_created = None;
        let mut names = &self.names[..];
        while !names.is_empty() {
            let (some, rest) = names.split_at(batch_len(names));
            names = rest;
            let topics: Vec<NewTopic> = some.iter().map(|name| self.topic(name)).collect();
            for (name, created) in admin.create_topics(&topics, self.dry_run).await? {
                if created.is_ok() {
                    first_created.get_or_insert_with(|| name.clone());
                }
                failed.extend(self.report(&name, created, admin, json).await.err());
            }
        }
        if let Some(name) = first_created
            && self.has_two_replicas(admin, name).await
        {
            two_replicas::warn(admin).await;
        }
        if self.names.len() == 1
            && let Some(error) = failed.pop()
        {
            return Err(error);
        }
        if !failed.is_empty() {
            let failed = failed.iter().map(|error| format!("{error:#}"));
            bail!(failed.collect::<Vec<_>>().join("; "));
        }
        Ok(())
    }

    async fn has_two_replicas(&self, admin: &Admin, name: String) -> bool {
        if let Some(requested) = self.replication_factor {
            return requested == 2;
        }
        let created = admin.existing_topics(&[name]).await.unwrap_or_default();
        created.iter().any(|topic| replication_factor(topic) == 2)
    }

    fn topic(&self, name: &str) -> NewTopic {
        NewTopic {
            name: name.to_owned(),
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: self.config.iter().map(Assignment::pair).collect(),
            assignments: Vec::new(),
        }
    }

    /// Reports the result for one topic.
    async fn report(
        &self,
        name: &str,
        created: tidelog_client::Result<()>,
        admin: &Admin,
        json: bool,
    ) -> Result<()> {
        match created {
            Err(error)
                if self.if_not_exists && error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) =>
            {
                let existing = admin.describe_topic(name).await?;
                return self.report_existing(&existing, json);
            }
            created => created?,
        }
        let action = if self.dry_run {
            "could create"
        } else {
            "created"
        };
        print_result(json, name, action)?;
        settings::print_conversions(&self.config);
        if !self.dry_run {
            warn_if_too_few_replicas(admin, name, &self.config).await;
        }
        Ok(())
    }

    /// Reports that the topic exists and, on standard error, how it differs from the request.
    fn report_existing(&self, existing: &TopicInfo, json: bool) -> Result<()> {
        let mut out = std::io::stdout().lock();
        if json {
            let line = json!({
                "topic": existing.name, "done": "left", "partitions": existing.partitions.len(),
                "replication_factor": replication_factor(existing),
            });
            writeln!(out, "{line}")?;
        } else {
            writeln!(out, "topic {} already exists", existing.name)?;
        }
        let requested = (self.partitions, self.replication_factor);
        let actual = (existing.partitions.len(), replication_factor(existing));
        for difference in differences(&existing.name, requested, actual) {
            eprintln!("tidelog: {difference}");
        }
        Ok(())
    }
}

/// The number of leading `names` that fit in one request: at most the batch size, and without
/// duplicates, which brokers reject.
fn batch_len(names: &[String]) -> usize {
    let mut seen = HashSet::new();
    let some = names.iter().take(TOPICS_PER_REQUEST);
    some.take_while(|name| seen.insert(*name)).count()
}

/// Describes how the partition and replica counts differ from the request, each with a remedy.
fn differences(
    name: &str,
    requested: (Option<i32>, Option<i16>),
    actual: (usize, usize),
) -> Vec<String> {
    let mut found = Vec::new();
    let partitions = requested.0.and_then(|n| usize::try_from(n).ok());
    if let Some(requested) = partitions.filter(|&n| n != actual.0) {
        let remedy = if requested > actual.0 {
            format!("`tidelog topic alter {name} --partitions {requested}` adds the rest")
        } else {
            "the partition count cannot be reduced".to_owned()
        };
        found.push(format!(
            "it has {} partitions, not {requested}; {remedy}",
            actual.0
        ));
    }
    let replicas = requested.1.and_then(|n| usize::try_from(n).ok());
    if let Some(requested) = replicas.filter(|&n| n != actual.1) {
        found.push(format!(
            "it has {} replicas, not {requested}; `tidelog topic move {name} --replication-factor \
             {requested}` changes that",
            actual.1
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_no_duplicate_names() {
        let of = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            batch_len(&names)
        };
        assert_eq!(of(&["a", "b", "c"]), 3);
        assert_eq!(of(&["a", "b", "a", "c"]), 2);
        assert_eq!(of(&["a"; 3]), 1);
        let many: Vec<String> = (0..=TOPICS_PER_REQUEST).map(|n| n.to_string()).collect();
        assert_eq!(batch_len(&many), TOPICS_PER_REQUEST);
    }

    #[test]
    fn differences_from_the_request_are_reported_with_a_remedy() {
        let describe =
            |partitions, replicas| differences("t", (partitions, replicas), (3, 1)).join("\n");
        assert_eq!(describe(None, None), "");
        assert_eq!(describe(Some(3), Some(1)), "");
        assert!(
            describe(Some(6), None)
                .contains("3 partitions, not 6; `tidelog topic alter t --partitions 6`")
        );
        assert!(describe(Some(2), None).contains("cannot be reduced"));
        assert!(
            describe(Some(3), Some(3))
                .starts_with("it has 1 replicas, not 3; `tidelog topic move t")
        );
    }
}
