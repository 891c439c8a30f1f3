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
use tidelog_test_certificates::{Authority, Certified};
use tidelog_tests::broker::{Broker, http_get};
use tidelog_tests::cluster::binary;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, read, topics, wait};

use super::RECOVERY_LIMIT;

const TOPIC: &str = "encrypted";
const PARTITIONS: i32 = 3;
/// Unix time in seconds.
const NEW_YEAR_2080: i64 = 3_471_292_800;
const EXPIRY: &str = "tidelog_tls_certificate_expiry_timestamp_seconds{listener=\"SSL\"} ";

fn keystore(broker: &Broker) -> PathBuf {
    broker.config_path.with_extension("pem")
}

/// Adds a mutual TLS listener, which takes effect at the broker's next start.
fn add_listener(broker: &Broker, port: u16, authority: &Authority) -> Result<SocketAddr> {
    let encrypted = SocketAddr::from(([127, 0, 0, 2], port));
    let own = authority.certify(&format!("broker-{}", broker.id))?;
    fs::write(keystore(broker), own.keystore())?;
    let authorities = authority.pem();
    let file = fs::read_to_string(&broker.config_path)?;
    let before = format!("listeners = \"{}\"\n", broker.kafka);
    ensure!(file.contains(&before), "{file}");
    let after = format!(
        "listeners = 'PLAINTEXT://{},SSL://{encrypted}'\n\
         listener.name.ssl.ssl.keystore.location = '{}'\n\
         ssl.keystore.type = 'PEM'\n\
         ssl.truststore.type = 'PEM'\n\
         ssl.truststore.certificates = '''{authorities}'''\n\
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
        let (count, is_over) = (written.clone(), stop.clone());
        let task = tokio::spawn(async move {
            while !is_over.load(Ordering::Relaxed) {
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

    async fn goes_on(&self) -> Result<()> {
        let wanted = self.written.load(Ordering::Relaxed) + 50;
        wait::until("50 more records", RECOVERY_LIMIT, async || {
            ensure!(!self.task.is_finished(), "the writer has failed");
            Ok((self.written.load(Ordering::Relaxed) >= wanted).then_some(()))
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

fn tls(authorities: &str, own: &Certified) -> Result<TlsConfig> {
    let parts = [authorities, &own.certificate, &own.key].map(str::as_bytes);
    Ok(TlsConfig::with_identity(parts[0], parts[1], parts[2])?)
}

/// Runs `tidelog` with a TLS profile for the bootstrap addresses `encrypted`.
fn by_profile(
    cluster: &Cluster,
    encrypted: &str,
    own: &Certified,
    args: &[&str],
) -> Result<Output> {
    let folder = cluster
        .broker(1)
        .config_path
        .parent()
        .context("the config path has no parent")?;
    let file = |name: &str, text: &str| -> Result<String> {
        fs::write(folder.join(name), text)?;
        Ok(folder.join(name).display().to_string())
    };
    let authorities = fs::read_to_string(folder.join("ca.pem"))?;
    let profile = format!(
        "[profiles.tls]\nbootstrap = '{encrypted}'\n\
         tls = {{ authorities = '{}', certificate = '{}', key = '{}' }}\n",
        file("authorities.pem", &authorities)?,
        file("own.pem", &own.certificate)?,
        file("own.key", &own.key)?,
    );
    Ok(Command::new(binary()?)
        .args(args)
        .args(["--profile", "tls"])
        .env("TIDELOG_PROFILES", file("profiles.toml", &profile)?)
        .stdin(Stdio::null())
        .output()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_listeners_go_on_through_new_certificates_and_a_killed_broker() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let (authority, next) = (Authority::new("CA")?, Authority::new("Next CA")?);
    let ann = authority.certify("ann")?;
    let ports: Vec<u16> = cluster.brokers.iter().map(|b| b.kafka.port()).collect();
    let mut encrypted = Vec::new();
    for (broker, port) in cluster.brokers.iter_mut().zip(ports.iter().cycle().skip(1)) {
        broker.kill()?;
        encrypted.push(add_listener(broker, *port, &authority)?);
    }
    cluster.start_all().await?;
    let bootstrap: Vec<String> = encrypted.iter().map(ToString::to_string).collect();
    let bootstrap = bootstrap.join(",");
    let both = authority.pem() + &next.pem();
    let client = ClientConfig::new(&bootstrap).with_tls(tls(&both, &ann)?);
    let writer = Writer::start(client).await?;
    writer.goes_on().await?;

    // Rotate the brokers' certificates to another CA while one broker is down.
    cluster.broker_mut(3).kill()?;
    for broker in &cluster.brokers {
        let new = next.certify_for("broker", 2020..2080)?;
        fs::write(keystore(broker), new.keystore())?;
    }
    for id in [1, 2] {
        wait::until("the new certificate", RECOVERY_LIMIT, async || {
            Ok((expiry(cluster.broker(id)).await? == NEW_YEAR_2080).then_some(()))
        })
        .await?;
    }
    writer.goes_on().await?;
    cluster.restart(3).await?;
    writer.goes_on().await?;
    let only_next = ClientConfig::new(&bootstrap).with_tls(tls(&next.pem(), &ann)?);
    let second = Writer::start(only_next).await?;
    second.goes_on().await?;
    let written = writer.finish().await? + second.finish().await?;

    // All records are visible through the plaintext listener.
    let mut found = 0;
    for partition in 0..PARTITIONS {
        found += wait::until("the end offset", RECOVERY_LIMIT, async || {
            let leader = topics::leader_of(&cluster, TOPIC, partition).await?;
            let at = cluster.broker(leader).kafka;
            Ok(Some(read::leaders_end_offset(at, TOPIC, partition).await?))
        })
        .await?;
    }
    ensure!(found == i64::try_from(written)?, "{found} of {written}");

    let folder = cluster
        .broker(1)
        .config_path
        .parent()
        .context("the config path has no parent")?;
    fs::write(folder.join("ca.pem"), next.pem())?;
    let listed = by_profile(&cluster, &bootstrap, &ann, &["topic", "list"])?;
    let printed = String::from_utf8(listed.stdout)?;
    ensure!(
        listed.status.success() && printed.contains(TOPIC),
        "{printed}"
    );
    wrong_clients_are_refused(&cluster, &authority, encrypted[0]).await
}

/// Each rejection is logged once.
async fn wrong_clients_are_refused(
    cluster: &Cluster,
    authority: &Authority,
    encrypted: SocketAddr,
) -> Result<()> {
    let mut plain = Wire::connect(encrypted).await?;
    ensure!(plain.call(&MetadataRequest::default(), 12).await.is_err());
    let expired = authority.certify_for("late", 2020..2021)?;
    let nobody = authority.certify("Robot-7")?;
    for client in [&expired, &nobody] {
        let refused = by_profile(cluster, &encrypted.to_string(), client, &["topic", "list"])?;
        let told = String::from_utf8_lossy(&refused.stderr);
        ensure!(
            told.contains("refuses the certificate of the profile"),
            "{told}"
        );
    }
    let ann = authority.certify("ann")?;
    let plain_port = cluster.broker(1).kafka.to_string();
    let refused = by_profile(cluster, &plain_port, &ann, &["topic", "list"])?;
    let told = String::from_utf8_lossy(&refused.stderr);
    ensure!(
        told.contains("name the port of a listener that does"),
        "{told}"
    );
    let broker = cluster.broker(1);
    for reason in [
        "it does not speak TLS, which it has to here",
        "its certificate is for CN=late,O=Tests",
        "no rule makes a user of its name; its certificate is for CN=Robot-7,O=Tests",
        "it speaks TLS, and this listener does not",
    ] {
        wait::until(reason, RECOVERY_LIMIT, async || {
            let log = fs::read_to_string(&broker.log_path)?;
            Ok(log.contains(reason).then_some(()))
        })
        .await?;
    }
    Ok(())
}
