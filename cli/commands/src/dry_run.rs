//! The option `--dry-run` of the commands that destroy something at once.

use crate::color::{plain, plain_json};
use anyhow::Result;
use clap::Args;
use serde_json::json;
use std::io::Write;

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

/// Prints a clause that says what the steps would bring about.
pub fn consequence(json: bool, clause: &str) -> Result<()> {
    let line = match json {
        true => plain_json(json!({"dry_run": true, "consequence": clause}).to_string()),
        false => format!("then {}", plain(clause)),
    };
    Ok(writeln!(std::io::stdout().lock(), "{line}")?)
}
