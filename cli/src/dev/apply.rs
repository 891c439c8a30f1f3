//! `tidelog dev --apply`: runs `tidelog apply` against the new cluster.

use super::Dev;
use super::member::Member;
use super::secure::SecureSetup;
use anyhow::{Context, Result, ensure};
use tokio::process::Command;

/// The command gets explicit addresses, so that no profile or variable selects another cluster.
pub async fn run(dev: &Dev, broker: &Member, secure: Option<&SecureSetup>) -> Result<()> {
    let http = format!("http://127.0.0.1:{}", broker.ports.http);
    let mut command = Command::new(crate::platform::executable()?);
    command
        .args(["apply", "--execute", "--bootstrap"])
        .arg(broker.address());
    command
        .arg("--registry")
        .arg(&http)
        .arg("--rest-url")
        .arg(&http);
    if let Some(secure) = secure {
        secure.authenticate(&mut command);
    } else if !dev
        .set
        .iter()
        .any(|setting| setting.starts_with("authorizer.class.name="))
    {
        command.args(["--skip", "acl"]);
    }
    command.args(&dev.apply).env_remove("TIDELOG_PROFILE");
    // Programs read the cluster's addresses from the first line of standard output.
    command.stdout(std::io::stderr()).kill_on_drop(true);
    let status = command.status().await.context("run `tidelog apply`")?;
    ensure!(
        status.success(),
        "--apply failed; exchanges, schemas and webhooks need --enable amqp,registry,rest, and a \
         change that needs a further flag needs `tidelog apply`"
    );
    Ok(())
}
