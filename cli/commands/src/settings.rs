//! Shows and changes the dynamic settings of brokers and groups.

use crate::output::{Table, name_value};
use anyhow::{Result, bail};
use clap::Args;
use serde_json::{Value, json};
use std::io::Write;
use tidelog_client::{Admin, ConfigChange, ConfigResource, ConfigSource};
use tidelog_ops::plan::{broker_settings, group_settings};
use tidelog_values::units::plain_number;

/// A setting with its new value, from `NAME=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    name: String,
    /// The value as sent to brokers, with durations and sizes as plain numbers.
    value: String,
    /// The original text, if it was converted.
    typed: Option<String>,
}

/// Parses a `NAME=VALUE` argument.
pub fn assignment(text: &str) -> Result<Assignment, String> {
    let (name, typed) = name_value(text)?;
    let number = plain_number(&name, &typed).map_err(|error| error.to_string())?;
    let (value, typed) = match number {
        Some(number) => (number.to_string(), Some(typed)),
        None => (typed, None),
    };
    Ok(Assignment { name, value, typed })
}

impl Assignment {
    pub fn pair(&self) -> (String, String) {
        (self.name.clone(), self.value.clone())
    }

    pub fn change(&self) -> ConfigChange {
        let (name, value) = self.pair();
        ConfigChange::Set(name, value)
    }
}

/// The numeric value assigned to `name`. As on brokers, the last assignment wins.
pub fn number(set: &[Assignment], name: &str) -> Option<i64> {
    let last = set.iter().rev().find(|one| one.name == name)?;
    last.value.trim().parse().ok()
}

/// Prints to standard error the plain number that each duration or size was converted to.
pub fn print_conversions(set: &[Assignment]) {
    for Assignment { name, value, typed } in set {
        if let Some(typed) = typed {
            eprintln!("{name}={value} ({typed})");
        }
    }
}

/// Options that change settings.
#[derive(Debug, Args)]
pub struct Changes {
    /// Set NAME to VALUE. Can be repeated. Durations and sizes may have units: 7d, 1h30m, 10MB,
    /// 1GiB
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = assignment)]
    config: Vec<Assignment>,
    /// Reset a setting to its default. Can be repeated
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,
    /// Only validate the changes, and say which records they can discard
    #[arg(long)]
    dry_run: bool,
}

impl Changes {
    /// Applies the changes and returns the verb for a message such as "altered broker 1".
    ///
    /// # Errors
    /// Fails if there are no changes, or if the broker rejects one, in which case none is applied.
    pub async fn apply(self, admin: &Admin, resource: &ConfigResource) -> Result<&'static str> {
        let set = self.config.iter().map(Assignment::change);
        let delete = self.delete_config.into_iter().map(ConfigChange::Delete);
        let changes: Vec<_> = set.chain(delete).collect();
        if changes.is_empty() {
            bail!("nothing to change; specify --config or --delete-config");
        }
        admin
            .alter_configs(resource, &changes, self.dry_run)
            .await?;
        if self.dry_run {
            let plan = match resource {
                ConfigResource::Group(group) => {
                    group_settings::plan(admin, group, &changes).await?
                }
                _ => broker_settings::plan(admin, resource, &changes).await?,
            };
            for effect in plan.effects {
                eprintln!("tidelog: {}", crate::color::plain(&effect.text));
            }
        }
        if matches!(resource, ConfigResource::AllBrokers) {
            for clause in tidelog_ops::broker_overrides::exceptions(admin, &changes).await {
                eprintln!("tidelog: {}", crate::color::plain(&clause));
            }
        }
        print_conversions(&self.config);
        Ok(if self.dry_run {
            "could alter"
        } else {
            "altered"
        })
    }
}

/// Prints settings; with `all`, also those that have their default value.
///
/// # Errors
/// Fails if the settings cannot be read.
pub async fn show(admin: &Admin, resource: &ConfigResource, all: bool, json: bool) -> Result<()> {
    let entries = admin.describe_configs(resource).await?;
    let shown = entries
        .iter()
        .filter(|e| all || e.source != ConfigSource::Default);
    let mut out = std::io::stdout().lock();
    let mut table = Table::new(["SETTING", "VALUE", "SOURCE"]);
    for entry in shown {
        if json {
            let line = json!({
                "name": entry.name, "value": entry.value, "source": entry.source.to_string(),
                "read_only": entry.read_only, "sensitive": entry.sensitive,
            });
            writeln!(out, "{line}")?;
        }
        table.row([
            entry.name.clone(),
            entry.value.clone().unwrap_or_else(|| "-".to_owned()),
            entry.source.to_string(),
        ]);
    }
    if !json {
        table.print(&mut out)?;
    }
    Ok(())
}

/// Prints the action taken on a resource, as a sentence or a JSON object.
///
/// # Errors
/// Fails if standard output cannot be written.
pub fn print_result(json: bool, kind: &str, name: impl Into<Value>, action: &str) -> Result<()> {
    let name = name.into();
    let mut out = std::io::stdout().lock();
    if json {
        writeln!(out, "{}", json!({kind: name, "done": action}))?;
        return Ok(());
    }
    let text = name
        .as_str()
        .map_or_else(|| name.to_string(), str::to_owned);
    writeln!(out, "{action} {kind} {text}")?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_converted_to_plain_numbers() {
        let pair = |text| assignment(text).map(|one| one.pair());
        let expected = |name: &str, value: &str| Ok((name.to_owned(), value.to_owned()));
        assert_eq!(
            pair("retention.ms=7d"),
            expected("retention.ms", "604800000")
        );
        assert_eq!(pair("retention.ms=-1"), expected("retention.ms", "-1"));
        assert_eq!(
            pair("cleanup.policy=compact"),
            expected("cleanup.policy", "compact")
        );
        assignment("segment.bytes=big").unwrap_err();
        assignment("segment.bytes").unwrap_err();
        let set = ["a=1", "min.insync.replicas=5", "min.insync.replicas=2"];
        let set: Vec<_> = set
            .into_iter()
            .map(|one| assignment(one).unwrap())
            .collect();
        assert_eq!(number(&set, "min.insync.replicas"), Some(2));
        assert_eq!(number(&set, "retention.ms"), None);
    }
}
