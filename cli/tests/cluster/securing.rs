//! Enables authentication and ACLs on an unsecured cluster while clients write.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use tidelog_client::{
    ClientConfig, Consumer, ConsumerConfig, Producer, ProducerConfig, Record, Sasl, ScramHash,
    StartPosition,
};
use tidelog_tests::broker::Broker;
use tidelog_tests::load::Load;
use tidelog_tests::{Cluster, topics, wait};
use tokio::sync::watch;

use super::{RECOVERY_TIMEOUT, verify_topic_history};

const UNSECURED_TOPIC: &str = "before";
const SECURED_TOPIC: &str = "after";

/// The SASL listener's address. The broker's HTTP port is free on another loopback address.
fn sasl_address(broker: &Broker) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 2], broker.http.port()))
}

/// Sets the broker's listeners and super users, effective at its next start.
fn reconfigure(broker: &Broker, listeners: &str, super_users: &str) -> Result<()> {
    let file = fs::read_to_string(&broker.config_path)?;
    let is_kept = |line: &&str| {
        !["listeners", "authorizer", "super"]
            .iter()
            .any(|n| line.starts_with(n))
    };
    let mut text: Vec<&str> = file.lines().filter(is_kept).collect();
    let added = format!(
        "listeners = '{listeners}'\nsuper.users = '{super_users}'\n\
         authorizer.class.name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'\n"
    );
    text.push(&added);
    fs::write(&broker.config_path, text.join("\n")).context("a broker's settings")
}

/// An authenticated producer that writes numbers to one partition until it is stopped.
struct Writer {
    written: Arc<AtomicU64>,
    stop: watch::Sender<bool>,
    task: tokio::task::JoinHandle<Result<()>>,
}

impl Writer {
    async fn start(client: ClientConfig) -> Result<Writer> {
        let producer = Producer::new(client, ProducerConfig::default()).await?;
        let written = Arc::<AtomicU64>::default();
        let (stop, stopped) = watch::channel(false);
        let count = written.clone();
        let task = tokio::spawn(async move {
            while !*stopped.borrow() {
                let number = count.load(Ordering::Relaxed);
                let record = Record::new(SECURED_TOPIC, number.to_string()).with_partition(0);
                producer.send(record).await?.await?;
                count.store(number + 1, Ordering::Relaxed);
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
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_unsecured_cluster_is_secured_while_clients_write() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, UNSECURED_TOPIC, 2, 3).await?;
    topics::create(&cluster, SECURED_TOPIC, 1, 3).await?;
    let load = Load::start(&cluster.bootstrap(), UNSECURED_TOPIC, 2).await?;

    // Create the users, then add a SASL listener beside the plaintext one, whose clients keep all
    // permissions.
    let password = cluster.broker(1).config_path.with_extension("password");
    fs::write(&password, "of the app\n")?;
    let password = password.display().to_string();
    for user in ["app", "admin"] {
        cluster.command(&["user", "add", user, "--password-file", &password])?;
    }
    for id in 1..=3 {
        load.wait_for_acks(200, RECOVERY_TIMEOUT).await?;
        cluster.broker_mut(id).stop().await?;
        let broker = cluster.broker(id);
        let both = format!(
            "PLAINTEXT://{},SASL_PLAINTEXT://{}",
            broker.kafka,
            sasl_address(broker)
        );
        reconfigure(broker, &both, "User:admin;User:ANONYMOUS")?;
        cluster.restart(id).await?;
    }
    cluster.command(&[
        "acl",
        "add",
        "--user",
        "app",
        "--topic",
        SECURED_TOPIC,
        "--read",
        "--write",
    ])?;

    // Clients move to the SASL listener.
    let sasl_addresses: Vec<String> = cluster
        .brokers
        .iter()
        .map(|b| sasl_address(b).to_string())
        .collect();
    let app = Sasl::scram(ScramHash::Sha256, "app", "of the app");
    let client = ClientConfig::new(&sasl_addresses.join(",")).with_sasl(app);
    let writer = Writer::start(client.clone()).await?;
    writer.wait_for_progress().await?;
    let written = load.finish().await?;
    verify_topic_history(&cluster, UNSECURED_TOPIC, 2, written.history).await?;

    // Remove the plaintext listener and the anonymous super user.
    for id in 1..=3 {
        writer.wait_for_progress().await?;
        cluster.broker_mut(id).stop().await?;
        let broker = cluster.broker(id);
        let only = format!("SASL_PLAINTEXT://{}", sasl_address(broker));
        reconfigure(broker, &only, "User:admin")?;
        cluster.restart(id).await?;
    }
    writer.wait_for_progress().await?;
    writer.stop.send_replace(true);
    writer.task.await??;

    let written = writer.written.load(Ordering::Relaxed);
    let mut consumer = Consumer::new(client, ConsumerConfig::default()).await?;
    consumer
        .assign([(SECURED_TOPIC, 0, StartPosition::Earliest)])
        .await?;
    for number in 0..written {
        let record = tokio::time::timeout(RECOVERY_TIMEOUT, consumer.next_record()).await??;
        let value = record.value.context("a value")?;
        ensure!(
            value == number.to_string(),
            "read {value:?}, expected {number}"
        );
    }
    let others = tokio::net::TcpStream::connect(cluster.broker(1).kafka).await;
    ensure!(
        others.is_err(),
        "the plaintext listener still accepts connections"
    );
    Ok(())
}
