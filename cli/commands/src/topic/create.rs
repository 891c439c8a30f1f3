//! `tidelog topic create`, including `--if-not-exists`.

use super::{done, replication_factor, warn_of_replicas};
use crate::settings::{self, Assignment, assignment};
use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use std::collections::HashSet;
use std::io::Write;
use tidelog_client::{Admin, ErrorCode, NewTopic, TopicInfo};

/// Maximum number of topics in one request.
const AT_ONCE: usize = 500;

#[derive(Debug, Args)]
pub struct Create {
    /// Names of the topics
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Number of partitions; defaults to the cluster's num.partitions
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas; defaults to the cluster's default.replication.factor
    #[arg(long, short, alias = "replicas", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic setting. Can be repeated. Durations and sizes may have units: 7d, 1h30m, 10MB, 1GiB
    #[arg(long, short, alias = "set", value_name = "NAME=VALUE", value_parser = assignment)]
    config: Vec<Assignment>,
    /// Succeed without changes if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Only validate the request
    #[arg(long, alias = "validate-only")]
    dry_run: bool,
}

impl Create {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let mut failed = Vec::new();
        let mut names = &self.names[..];
        while !names.is_empty() {
            let (some, rest) = names.split_at(for_one_request(names));
            names = rest;
            let topics: Vec<NewTopic> = some.iter().map(|name| self.topic(name)).collect();
            for (name, created) in admin.create_topics(&topics, self.dry_run).await? {
                failed.extend(self.tell(&name, created, admin, json).await.err());
            }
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
    async fn tell(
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
                let there = admin.describe_topic(name).await?;
                return self.leave(&there, json);
            }
            created => created?,
        }
        let action = if self.dry_run {
            "could create"
        } else {
            "created"
        };
        done(json, name, action)?;
        settings::tell_numbers(&self.config);
        if !self.dry_run {
            warn_of_replicas(admin, name, &self.config).await;
        }
        Ok(())
    }

    /// Reports that the topic exists and, on standard error, how it differs from the request.
    fn leave(&self, there: &TopicInfo, json: bool) -> Result<()> {
        let mut out = std::io::stdout().lock();
        if json {
            let line = json!({
                "topic": there.name, "done": "left", "partitions": there.partitions.len(),
                "replication_factor": replication_factor(there),
            });
            writeln!(out, "{line}")?;
        } else {
            writeln!(out, "topic {} already exists", there.name)?;
        }
        let asked = (self.partitions, self.replication_factor);
        let has = (there.partitions.len(), replication_factor(there));
        for difference in differences(&there.name, asked, has) {
            eprintln!("tidelog: {difference}");
        }
        Ok(())
    }
}

/// The number of leading `names` that fit in one request: at most the batch size, and without
/// duplicates, which brokers reject.
fn for_one_request(names: &[String]) -> usize {
    let mut known = HashSet::new();
    let some = names.iter().take(AT_ONCE);
    some.take_while(|name| known.insert(*name)).count()
}

/// Describes how the partition and replica counts differ from the request, each with a remedy.
fn differences(name: &str, asked: (Option<i32>, Option<i16>), has: (usize, usize)) -> Vec<String> {
    let mut found = Vec::new();
    let partitions = asked.0.and_then(|n| usize::try_from(n).ok());
    if let Some(asked) = partitions.filter(|&n| n != has.0) {
        let remedy = if asked > has.0 {
            format!("`tidelog topic alter {name} --partitions {asked}` adds the rest")
        } else {
            "the partition count cannot be reduced".to_owned()
        };
        found.push(format!(
            "it has {} partitions, not {asked}; {remedy}",
            has.0
        ));
    }
    let replicas = asked.1.and_then(|n| usize::try_from(n).ok());
    if let Some(asked) = replicas.filter(|&n| n != has.1) {
        found.push(format!(
            "it has {} replicas, not {asked}; `tidelog topic move {name} --to BROKER,... --replicas \
             {asked}` changes that",
            has.1
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_comes_once_in_a_request() {
        let of = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            for_one_request(&names)
        };
        assert_eq!(of(&["a", "b", "c"]), 3);
        assert_eq!(of(&["a", "b", "a", "c"]), 2);
        assert_eq!(of(&["a"; 3]), 1);
        let many: Vec<String> = (0..=AT_ONCE).map(|n| n.to_string()).collect();
        assert_eq!(for_one_request(&many), AT_ONCE);
    }

    #[test]
    fn what_differs_from_what_was_asked_for_is_told_with_the_remedy() {
        let told =
            |partitions, replicas| differences("t", (partitions, replicas), (3, 1)).join("\n");
        assert_eq!(told(None, None), "");
        assert_eq!(told(Some(3), Some(1)), "");
        assert!(
            told(Some(6), None)
                .contains("3 partitions, not 6; `tidelog topic alter t --partitions 6`")
        );
        assert!(told(Some(2), None).contains("cannot be reduced"));
        assert!(
            told(Some(3), Some(3)).starts_with("it has 1 replicas, not 3; `tidelog topic move t")
        );
    }
}
