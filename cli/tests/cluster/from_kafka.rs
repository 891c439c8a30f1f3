//! Starts a broker with an Apache Kafka `server.properties` file.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tidelog_tests::broker::Broker;
use tidelog_tests::cluster::binary;
use tidelog_tests::dev;

use super::RECOVERY_TIMEOUT;

/// Runs a command and returns whether it succeeded, its standard output and its standard error.
fn run(args: &[&str]) -> Result<(bool, String, String)> {
    let output = dev::run(args)?;
    let (out, err) = (output.stdout, output.stderr);
    let (out, err) = (String::from_utf8(out)?, String::from_utf8(err)?);
    Ok((output.status.success(), out, err))
}

/// The configuration of a combined Kafka 4 broker and controller, with free ports.
fn server_properties(broker: &Broker) -> String {
    let (clients, controllers) = (broker.kafka.port(), broker.peer.port());
    format!(
        "# a node\nprocess.roles=broker,controller\nnode.id=1\n\
         controller.quorum.bootstrap.servers=localhost:{controllers}\n\
         listeners=PLAINTEXT://127.0.0.1:{clients},CONTROLLER://127.0.0.1:{controllers}\n\
         advertised.listeners=PLAINTEXT://localhost:{clients},CONTROLLER://a:{controllers}\n\
         controller.listener.names=CONTROLLER\nsocket.send.buffer.bytes=102400\n\
         replica.fetch.max.bytes=1048576\nlog.dirs={}\nnum.partitions : 2\n\
         offsets.topic.replication.factor=1\nlog.retention.hours=\\\n    168\nhttp.listener={}\n",
        broker.data_dir.display(),
        broker.http
    )
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a path in UTF-8")
}

#[slow("run by .ci/run slow")]
#[test]
fn the_check_warns_of_two_replicas() -> Result<()> {
    let dir = TempDir::with_prefix("tidelog-from-kafka-")?;
    let file = dir.path().join("server.properties");
    for replicas in 1..=3 {
        let broker = server_properties(&Broker::new(1, dir.path(), [9092, 9093, 9094]));
        fs::write(
            &file,
            format!("{broker}default.replication.factor={replicas}\n"),
        )?;
        let (is_valid, _, stderr) = run(&["config", "check", text(&file)?])?;
        ensure!(
            is_valid && stderr.contains("a majority") == (replicas == 2),
            "{stderr}"
        );
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_config_file_starts_a_working_broker() -> Result<()> {
    let dir = TempDir::with_prefix("tidelog-from-kafka-")?;
    let port = dev::free_base_port()?;
    let mut broker = Broker::new(1, dir.path(), [port, port + 100, port + 200]);
    broker.config_path = dir.path().join("server.properties");
    fs::write(&broker.config_path, server_properties(&broker))?;
    let config = broker.config_path.clone();
    let config = text(&config)?;

    let (is_valid, translated, stderr) = run(&["config", "check", config])?;
    ensure!(is_valid, "{stderr}");
    for line in [
        "broker.id = 1",
        "peer.listener = 127.0.0.1:",
        "num.partitions = 2",
    ] {
        ensure!(translated.contains(line), "no {line}: {translated}");
    }

    // Kafka's data is neither read nor modified.
    fs::create_dir(&broker.data_dir)?;
    let kafka_meta = broker.data_dir.join("meta.properties");
    fs::write(&kafka_meta, "version=1\nnode.id=1\n")?;
    for args in [
        &["start", "--config", config][..],
        &[
            "dev",
            "--data",
            text(&broker.data_dir)?,
            "--base-port",
            &port.to_string(),
        ],
    ] {
        let (started, _, stderr) = run(args)?;
        ensure!(
            !started && stderr.contains("MirrorMaker 2"),
            "{args:?}: {stderr}"
        );
    }
    ensure!(
        fs::read_dir(&broker.data_dir)?.count() == 1,
        "a file was written to Kafka's data directory"
    );
    fs::remove_file(kafka_meta)?;

    broker.start(binary()?)?;
    broker.wait_ready(RECOVERY_TIMEOUT).await?;
    let log = broker.log()?;
    let ignored = "replica.fetch.max.bytes";
    ensure!(log.matches(ignored).count() == 1, "{log}");

    let bootstrap = broker.kafka.to_string();
    let (written, _, stderr) = run(&["produce", "orders", "one", "--bootstrap", &bootstrap])?;
    ensure!(written, "{stderr}");
    let (read, records, stderr) = run(&[
        "consume",
        "orders",
        "--from-beginning",
        "--bootstrap",
        &bootstrap,
    ])?;
    ensure!(read && records == "one\n", "{records}{stderr}");
    let (_, topic, _) = run(&[
        "topic",
        "describe",
        "orders",
        "--output",
        "json",
        "--bootstrap",
        &bootstrap,
    ])?;
    ensure!(
        topic.contains("\"partition\":1"),
        "not two partitions: {topic}"
    );
    broker.stop().await
}
