//! The option `--dry-run` of the commands that destroy something at once.

use crate::color::{plain, plain_json};
use anyhow::Result;
use clap::Args;
use serde_json::json;
use std::io::Write;
use tidelog_ops::plan::Plan;

#[derive(Debug, Clone, Copy, Args)]
pub struct DryRun {
    /// Only show what the command would do
    #[arg(long)]
    dry_run: bool,
}

impl DryRun {
    pub fn is_on(self) -> bool {
        self.dry_run
    }
}

/// Prints one step that a dry run has left out, such as "delete topic orders".
pub fn would(json: bool, step: &str) -> Result<()> {
    let line = match json {
        true => plain_json(json!({"dry_run": true, "would": step}).to_string()),
        false => format!("would {}", plain(step)),
    };
    Ok(writeln!(std::io::stdout().lock(), "{line}")?)
}

/// Prints the effects of the steps.
pub fn effects(json: bool, plan: &Plan) -> Result<()> {
    for effect in &plan.effects {
        let line = json!({
            "dry_run": true, "consequence": effect.text, "code": &*effect.code,
            "harmful": effect.is_harm(),
        });
        let line = match json {
            true => plain_json(line.to_string()),
            false => format!("then {}", plain(&effect.text)),
        };
        writeln!(std::io::stdout().lock(), "{line}")?;
    }
    Ok(())
}
