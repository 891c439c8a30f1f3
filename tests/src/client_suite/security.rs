//! Encryption and authentication. The bootstrap port plus one serves TLS with SASL, and plus two
//! serves TLS with client certificates. The certificates are in the directory
//! `TIDELOG_TEST_CERTIFICATES`.

use super::ground::{client, fresh};
use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidelog_client::{
    Admin, ClientConfig, Consumer, ConsumerConfig, Dialect, Error, NewTopic, Producer,
    ProducerConfig, Properties, Record, Sasl, ScramHash, StartPosition, TlsConfig,
};

fn certificate_dir() -> Result<PathBuf> {
    let certificate_dir = std::env::var_os("TIDELOG_TEST_CERTIFICATES");
    Ok(certificate_dir
        .context("TIDELOG_TEST_CERTIFICATES is not set")?
        .into())
}

/// The client configuration for the listener at the bootstrap port plus `port_offset`.
fn listener(bootstrap: &str, port_offset: u16) -> Result<ClientConfig> {
    let (host, port) = bootstrap.rsplit_once(':').context("no port")?;
    let port: u16 = port.parse()?;
    Ok(client(&format!("{host}:{}", port + port_offset)))
}

/// Like [`listener`], from properties in which `DIR` stands for the directory of the certificates.
fn from_properties(
    bootstrap: &str,
    port_offset: u16,
    dialect: Dialect,
    text: &str,
) -> Result<ClientConfig> {
    let text = text.replace("DIR", &certificate_dir()?.to_string_lossy());
    let servers = listener(bootstrap, port_offset)?.bootstrap.join(",");
    Ok(Properties::parse(dialect, &text)?
        .with("bootstrap.servers", servers)
        .client()?)
}

fn trusted_tls() -> Result<TlsConfig> {
    let ca = std::fs::read(certificate_dir()?.join("ca.pem"))?;
    Ok(TlsConfig::trusting(&ca)?)
}

async fn write_and_read(config: ClientConfig) -> Result<()> {
    let topic = fresh("secure");
    let admin = Admin::new(config.clone()).await?;
    let new = NewTopic {
        name: topic.clone(),
        partitions: Some(1),
        ..NewTopic::default()
    };
    admin.create_topic(&new, false).await?;
    let producer = Producer::new(config.clone(), ProducerConfig::default()).await?;
    // More than one TLS record.
    let value = "v".repeat(100_000);
    for _ in 0..20 {
        producer
            .send(Record::new(topic.as_str(), value.clone()))
            .await?;
    }
    producer.close().await?;
    let mut consumer = Consumer::new(config, ConsumerConfig::default()).await?;
    consumer
        .assign([(topic.as_str(), 0, StartPosition::Earliest)])
        .await?;
    for _ in 0..20 {
        let record = consumer.next_record().await?;
        ensure!(record.value.as_deref() == Some(value.as_bytes()));
    }
    Ok(())
}

/// An unsigned token, accepted only by a broker that has no verification key.
fn unsigned_token(user: &str) -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let claims = format!(r#"{{"sub":"{user}","iat":{now},"exp":{}}}"#, now + 300);
    let [head, claims] = [r#"{"alg":"none"}"#, &claims].map(|part| URL_SAFE_NO_PAD.encode(part));
    format!("{head}.{claims}.")
}

/// Every mechanism, over TLS.
pub async fn every_sasl_mechanism_authenticates(bootstrap: &str) -> Result<()> {
    for sasl in [
        Sasl::plain("ann", "secret"),
        Sasl::scram(ScramHash::Sha256, "ann", "secret"),
        Sasl::scram(ScramHash::Sha512, "ann", "secret"),
        Sasl::oauth_bearer(async || Ok(unsigned_token("ann"))),
    ] {
        let config = listener(bootstrap, 1)?
            .with_tls(trusted_tls()?)
            .with_sasl(sasl.clone());
        write_and_read(config)
            .await
            .with_context(|| format!("{sasl:?}"))?;
    }
    let librdkafka = "security.protocol=sasl_ssl\nssl.ca.location=DIR/ca.pem\nsasl.mechanisms=SCRAM-SHA-512\n\
                      sasl.username=ann\nsasl.password=secret";
    write_and_read(from_properties(
        bootstrap,
        1,
        Dialect::Librdkafka,
        librdkafka,
    )?)
    .await
}

/// The error is immediate and not retriable.
pub async fn a_wrong_password_fails_immediately(bootstrap: &str) -> Result<()> {
    let started = std::time::Instant::now();
    for sasl in [
        Sasl::plain("ann", "wrong"),
        Sasl::scram(ScramHash::Sha256, "ann", "wrong"),
        Sasl::scram(ScramHash::Sha512, "nobody", "secret"),
        Sasl::oauth_bearer(async || Ok("nonsense".to_owned())),
    ] {
        let config = listener(bootstrap, 1)?
            .with_tls(trusted_tls()?)
            .with_sasl(sasl.clone());
        let error = Admin::new(config)
            .await
            .err()
            .context("authentication succeeded with invalid credentials")?;
        ensure!(
            matches!(error, Error::Authentication { .. }),
            "{sasl:?}: {error}"
        );
    }
    ensure!(
        started.elapsed() < Duration::from_secs(15),
        "{:?}",
        started.elapsed()
    );
    Ok(())
}

/// The client presents a certificate when the broker requires one, and rejects a broker whose
/// certificate has an unknown CA.
pub async fn certificates_are_presented_and_verified(bootstrap: &str) -> Result<()> {
    let certificate_dir = certificate_dir()?;
    let read = |name: &str| std::fs::read(certificate_dir.join(name));
    let (ca, chain, key) = (read("ca.pem")?, read("broker.crt")?, read("broker.key")?);
    let identity = TlsConfig::with_identity(&ca, &chain, &key)?;
    write_and_read(listener(bootstrap, 2)?.with_tls(identity)).await?;
    let java = "security.protocol=SSL\nssl.truststore.location=DIR/ca.pem\nssl.keystore.location=DIR/broker.pem";
    write_and_read(from_properties(bootstrap, 2, Dialect::Java, java)?).await?;
    // As in Java, a certificate that is itself in the truststore is trusted.
    let pinning = TlsConfig::with_identity(&chain, &chain, &key)?;
    Admin::new(listener(bootstrap, 2)?.with_tls(pinning)).await?;
    let distrusting = TlsConfig::trusting(&read("unrelated-ca.pem")?)?;
    let error = Admin::new(listener(bootstrap, 1)?.with_tls(distrusting)).await;
    let error = error.err().context("the client trusted an unknown CA")?;
    ensure!(matches!(error, Error::Authentication { .. }), "{error}");
    Ok(())
}
