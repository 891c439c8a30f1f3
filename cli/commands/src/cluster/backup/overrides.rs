//! The option `--config` of a restore.

use super::manifest::Manifest;
use crate::settings::{Assignment, assignment};
use anyhow::{Result, ensure};

/// A topic setting that replaces the backup's.
#[derive(Debug, Clone)]
pub struct Override {
    /// `None` for all restored topics.
    topic: Option<String>,
    pub assignment: Assignment,
}

/// Parses `[TOPIC:]NAME=VALUE`.
pub fn parse(text: &str) -> Result<Override, String> {
    let scoped = text.split_once(':').filter(|(head, _)| !head.contains('='));
    Ok(Override {
        topic: scoped.map(|(topic, _)| topic.to_owned()),
        assignment: assignment(scoped.map_or(text, |(_, rest)| rest))?,
    })
}

impl Override {
    pub fn applies_to(&self, topic: &str) -> bool {
        self.topic.as_deref().is_none_or(|name| name == topic)
    }
}

/// Changes the settings of the backup's topics. A value for one topic wins over that for all.
///
/// # Errors
/// Fails if an override names a topic that is not restored.
pub fn apply(overrides: &[Override], manifest: &mut Manifest) -> Result<()> {
    let (general, specific): (Vec<_>, Vec<_>) = overrides.iter().partition(|it| it.topic.is_none());
    for one in general.into_iter().chain(specific) {
        if let Some(name) = &one.topic {
            let is_restored = manifest.topics.iter().any(|topic| topic.name == *name);
            ensure!(is_restored, "--config: the restore has no topic {name:?}");
        }
        for topic in &mut manifest.topics {
            if one.applies_to(&topic.name) {
                topic.configs.extend([one.assignment.pair()]);
            }
        }
    }
    Ok(())
}
