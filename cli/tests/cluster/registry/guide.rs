//! Runs the commands of the guide against `tidelog dev --enable registry`.

use crate::RECOVERY_TIMEOUT;
use crate::tour::{matches, run, steps};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_tests::dev::Dev;

const GUIDE: &str = include_str!("../../../../docs/guides/schema-registry.md");

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_guide_matches_the_command_output() -> Result<()> {
    let dir = TempDir::new()?;
    let args = ["--brokers", "1", "--temporary", "--enable", "registry"];
    let mut dev = Dev::start(&args, &dir.path().join("out"))?;
    dev.wait_for_output("}\n", RECOVERY_TIMEOUT).await?;
    let started: Value = serde_json::from_str(&dev.printed())?;
    let bootstrap = started["bootstrap"].as_str().context("an address")?;
    let registry = started["brokers"][0]["endpoints"]["registry"].as_str();
    let registry = registry.context("the registry's address")?;
    let steps = steps(GUIDE);
    ensure!(steps.len() >= 6);
    for step in steps {
        let command = format!(
            "export TIDELOG_REGISTRY=http://{registry}; {}",
            step.command
        );
        let (_, printed) = run(&command, dir.path(), bootstrap)?;
        let mut lines = step.expected.iter().zip(&printed);
        let is_same = printed.len() == step.expected.len() && lines.all(|(e, p)| matches(e, p));
        ensure!(
            is_same,
            "`{}` printed:\n{}",
            step.command,
            printed.join("\n")
        );
    }
    dev.stop().await?;
    Ok(())
}
