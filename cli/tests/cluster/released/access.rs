//! Users, ACLs, quotas and delegation tokens of an older release.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_client::{Admin, Sasl, ScramHash};
use tidelog_tests::Cluster;
use tidelog_tests::broker::Broker;
use tidelog_tests::client_suite::ground::client;

use super::{EVENTS, text};

/// Address of the SASL listener: the broker's HTTP port number on a second loopback address.
fn sasl_address(broker: &Broker) -> String {
    format!("127.0.0.2:{}", broker.http.port())
}

/// Adds a SASL listener, which takes effect at the broker's next start.
pub(super) fn add_sasl_listener(broker: &Broker) -> Result<()> {
    let file = fs::read_to_string(&broker.config_path)?;
    let before = format!("listeners = \"{}\"\n", broker.kafka);
    ensure!(file.contains(&before), "{file}");
    let (plain, sasl) = (broker.kafka, sasl_address(broker));
    let after = format!("listeners = \"PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl}\"\n");
    fs::write(&broker.config_path, file.replace(&before, &after))?;
    Ok(())
}

/// Checks that the CLI lists the same ACLs and quotas as the older release. Entries may have
/// additional fields.
pub(super) fn check_listings(cluster: &Cluster, access: &Value) -> Result<()> {
    for kind in ["acl", "quota"] {
        let expected = access[kind].as_array().context(kind)?;
        let found = cluster.command(&[kind, "list", "--output", "json"])?;
        let found: Result<Vec<Value>, _> = found.lines().map(serde_json::from_str).collect();
        let found = found?;
        ensure!(found.len() == expected.len(), "{kind}: {found:?}");
        for (found, expected) in found.iter().zip(expected) {
            let mut fields = expected.as_object().context(kind)?.iter();
            ensure!(
                fields.all(|(name, value)| found[name] == *value),
                "{kind}: found {found}, expected {expected}"
            );
        }
    }
    Ok(())
}

/// Checks that existing credentials still authenticate, with the same permissions.
pub(super) async fn check_authentication(cluster: &Cluster, access: &Value) -> Result<()> {
    let (user, password) = (text(&access["user"])?, text(&access["password"])?);
    let token = &access["token"];
    let hmac = text(&token["hmac"])?;
    let bytes = (0..hmac.len()).step_by(2);
    let bytes: Result<Vec<u8>, _> = bytes
        .map(|at| u8::from_str_radix(&hmac[at..at + 2], 16))
        .collect();
    let hash = ScramHash::Sha256;
    for (credential, sasl) in [
        ("a password", Sasl::scram(hash, user, password)),
        (
            "a token",
            Sasl::delegation_token(hash, text(&token["name"])?, &bytes?),
        ),
    ] {
        let client = client(&sasl_address(cluster.broker(1))).with_sasl(sasl);
        let admin = Admin::new(client).await.context(credential)?;
        let topics = admin.list_topics().await.context(credential)?;
        let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
        // The user may also write to one other topic, but not from this host.
        ensure!(names == [EVENTS], "with {credential}: {names:?}");
    }
    Ok(())
}
