//! A broker without the CA certificates or the signing keys that its settings need says so.

use anyhow::{Result, ensure};
use std::fs::{self, File};
use std::process::Command;
use tidelog_test_certificates::TestCa;
use tidelog_tests::broker::http_get;
use tidelog_tests::cluster::ClusterOptions;
use tidelog_tests::{Cluster, cluster, wait};

use super::RECOVERY_TIMEOUT;

const PROBLEM: &str = "HTTPS requests for webhook.targets cannot succeed";

#[slow("run by .ci/full slow")]
#[tokio::test]
async fn a_missing_trust_store_is_reported_until_it_is_there() -> Result<()> {
    let options = ClusterOptions {
        brokers: 1,
        ..Default::default()
    };
    let mut brokers = Cluster::start_with(options).await?;
    brokers.broker_mut(1).kill()?;
    let (broker, dir) = (brokers.broker(1), tempfile::tempdir()?);
    let (bundle, log) = (dir.path().join("ca.pem"), dir.path().join("log"));
    let output = File::create(&log)?;
    let mut process = Command::new(cluster::binary()?)
        .args(["start", "--set", "webhook.targets=localhost", "--config"])
        .arg(&broker.config_path)
        .env_clear()
        .env("SSL_CERT_FILE", &bundle)
        .stdout(output.try_clone()?)
        .stderr(output)
        .spawn()?;
    let outcome: Result<()> = async {
        for is_missing in [true, false] {
            wait::until("the note follows the file", RECOVERY_TIMEOUT, async || {
                let (status, body) = http_get(broker.http, "/readyz").await.unwrap_or_default();
                Ok((status == 200 && body.contains(PROBLEM) == is_missing).then_some(()))
            })
            .await?;
            fs::write(&bundle, TestCa::new("ca")?.pem())?;
        }
        Ok(())
    }
    .await;
    process.kill()?;
    process.wait()?;
    outcome?;
    ensure!(fs::read_to_string(log)?.contains(PROBLEM));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test]
async fn a_listener_without_signing_keys_has_a_note_and_a_finding() -> Result<()> {
    const NO_KEYS: &str = "listener SASL_PLAINTEXT has no signing key";
    let options = ClusterOptions {
        brokers: 1,
        listeners: &["amqp.listeners"],
        ..Default::default()
    };
    let mut brokers = Cluster::start_with(options).await?;
    let broker = brokers.broker_mut(1);
    broker.kill()?;
    let (kafka, http) = (broker.kafka, broker.http);
    let settings = format!(
        "\nsasl.enabled.mechanisms = \"OAUTHBEARER\"\n\
         sasl.oauthbearer.jwks.endpoint.url = \"http://{http}/no-keys\"\n\
         sasl.oauthbearer.expected.issuer = \"acme\"\n\
         amqp.listeners = \"SASL_PLAINTEXT://"
    );
    let config = fs::read_to_string(&broker.config_path)?;
    let config = config.replace("\namqp.listeners = \"", &settings);
    fs::write(&broker.config_path, config)?;
    broker.start(cluster::binary()?)?;
    wait::until("the note appears", RECOVERY_TIMEOUT, async || {
        let (status, body) = http_get(http, "/readyz").await.unwrap_or_default();
        Ok((status == 200 && body.contains(NO_KEYS)).then_some(()))
    })
    .await?;
    let check = Command::new(cluster::binary()?)
        .args(["cluster", "check", "--json", "--bootstrap"])
        .arg(kafka.to_string())
        .env_clear()
        .output()?;
    let findings = String::from_utf8(check.stdout)?;
    ensure!(findings.contains(NO_KEYS), "{findings}");
    Ok(())
}
