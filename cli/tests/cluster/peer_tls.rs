//! Rolling migration of inter-broker traffic from plaintext to TLS, and password-protected metrics.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tidelog_test_certificates::{CertifiedKeyPem, TestCa};
use tidelog_tests::broker::{Broker, http_status};
use tidelog_tests::load::Load;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, dev, topics};

use super::{RECOVERY_TIMEOUT, verify_topic_history};

const TOPIC: &str = "encrypted-copies";
const PARTITIONS: i32 = 3;

pub(super) fn keystore(broker: &Broker) -> PathBuf {
    broker.config_path.with_extension("pem")
}

/// Writes the original settings `base_config` plus TLS settings. They take effect at the broker's
/// next start.
pub(super) fn write_tls_config(
    broker: &Broker,
    base_config: &str,
    peer_tls: &str,
    ca: &TestCa,
) -> Result<()> {
    let settings = format!(
        "{base_config}peer.tls = '{peer_tls}'\n\
         peer.ssl.keystore.type = 'PEM'\n\
         peer.ssl.keystore.location = '{}'\n\
         ssl.truststore.type = 'PEM'\n\
         ssl.truststore.certificates = '''{}'''\n\
         http.password = 'of metrics'\n",
        keystore(broker).display(),
        ca.pem()
    );
    // Broker 1 serves metrics over HTTPS only.
    let https = "http.tls = true\n\
                    http.ssl.keystore.type = 'PEM'\n\
                    http.ssl.keystore.location = ";
    let settings = match broker.id {
        1 => format!("{settings}{https}'{}'\n", keystore(broker).display()),
        _ => settings,
    };
    fs::write(&broker.config_path, settings).context("cannot write the broker configuration")
}

/// Counts the lines of the broker's log that contain `text`.
fn count_log_lines(broker: &Broker, text: &str) -> Result<usize> {
    let log = broker.log_of_all_runs()?;
    Ok(log.lines().filter(|line| line.contains(text)).count())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn brokers_migrate_to_tls_one_by_one_under_load() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let ca = TestCa::new("CA")?;
    let files = cluster.brokers.iter().map(|broker| {
        fs::write(keystore(broker), ca.certify("broker")?.keystore())?;
        Ok(fs::read_to_string(&broker.config_path)?)
    });
    let files = files.collect::<Result<Vec<String>>>()?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    for peer_tls in ["accept", "connect", "require"] {
        for (id, base_config) in (1..).zip(&files) {
            load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
            cluster.broker_mut(id).stop().await?;
            write_tls_config(cluster.broker(id), base_config, peer_tls, &ca)?;
            cluster.restart(id).await?;
        }
    }
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    metrics_require_a_password(&cluster, &ca)?;
    invalid_certificates_are_logged_once(&mut cluster, &ca).await?;

    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    cluster.broker_mut(2).kill()?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    cluster.restart(2).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    verify_topic_history(&cluster, TOPIC, PARTITIONS, written.history).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_formation_is_requested_with_the_certificate_of_the_called_broker() -> Result<()> {
    let options = ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    let (ca, broker) = (TestCa::new("CA")?, cluster.broker_mut(1));
    broker.kill()?;
    fs::write(keystore(broker), ca.certify("broker")?.keystore())?;
    let base_config = fs::read_to_string(&broker.config_path)?;
    write_tls_config(broker, &base_config, "require", &ca)?;
    let config = broker.config_path.to_string_lossy().into_owned();
    cluster.restart(1).await?;
    let form = || dev::run(&["cluster", "form", "--wait", "0", "--config", &config]);
    let output = form()?;
    ensure!(output.status.success(), "{output:?}");

    let client = ca.certify_hosts("ann", 2020..2090, &[])?;
    fs::write(keystore(cluster.broker(1)), client.keystore())?;
    let errors = String::from_utf8(form()?.stderr)?;
    ensure!(errors.contains("names no host"), "{errors}");
    Ok(())
}

/// Broker 3 is given invalid certificates, then recovers without a restart once it has a valid one.
async fn invalid_certificates_are_logged_once(cluster: &mut Cluster, ca: &TestCa) -> Result<()> {
    const BAD: BrokerId = 3;
    let client = ca.certify_hosts("ann", 2020..2090, &[])?;
    let expired = ca.certify_for("broker", 2020..2021)?;
    let write = |cluster: &Cluster, certificate: &CertifiedKeyPem| {
        fs::write(keystore(cluster.broker(BAD)), certificate.keystore())
    };
    cluster.broker_mut(BAD).stop().await?;
    write(cluster, &client)?;
    cluster.start_one(BAD)?;
    let client_cert_error = "its certificate names no host, where no broker is known";
    cluster.broker(1).wait_for_log(client_cert_error).await?;
    cluster.broker(BAD).wait_for_log(client_cert_error).await?;
    cluster
        .broker(1)
        .wait_for_log("the certificate is not valid for 127.0.0.1")
        .await?;
    ensure!(http_status(cluster.broker(BAD).http, "/readyz").await? == 503);

    cluster.broker_mut(BAD).kill()?;
    write(cluster, &expired)?;
    cluster.start_one(BAD)?;
    cluster
        .broker(1)
        .wait_for_log("the certificate has expired; the certificate's subject is")
        .await?;
    cluster
        .broker(BAD)
        .wait_for_log("rejected this broker's certificate")
        .await?;

    write(cluster, &ca.certify("broker")?)?;
    cluster.broker_mut(BAD).wait_ready(RECOVERY_TIMEOUT).await?;
    let times = count_log_lines(cluster.broker(1), client_cert_error)?;
    ensure!(times <= 2, "logged {times} times");
    Ok(())
}

/// Runs curl with `options`, and returns the HTTP status and body.
fn curl(options: &[&str]) -> Result<(String, String)> {
    let base_args = [
        "--silent",
        "--max-time",
        "20",
        "--write-out",
        "\n%{http_code}",
    ];
    let output = Command::new("curl").args(base_args).args(options).output();
    let printed = String::from_utf8(output.context("curl")?.stdout)?;
    let (body, status) = printed
        .rsplit_once('\n')
        .context("no status in the curl output")?;
    Ok((status.to_owned(), body.to_owned()))
}

fn metrics_require_a_password(cluster: &Cluster, ca: &TestCa) -> Result<()> {
    let (secured, base_config) = (cluster.broker(1), cluster.broker(2));
    let ca_file = secured.config_path.with_extension("ca.pem");
    fs::write(&ca_file, ca.pem())?;
    let ca_file = ["--cacert", ca_file.to_str().context("path is not UTF-8")?];
    let good = ["--user", "metrics:of metrics"];
    let bad = ["--user", "metrics:of others"];
    let https = format!("https://{}/metrics", secured.http);
    let plaintext_url = format!("http://{}/metrics", secured.http);
    let no_tls_url = format!("http://{}/metrics", base_config.http);
    for (options, expected) in [
        ([&good[..], &[&*no_tls_url]].concat(), "200"),
        ([&bad[..], &[&*no_tls_url]].concat(), "401"),
        (vec![&*no_tls_url], "401"),
        ([&good[..], &[&*plaintext_url]].concat(), "403"),
        ([&good[..], &ca_file, &[&*https]].concat(), "200"),
        ([&ca_file[..], &[&*https]].concat(), "401"),
    ] {
        let (status, body) = curl(&options)?;
        ensure!(status == expected, "{options:?}: {status} {body}");
        let has_expiry = body.contains("expiry_timestamp_seconds{listener=\"peer.listener\"}");
        ensure!(has_expiry == (status == "200"), "{body}");
    }
    // Health checks need no authentication.
    let config = secured.config_path.to_str().context("path is not UTF-8")?;
    let health = dev::run(&["health", "--ready", "--config", config])?;
    ensure!(health.status.success(), "{health:?}");
    Ok(())
}
