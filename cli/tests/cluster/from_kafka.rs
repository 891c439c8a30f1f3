//! Starts a broker with an Apache Kafka `server.properties` file.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tidelog_tests::broker::Broker;
use tidelog_tests::cluster::binary;
use tidelog_tests::dev;

use super::RECOVERY_LIMIT;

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

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_kafkas_starts_a_broker_that_serves() -> Result<()> {
    let dir = TempDir::with_prefix("tidelog-from-kafka-")?;
    let port = dev::free_base_port()?;
    let mut broker = Broker::new(1, dir.path(), [port, port + 100, port + 200]);
    broker.config_path = dir.path().join("server.properties");
    fs::write(&broker.config_path, server_properties(&broker))?;
    let config = broker.config_path.clone();
    let config = text(&config)?;

    let (is_right, became, said) = run(&["config", "check", config])?;
    ensure!(is_right, "{said}");
    for line in [
        "broker.id = 1",
        "peer.listener = 127.0.0.1:",
        "num.partitions = 2",
    ] {
        ensure!(became.contains(line), "no {line}: {became}");
    }

    // Kafka's data is neither read nor modified.
    fs::create_dir(&broker.data_dir)?;
    let kafkas = broker.data_dir.join("meta.properties");
    fs::write(&kafkas, "version=1\nnode.id=1\n")?;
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
        let (started, _, said) = run(args)?;
        ensure!(
            !started && said.contains("MirrorMaker 2"),
            "{args:?}: {said}"
        );
    }
    ensure!(
        fs::read_dir(&broker.data_dir)?.count() == 1,
        "a file was written to Kafka's data directory"
    );
    fs::remove_file(kafkas)?;

    broker.start(binary()?)?;
    broker.wait_ready(RECOVERY_LIMIT).await?;
    let log = fs::read_to_string(&broker.log_path)?;
    let left_out = "replica.fetch.max.bytes, socket.send.buffer.bytes";
    ensure!(log.matches(left_out).count() == 1, "{log}");

    let at = broker.kafka.to_string();
    let (written, _, said) = run(&["produce", "orders", "one", "--bootstrap", &at])?;
    ensure!(written, "{said}");
    let (read, records, said) =
        run(&["consume", "orders", "--from-beginning", "--bootstrap", &at])?;
    ensure!(read && records == "one\n", "{records}{said}");
    let (_, topic, _) = run(&[
        "topic",
        "describe",
        "orders",
        "--output",
        "json",
        "--bootstrap",
        &at,
    ])?;
    ensure!(
        topic.contains("\"partition\":1"),
        "not two partitions: {topic}"
    );
    broker.stop().await
}
