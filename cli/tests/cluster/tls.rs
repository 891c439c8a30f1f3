//! TLS listeners alongside plaintext ones, with certificate rotation.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::MetadataRequest;
use tidelog_client::{ClientConfig, Producer, ProducerConfig, Record, TlsConfig};
use tidelog_test_certificates::{CertifiedKeyPem, TestCa};
use tidelog_tests::broker::{Broker, http_get};
use tidelog_tests::cluster::binary;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, read, topics, wait};

use super::RECOVERY_TIMEOUT;

const TOPIC: &str = "encrypted";
const PARTITIONS: i32 = 3;
/// Unix time in seconds.
const NEW_YEAR_2080: i64 = 3_471_292_800;
const EXPIRY: &str = "tidelog_tls_certificate_expiry_timestamp_seconds{listener=\"SSL\"} ";

fn keystore(broker: &Broker) -> PathBuf {
    broker.config_path.with_extension("pem")
}

/// Adds a mutual TLS listener, which takes effect at the broker's next start.
fn add_listener(broker: &Broker, port: u16, ca: &TestCa) -> Result<SocketAddr> {
    let encrypted = SocketAddr::from(([127, 0, 0, 2], port));
    let identity = ca.certify(&format!("broker-{}", broker.id))?;
    fs::write(keystore(broker), identity.keystore())?;
    let ca_pem = ca.pem();
    let file = fs::read_to_string(&broker.config_path)?;
    let before = format!("listeners = \"{}\"\n", broker.kafka);
    ensure!(file.contains(&before), "{file}");
    let after = format!(
        "listeners = 'PLAINTEXT://{},SSL://{encrypted}'\n\
         listener.name.ssl.ssl.keystore.location = '{}'\n\
         ssl.keystore.type = 'PEM'\n\
         ssl.truststore.type = 'PEM'\n\
         ssl.truststore.certificates = '''{ca_pem}'''\n\
         ssl.client.auth = 'required'\n\
         ssl.principal.mapping.rules = 'RULE:^CN=([a-z]+),.*$/$1/'\n",
        broker.kafka,
        keystore(broker).display()
    );
    fs::write(&broker.config_path, file.replace(&before, &after))?;
    Ok(encrypted)
}

/// Produces numbers until it is stopped.
struct Writer {
    written: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<Result<()>>,
}

impl Writer {
    async fn start(client: ClientConfig) -> Result<Writer> {
        let producer = Producer::new(client, ProducerConfig::default()).await?;
        let (written, stop) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let (count, is_stopped) = (written.clone(), stop.clone());
        let task = tokio::spawn(async move {
            while !is_stopped.load(Ordering::Relaxed) {
                let deliveries = (0..9).map(|n| producer.send(Record::new(TOPIC, n.to_string())));
                for delivery in deliveries {
                    delivery.await?.await?;
                    count.fetch_add(1, Ordering::Relaxed);
                }
            }
            Ok(producer.close().await?)
        });
        Ok(Writer {
            written,
            stop,
            task,
        })
    }

    async fn wait_for_progress(&self) -> Result<()> {
        let target = self.written.load(Ordering::Relaxed) + 50;
        wait::until("50 more records", RECOVERY_TIMEOUT, async || {
            ensure!(!self.task.is_finished(), "the writer has failed");
            Ok((self.written.load(Ordering::Relaxed) >= target).then_some(()))
        })
        .await
    }

    async fn finish(self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await??;
        Ok(self.written.load(Ordering::Relaxed))
    }
}

async fn expiry(broker: &Broker) -> Result<i64> {
    let (_, metrics) = http_get(broker.http, "/metrics").await?;
    let line = metrics.lines().find_map(|line| line.strip_prefix(EXPIRY));
    Ok(line.context("no expiry in the metrics")?.parse()?)
}

fn tls(ca_pem: &str, identity: &CertifiedKeyPem) -> Result<TlsConfig> {
    let parts = [ca_pem, &identity.certificate, &identity.key].map(str::as_bytes);
    Ok(TlsConfig::with_identity(parts[0], parts[1], parts[2])?)
}

/// Runs `tidelog` with a TLS profile for the bootstrap addresses `encrypted`.
fn run_with_profile(
    cluster: &Cluster,
    encrypted: &str,
    identity: &CertifiedKeyPem,
    args: &[&str],
) -> Result<Output> {
    let dir = cluster
        .broker(1)
        .config_path
        .parent()
        .context("the config path has no parent")?;
    let file = |name: &str, text: &str| -> Result<String> {
        fs::write(dir.join(name), text)?;
        Ok(dir.join(name).display().to_string())
    };
    let ca_pem = fs::read_to_string(dir.join("ca.pem"))?;
    let profile = format!(
        "[profiles.tls]\nbootstrap = '{encrypted}'\n\
         tls = {{ authorities = '{}', certificate = '{}', key = '{}' }}\n",
        file("authorities.pem", &ca_pem)?,
        file("own.pem", &identity.certificate)?,
        file("own.key", &identity.key)?,
    );
    Ok(Command::new(binary()?)
        .args(args)
        .args(["--profile", "tls"])
        .env("TIDELOG_PROFILES", file("profiles.toml", &profile)?)
        .stdin(Stdio::null())
        .output()?)
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn tls_listeners_survive_certificate_rotation_and_a_killed_broker() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let (ca, next) = (TestCa::new("CA")?, TestCa::new("Next CA")?);
    let ann = ca.certify("ann")?;
    let ports: Vec<u16> = cluster.brokers.iter().map(|b| b.kafka.port()).collect();
    let mut encrypted = Vec::new();
    for (broker, port) in cluster.brokers.iter_mut().zip(ports.iter().cycle().skip(1)) {
        broker.kill()?;
        encrypted.push(add_listener(broker, *port, &ca)?);
    }
    cluster.start_all().await?;
    let bootstrap: Vec<String> = encrypted.iter().map(ToString::to_string).collect();
    let bootstrap = bootstrap.join(",");
    let both = ca.pem() + &next.pem();
    let client = ClientConfig::new(&bootstrap).with_tls(tls(&both, &ann)?);
    let writer = Writer::start(client).await?;
    writer.wait_for_progress().await?;

    // Rotate the brokers' certificates to another CA while one broker is down.
    cluster.broker_mut(3).kill()?;
    for broker in &cluster.brokers {
        let new = next.certify_for("broker", 2020..2080)?;
        fs::write(keystore(broker), new.keystore())?;
    }
    for id in [1, 2] {
        wait::until("the new certificate", RECOVERY_TIMEOUT, async || {
            Ok((expiry(cluster.broker(id)).await? == NEW_YEAR_2080).then_some(()))
        })
        .await?;
    }
    writer.wait_for_progress().await?;
    cluster.restart(3).await?;
    writer.wait_for_progress().await?;
    let only_next = ClientConfig::new(&bootstrap).with_tls(tls(&next.pem(), &ann)?);
    let second = Writer::start(only_next).await?;
    second.wait_for_progress().await?;
    let written = writer.finish().await? + second.finish().await?;

    // All records are visible through the plaintext listener.
    let mut found = 0;
    for partition in 0..PARTITIONS {
        found += wait::until("the end offset", RECOVERY_TIMEOUT, async || {
            let leader = topics::leader_of(&cluster, TOPIC, partition).await?;
            let address = cluster.broker(leader).kafka;
            Ok(Some(
                read::leader_end_offset(address, TOPIC, partition).await?,
            ))
        })
        .await?;
    }
    ensure!(found == i64::try_from(written)?, "{found} of {written}");

    let dir = cluster
        .broker(1)
        .config_path
        .parent()
        .context("the config path has no parent")?;
    fs::write(dir.join("ca.pem"), next.pem())?;
    let listed = run_with_profile(&cluster, &bootstrap, &ann, &["topic", "list"])?;
    let printed = String::from_utf8(listed.stdout)?;
    ensure!(
        listed.status.success() && printed.contains(TOPIC),
        "{printed}"
    );
    invalid_clients_are_rejected(&cluster, &ca, encrypted[0]).await
}

/// Each rejection is logged once.
async fn invalid_clients_are_rejected(
    cluster: &Cluster,
    ca: &TestCa,
    encrypted: SocketAddr,
) -> Result<()> {
    let mut plain = Wire::connect(encrypted).await?;
    ensure!(plain.call(&MetadataRequest::default(), 12).await.is_err());
    let expired = ca.certify_for("late", 2020..2021)?;
    let unmapped = ca.certify("Robot-7")?;
    for client in [&expired, &unmapped] {
        let rejected =
            run_with_profile(cluster, &encrypted.to_string(), client, &["topic", "list"])?;
        let stderr = String::from_utf8_lossy(&rejected.stderr);
        ensure!(
            stderr.contains("rejected the client certificate"),
            "{stderr}"
        );
    }
    let ann = ca.certify("ann")?;
    let plain_port = cluster.broker(1).kafka.to_string();
    let rejected = run_with_profile(cluster, &plain_port, &ann, &["topic", "list"])?;
    let stderr = String::from_utf8_lossy(&rejected.stderr);
    ensure!(
        stderr.contains("use the port of a TLS listener"),
        "{stderr}"
    );
    let broker = cluster.broker(1);
    for reason in [
        "the client does not use TLS, which this listener requires",
        "the certificate's subject is CN=late,O=Tests",
        "no principal mapping rule matches the certificate's subject; \
         the certificate's subject is CN=Robot-7,O=Tests",
        "the client uses TLS, but this listener is plaintext",
    ] {
        broker.wait_for_log(reason).await?;
    }
    Ok(())
}
