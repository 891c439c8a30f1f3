//! `tidelog token`: delegation tokens from the command line.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_client::{Admin, ClientConfig, Sasl, ScramHash};
use tidelog_tests::wait;

use super::RECOVERY_TIMEOUT;
use super::access_commands::{SecuredBroker, failed, succeeded};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn tokens_are_created_listed_renewed_and_expired() -> Result<()> {
    let fixture = SecuredBroker::start().await?;
    fixture.root(&["user", "add", "ann"], "a secret")?;
    fixture.root(&["user", "add", "bob"], "a secret")?;
    let run = |user: &str, args: &[&str]| fixture.user(user, "a secret", args, "");
    let as_ann = |args: &[&str]| succeeded(args, run("ann", args)?);
    let as_json = |args: &[&str]| -> Result<Value> {
        Ok(serde_json::from_str(&as_ann(
            &[args, &["--output", "json"]].concat(),
        )?)?)
    };
    let token = as_json(&[
        "token",
        "create",
        "--renewer",
        "cid",
        "--max-lifetime",
        "3d",
    ])?;
    let id = token["id"].as_str().context("no token ID")?;
    let secret = token["secret"].as_str().context("no secret")?;
    let issued_ms = token["issued_ms"].as_i64().context("no issue time")?;
    ensure!(
        token["renewable_until_ms"] == issued_ms + 3 * 86_400_000,
        "{token}"
    );

    let ann = Sasl::scram(ScramHash::Sha256, "ann", "a secret");
    let ann = Admin::new(ClientConfig::new(&fixture.sasl_address).with_sasl(ann)).await?;
    let hmac = ann.describe_delegation_tokens(None).await?.remove(0).hmac;
    let sasl = Sasl::delegation_token(ScramHash::Sha256, id, &hmac);
    ensure!(matches!(&sasl, Sasl::DelegationToken { password, .. } if password == secret));
    let client = ClientConfig::new(&fixture.sasl_address).with_sasl(sasl);
    Admin::new(client.clone()).await?.describe_cluster().await?;
    let listed = as_ann(&["token", "list"])?;
    ensure!(listed.contains(id) && listed.contains("cid") && !listed.contains(secret));

    let renewed = as_json(&["token", "renew", id, "--period", "2h"])?;
    let lifetime_ms = renewed["expires_ms"].as_i64().context("no expiry time")? - issued_ms;
    ensure!((7_200_000..86_400_000).contains(&lifetime_ms), "{renewed}");
    let expire = ["token", "expire", id];
    let error = failed(&expire, run("bob", &expire)?)?;
    ensure!(
        error.contains("does not exist or is not visible to you"),
        "{error}"
    );
    ensure!(as_ann(&expire)?.contains("expired"));
    wait::until("the token is rejected", RECOVERY_TIMEOUT, async || {
        Ok(Admin::new(client.clone()).await.err())
    })
    .await?;
    ensure!(!as_ann(&["token", "list"])?.contains(id));
    Ok(())
}
