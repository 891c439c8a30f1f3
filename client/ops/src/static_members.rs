//! Frees a group of its static members, so that its offsets can be reset.
//!
//! A static member (KIP-345) does not leave when it stops, and so blocks a reset until its session
//! expires.

use crate::boxed;
use tidelog_client::{Admin, ErrorCode, GroupDescription, Result};

/// The instance ids of the group's members, if it has members and all of them are static.
#[must_use]
pub fn instances(group: &GroupDescription) -> Option<Vec<&str>> {
    let ids = group.members.iter().map(|it| it.instance_id.as_deref());
    ids.collect::<Option<Vec<_>>>()
        .filter(|ids| !ids.is_empty())
}

/// Removes the members if all of them are static. Another member would still block the reset. A
/// member that is running joins again.
///
/// # Errors
/// Fails if the coordinator refuses, or does not respond.
#[boxed]
pub async fn remove(admin: &Admin, group: &GroupDescription) -> Result<()> {
    if instances(group).is_none() {
        return Ok(());
    }
    let reason = "the group's offsets are being reset";
    match admin
        .remove_group_members(&group.group_id, &group.members, reason)
        .await
    {
        // The session of a member has just expired. The others are removed all the same.
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_MEMBER_ID) => Ok(()),
        removed => removed,
    }
}
