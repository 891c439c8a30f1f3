//! The option `--allow-lockout` of the commands that change users and ACLs.

use crate::color::plain;
use anyhow::{Result, bail};
use clap::Args;
use tidelog_ops::plan::Plan;
use tidelog_ops::plan::access::LOCKOUT;

#[derive(Debug, Clone, Copy, Args)]
pub struct Lockout {
    /// Allow a change that ends your own access, or that of the last super user
    #[arg(long)]
    allow_lockout: bool,
}

impl Lockout {
    /// # Errors
    /// Fails if the plan has a lock-out that the user has not allowed.
    pub fn check(self, plan: &Plan) -> Result<()> {
        let lockouts = plan.harms().filter(|effect| effect.code == LOCKOUT);
        let reasons = Vec::from_iter(lockouts.map(|effect| plain(&effect.text)));
        if !self.allow_lockout && !reasons.is_empty() {
            bail!(
                "nothing was changed: this needs --allow-lockout, because {}",
                reasons.join(", and ")
            );
        }
        Ok(())
    }
}
