//! The option `--force` of `tidelog group reset-offsets`.

use crate::color::plain;
use anyhow::{Result, ensure};
use clap::Args;
use tidelog_client::{Admin, GroupDescription};
use tidelog_ops::static_members;

#[derive(Debug, Args)]
pub struct Force {
    /// Remove the group's static members, which otherwise stay until their sessions expire. Stop
    /// them first
    #[arg(long)]
    force: bool,
}

impl Force {
    pub fn removes_all(&self, group: &GroupDescription) -> bool {
        self.force && static_members::instances(group).is_some()
    }

    /// Removes the static members that block a reset, or only names them unless `execute` is set.
    pub async fn free(&self, admin: &Admin, group: &GroupDescription, execute: bool) -> Result<()> {
        let Some(instances) = static_members::instances(group) else {
            return Ok(());
        };
        let (name, instances) = (&group.group_id, plain(&instances.join(", ")));
        ensure!(
            self.force || !execute,
            "group {name:?} has members; stop them first, and add --force to remove these static \
             ones at once: {instances}"
        );
        if execute {
            static_members::remove(admin, group).await?;
            eprintln!("tidelog: removed the static members {instances}");
        } else if self.force {
            eprintln!("tidelog: --execute removes the static members {instances}");
        }
        Ok(())
    }
}
