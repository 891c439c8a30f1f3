//! Rolling migration of inter-broker traffic from plaintext to TLS, and password-protected metrics.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tidelog_test_certificates::{Authority, Certified};
use tidelog_tests::broker::{Broker, http_status};
use tidelog_tests::load::Load;
use tidelog_tests::{BrokerId, Cluster, dev, topics, wait};

use super::{RECOVERY_LIMIT, judge};

const TOPIC: &str = "encrypted-copies";
const PARTITIONS: i32 = 3;

pub(super) fn keystore(broker: &Broker) -> PathBuf {
    broker.config_path.with_extension("pem")
}

/// Writes the original settings `base_config` plus TLS settings. They take effect at the broker's
/// next start.
pub(super) fn set(
    broker: &Broker,
    plain: &str,
    peer_tls: &str,
    authority: &Authority,
) -> Result<()> {
    let settings = format!(
        "{plain}peer.tls = '{peer_tls}'\n\
         peer.ssl.keystore.type = 'PEM'\n\
         peer.ssl.keystore.location = '{}'\n\
         ssl.truststore.type = 'PEM'\n\
         ssl.truststore.certificates = '''{}'''\n\
         http.password = 'of metrics'\n",
        keystore(broker).display(),
        authority.pem()
    );
    // Broker 1 serves metrics over HTTPS only.
    let by_https = "http.tls = true\n\
                    http.ssl.keystore.type = 'PEM'\n\
                    http.ssl.keystore.location = ";
    let settings = match broker.id {
        1 => format!("{settings}{by_https}'{}'\n", keystore(broker).display()),
        _ => settings,
    };
    fs::write(&broker.config_path, settings).context("cannot write the broker configuration")
}

/// Counts the lines of the broker's log that contain `text`.
fn told(broker: &Broker, words: &str) -> Result<usize> {
    let log = fs::read_to_string(&broker.log_path)?;
    Ok(log.lines().filter(|line| line.contains(words)).count())
}

pub(super) async fn tells(broker: &Broker, words: &str) -> Result<()> {
    let what = format!("broker {} logs: {words}", broker.id);
    wait::until(&what, RECOVERY_LIMIT, async || {
        Ok((told(broker, words)? > 0).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_change_to_tls_one_by_one_under_load() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let authority = Authority::new("CA")?;
    let files = cluster.brokers.iter().map(|broker| {
        fs::write(keystore(broker), authority.certify("broker")?.keystore())?;
        Ok(fs::read_to_string(&broker.config_path)?)
    });
    let files = files.collect::<Result<Vec<String>>>()?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    for peer_tls in ["accept", "connect", "require"] {
        for (id, plain) in (1..).zip(&files) {
            load.progress(100, RECOVERY_LIMIT).await?;
            cluster.broker_mut(id).stop().await?;
            set(cluster.broker(id), plain, peer_tls, &authority)?;
            cluster.restart(id).await?;
        }
    }
    load.progress(300, RECOVERY_LIMIT).await?;
    metrics_take_a_password(&cluster, &authority)?;
    wrong_certificates_are_told_once(&mut cluster, &authority).await?;

    load.progress(300, RECOVERY_LIMIT).await?;
    cluster.broker_mut(2).kill()?;
    load.progress(300, RECOVERY_LIMIT).await?;
    cluster.restart(2).await?;
    load.progress(300, RECOVERY_LIMIT).await?;
    let written = load.finish().await?;
    judge(&cluster, TOPIC, PARTITIONS, written.history).await?;
    Ok(())
}

/// Broker 3 is given invalid certificates, then recovers without a restart once it has a valid one.
async fn wrong_certificates_are_told_once(
    cluster: &mut Cluster,
    authority: &Authority,
) -> Result<()> {
    const BAD: BrokerId = 3;
    let client = authority.certify_hosts("ann", 2020..2090, &[])?;
    let expired = authority.certify_for("broker", 2020..2021)?;
    let write = |cluster: &Cluster, own: &Certified| {
        fs::write(keystore(cluster.broker(BAD)), own.keystore())
    };
    cluster.broker_mut(BAD).stop().await?;
    write(cluster, &client)?;
    cluster.start_one(BAD)?;
    let of_client = "its certificate names no host, where no broker is known";
    tells(cluster.broker(1), of_client).await?;
    tells(cluster.broker(BAD), of_client).await?;
    tells(cluster.broker(1), "its certificate is not for 127.0.0.1").await?;
    ensure!(http_status(cluster.broker(BAD).http, "/readyz").await? == 503);

    cluster.broker_mut(BAD).kill()?;
    write(cluster, &expired)?;
    cluster.start_one(BAD)?;
    tells(
        cluster.broker(1),
        "its certificate has expired; its certificate is for",
    )
    .await?;
    tells(
        cluster.broker(BAD),
        "does not take the certificate of this broker",
    )
    .await?;

    write(cluster, &authority.certify("broker")?)?;
    cluster.broker_mut(BAD).wait_ready(RECOVERY_LIMIT).await?;
    let times = told(cluster.broker(1), of_client)?;
    ensure!(times <= 2, "logged {times} times");
    Ok(())
}

/// Runs curl with `options`, and returns the HTTP status and body.
fn curl(options: &[&str]) -> Result<(String, String)> {
    let asked = [
        "--silent",
        "--max-time",
        "20",
        "--write-out",
        "\n%{http_code}",
    ];
    let output = Command::new("curl").args(asked).args(options).output();
    let printed = String::from_utf8(output.context("curl")?.stdout)?;
    let (body, status) = printed
        .rsplit_once('\n')
        .context("no status in the curl output")?;
    Ok((status.to_owned(), body.to_owned()))
}

fn metrics_take_a_password(cluster: &Cluster, authority: &Authority) -> Result<()> {
    let (secured, plain) = (cluster.broker(1), cluster.broker(2));
    let authorities = secured.config_path.with_extension("ca.pem");
    fs::write(&authorities, authority.pem())?;
    let authorities = [
        "--cacert",
        authorities.to_str().context("path is not UTF-8")?,
    ];
    let good = ["--user", "metrics:of metrics"];
    let bad = ["--user", "metrics:of others"];
    let by_https = format!("https://{}/metrics", secured.http);
    let in_plain = format!("http://{}/metrics", secured.http);
    let without = format!("http://{}/metrics", plain.http);
    for (options, expected) in [
        ([&good[..], &[&*without]].concat(), "200"),
        ([&bad[..], &[&*without]].concat(), "401"),
        (vec![&*without], "401"),
        ([&good[..], &[&*in_plain]].concat(), "403"),
        ([&good[..], &authorities, &[&*by_https]].concat(), "200"),
        ([&authorities[..], &[&*by_https]].concat(), "401"),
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
