//! Keeps a command from overlooking the topics that ACLs hide from its user.

use super::PartitionSelector;
use crate::partial::Partial;
use anyhow::Result;
use tidelog_client::{Admin, NamePattern};
use tidelog_ops::acl::visibility;

/// For a command that acts on the `selectors`. A hidden topic that is named fails its own request.
///
/// # Errors
/// Fails if a pattern may match a hidden topic, unless the user accepts that.
pub async fn check(admin: &Admin, selectors: &[PartitionSelector], partial: Partial) -> Result<()> {
    let names = selectors.iter().map(|selector| &selector.topic);
    let starts = names.filter_map(|name| name.find(['*', '?']).map(|at| &name[..at]));
    let selected = Vec::from_iter(starts.map(|start| NamePattern::Prefixed(start.to_owned())));
    if selected.is_empty() {
        return Ok(());
    }
    check_names(admin, &selected, partial).await
}

/// For a command that must consider every topic.
///
/// # Errors
/// Fails if a topic may be hidden, unless the user accepts that.
pub async fn check_all(admin: &Admin, partial: Partial) -> Result<()> {
    check_names(admin, &visibility::all_topics(), partial).await
}

async fn check_names(admin: &Admin, selected: &[NamePattern], partial: Partial) -> Result<()> {
    let reason = visibility::hidden(admin, selected).await?;
    partial.check("the command could overlook topics", reason.as_slice())
}
