//! Runs the commands of an operator.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;
use tokio::time::timeout;

use super::addresses::Addresses;

/// Longer than any `--wait` that the operator passes.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

/// How a command ended.
pub struct Outcome {
    pub is_success: bool,
    /// Standard output, and then standard error.
    pub text: String,
}

impl Outcome {
    /// Runs a command. Dropping the future kills it.
    pub async fn of(command: &mut Command) -> Result<Outcome> {
        let program = command.as_std().get_program().display().to_string();
        let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
        let output = timeout(COMMAND_TIMEOUT, running).await;
        let output = output.with_context(|| format!("{program} did not exit"))?;
        let output = output.with_context(|| format!("run {program}"))?;
        Ok(Outcome {
            is_success: output.status.success(),
            text: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        })
    }

    /// The output of a command that must succeed.
    pub fn success(self) -> Result<String> {
        ensure!(self.is_success, "{}", one_line(&self.text));
        Ok(self.text)
    }
}

/// The command line of the binary under test.
#[derive(Clone)]
pub struct Cli {
    pub binary: PathBuf,
    pub addresses: Arc<Addresses>,
}

impl Cli {
    /// Runs a command against the cluster. Spaces separate the arguments.
    pub async fn run(&self, arguments: &str) -> Result<Outcome> {
        let mut command = Command::new(&self.binary);
        command.args(arguments.split(' '));
        Outcome::of(command.args(["--bootstrap", &self.addresses.bootstrap()])).await
    }
}

/// Joins the lines of an output, for a report.
pub fn one_line(text: &str) -> String {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let lines = text.lines().map(words).filter(|line| !line.is_empty());
    lines.collect::<Vec<_>>().join(" | ")
}
