//! Half-secured settings stop a start, as `config check` predicts.

use super::{AUTHORIZER, cluster, run};
use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tidelog_tests::cluster::{binary, free_port, previous_binary};
use tidelog_tests::{Cluster, ClusterOptions, dev};

/// Returns the errors of `config check`, if it fails.
fn check(file: &Path) -> Result<Option<String>> {
    let output = dev::run(&["config", "check", &file.to_string_lossy()])?;
    let errors = String::from_utf8(output.stderr)?;
    Ok((!output.status.success()).then_some(errors))
}

#[test]
fn config_check_refuses_each_unsafe_choice_until_it_is_named() -> Result<()> {
    const SASL: &str = "listeners = 'SASL_PLAINTEXT://127.0.0.1:9092'\n";
    const TOKENS: &str =
        "sasl.enabled.mechanisms = 'OAUTHBEARER'\nsasl.oauthbearer.jwks.endpoint.url";
    let authorizer = &*format!("{} = '{}'", AUTHORIZER.0, AUTHORIZER.1);
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("broker.toml");
    // The settings that are refused, what replaces `REMEDY` in them, and a part of the error.
    for (settings, remedy, expected) in [
        (
            format!("{SASL}peer.listener = '0.0.0.0:9192'\nREMEDY"),
            "peer.tls = 'off'",
            "peer.tls = \"require\"",
        ),
        (
            format!("{SASL}redis.listeners = 'REMEDY0.0.0.0:6379'"),
            "PLAINTEXT://",
            "0.0.0.0:6379 in redis.listeners",
        ),
        (
            "listeners = 'REMEDY:9092'\namqp.listeners = 'SASL_PLAINTEXT://:5672'".to_owned(),
            "PLAINTEXT://",
            "0.0.0.0:9092 in listeners",
        ),
        (
            format!("{SASL}{TOKENS} = 'https://id.example/keys'\nREMEDY"),
            "sasl.oauthbearer.allow.unverified.issuer = true",
            "sasl.oauthbearer.expected.issuer",
        ),
        (
            format!(
                "{SASL}{TOKENS} = 'http://id.example/keys'\n\
                 sasl.oauthbearer.expected.issuer = 'acme'\nREMEDY"
            ),
            "sasl.oauthbearer.allow.unencrypted.keys = true",
            "https://",
        ),
        (
            "mqtt.client.id.acls = true\nREMEDY".to_owned(),
            authorizer,
            "mqtt.client.id.acls",
        ),
        (
            format!(
                "{SASL}mqtt.listeners = 'SASL_PLAINTEXT://:1883'\n\
                 mqtt.routes = 'd/{{user}}/#=devices'\nREMEDY"
            ),
            authorizer,
            "the topic devices",
        ),
    ] {
        fs::write(&file, settings.replace("REMEDY", ""))?;
        let errors = check(&file)?.unwrap_or_default();
        ensure!(errors.contains(expected), "{settings}: {errors:?}");
        fs::write(&file, settings.replace("REMEDY", remedy))?;
        assert_eq!(check(&file)?, None, "{settings}");
    }
    let mut in_container = Command::new(binary()?);
    in_container.args(["config", "check", "--env"]).envs([
        ("TIDELOG_LISTENERS", "SASL_PLAINTEXT://:9092"),
        ("TIDELOG_PEER_LISTENER", "0.0.0.0:9192"),
    ]);
    let errors = String::from_utf8(in_container.output()?.stderr)?;
    ensure!(errors.contains("peer.tls"), "{errors}");
    Ok(())
}

#[test]
fn config_check_validates_the_front_ends_without_their_files() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("broker.toml");
    fs::write(&file, "mqtt.routes = 'd/{usr}/#=devices'")?;
    let errors = check(&file)?.unwrap_or_default();
    ensure!(errors.contains("mqtt.routes"), "{errors}");
    let missing = dir.path().join("missing.pem");
    let link = "link.source.old.bootstrap.servers = '127.0.0.1:1'\n\
                link.source.old.security.protocol = 'SSL'\n\
                link.source.old.ssl.truststore.type = 'PEM'\n\
                link.source.old.ssl.truststore.location";
    for setting in ["sns.signing.location", link] {
        fs::write(&file, format!("{setting} = '{}'", missing.display()))?;
        assert_eq!(check(&file)?, None, "{setting}");
    }
    Ok(())
}

fn contents(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        match path.is_dir() {
            true => files.extend(contents(&path)?),
            false => files.extend([(path.clone(), fs::read(path)?)]),
        }
    }
    Ok(files)
}

/// Kills broker 1, and lets the current binary refuse a setting that the latest release accepts.
async fn refuse_start(cluster: &mut Cluster) -> Result<()> {
    run(cluster, "topic create orders")?;
    run(cluster, "produce orders kept")?;
    let broker = cluster.broker_mut(1);
    broker.kill()?;
    let settings = format!(
        "amqp.listeners = 'SASL_PLAINTEXT://127.0.0.1:{}'\nsasl.enabled.mechanisms = 'OAUTHBEARER'\n\
         sasl.oauthbearer.jwks.endpoint.url = 'http://{}/no-keys'\n",
        free_port()?,
        broker.http
    );
    fs::write(
        &broker.config_path,
        fs::read_to_string(&broker.config_path)? + &settings,
    )?;
    let before = contents(&broker.data_dir)?;
    broker.start(binary()?)?;
    let log = broker.wait_for_failed_exit().await?;
    let refusal = log.trim().trim_start_matches("tidelog: ");
    let predicted = check(&broker.config_path)?.unwrap_or_default();
    ensure!(refusal.contains("expected.issuer"), "{log}");
    ensure!(predicted.contains(refusal), "{predicted}\n{log}");
    ensure!(
        contents(&broker.data_dir)? == before,
        "the directory has changed"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_start_changes_no_file() -> Result<()> {
    refuse_start(&mut cluster(1, &[]).await?).await
}

#[slow("needs an older release; run by .ci/full upgrades")]
#[tokio::test(flavor = "multi_thread")]
async fn the_release_opens_a_directory_after_a_refused_upgrade() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        previous: Some(10),
        ..ClusterOptions::default()
    })
    .await?;
    refuse_start(&mut cluster).await?;
    cluster.use_binary(&previous_binary(10)?);
    cluster.restart(1).await?;
    assert_eq!(run(&cluster, "consume orders")?, "kept\n");
    Ok(())
}
