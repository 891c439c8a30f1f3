//! What the Rust client's documentation promises about its settings and errors, against a broker.

use crate::RECOVERY_TIMEOUT;
use crate::tool_requests::wait_for_group_config;
use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::json;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidelog_client::{
    Admin, ClientConfig, CommittedOffset, ConfigChange, ConfigResource, Consumer, ConsumerConfig,
    ErrorKind, GroupConfig, Isolation, Producer, ProducerConfig, Record, RetryPolicy, Sasl,
    ScramHash, ShareConfig, ShareConsumer, StartPosition, TlsConfig, TokenSource, TopicPartition,
};
use tidelog_test_certificates::TestCa;
use tidelog_tests::broker::http_get;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};
use tokio::time::timeout;

async fn start(settings: &[(&str, &str)]) -> Result<Cluster> {
    let quoted = settings
        .iter()
        .map(|(name, value)| ((*name).to_owned(), format!("'{value}'")));
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: quoted.collect(),
        ..ClusterOptions::default()
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn settings_have_their_documented_effects() -> Result<()> {
    let cluster = &start(&[
        ("offsets.retention.check.interval.ms", "200"),
        ("offsets.topic.num.partitions", "1"),
        ("group.initial.rebalance.delay.ms", "0"),
    ])
    .await?;
    let client = &client(&cluster.bootstrap());
    for topic in ["late", "open", "kept", "sized", "strict", "never"] {
        topics::create(cluster, topic, 1, 1).await?;
    }
    let all = async {
        tokio::try_join!(
            Box::pin(a_transaction_ends_at_its_timeout(client)),
            Box::pin(a_group_is_described_during_a_transaction(cluster, client)),
            Box::pin(offsets_are_kept_for_their_own_time(client)),
            Box::pin(each_byte_limit_bounds_a_fetch(client)),
            Box::pin(a_strict_member_gets_only_a_part_of_a_batch(cluster, client)),
            Box::pin(the_longest_duration_means_never(client.clone())),
        )
    };
    timeout(3 * RECOVERY_TIMEOUT, all).await?.map(drop)
}

async fn reader(client: &ClientConfig, config: ConsumerConfig, topic: &str) -> Result<Consumer> {
    let mut consumer = Consumer::new(client.clone(), config).await?;
    consumer
        .assign([(topic, 0, StartPosition::Earliest)])
        .await?;
    Ok(consumer)
}

async fn transactional(client: &ClientConfig, id: &str, seconds: u64) -> Result<Producer> {
    let mut config =
        ProducerConfig::default().with_transaction_timeout(Duration::from_secs(seconds));
    config.transactional_id = Some(id.to_owned());
    Ok(Producer::new(client.clone(), config).await?)
}

/// Writes one batch.
async fn write(client: &ClientConfig, topic: &str, count: usize, bytes: usize) -> Result<()> {
    let config = ProducerConfig::default().with_linger(RECOVERY_TIMEOUT);
    let producer = Producer::new(client.clone(), config).await?;
    for _ in 0..count {
        producer.send(Record::new(topic, "x".repeat(bytes))).await?;
    }
    Ok(producer.flush().await?)
}

async fn a_transaction_ends_at_its_timeout(client: &ClientConfig) -> Result<()> {
    let producer = transactional(client, "late", 3).await?;
    let transaction = producer.begin().await?;
    transaction
        .send(Record::new("late", "aborted"))
        .await?
        .await?;
    write(client, "late", 1, 1).await?;
    let config = ConsumerConfig::default().with_isolation(Isolation::ReadCommitted);
    let mut consumer = reader(client, config, "late").await?;
    let first = timeout(RECOVERY_TIMEOUT, consumer.next_record()).await??;
    ensure!(first.value.as_deref() == Some(b"x"), "{first:?}");
    ensure!(transaction.commit().await.is_err());
    Ok(())
}

async fn a_group_is_described_during_a_transaction(
    cluster: &Cluster,
    client: &ClientConfig,
) -> Result<()> {
    let at = |offset| [(TopicPartition::new("open", 0), offset)].into();
    let admin = Admin::new(client.clone()).await?;
    admin.alter_group_offsets("open", &at(77)).await?;
    let mut consumer = reader(
        client,
        ConsumerConfig::group(GroupConfig::new("open")),
        "open",
    )
    .await?;
    let producer = transactional(client, "open", 600).await?;
    let transaction = producer.begin().await?;
    transaction
        .send_offsets(&consumer.committer()?, &at(88))
        .await?;
    let described = cluster.command(&["group", "describe", "open"])?;
    ensure!(described.contains("77"), "{described}");
    Ok(transaction.commit().await?)
}

async fn offsets_are_kept_for_their_own_time(client: &ClientConfig) -> Result<()> {
    let admin = Admin::new(client.clone()).await?;
    let committed = CommittedOffset {
        offset: 4,
        metadata: Some("note".to_owned()),
    };
    let offsets = [(TopicPartition::new("kept", 0), committed)].into();
    for (group, keep) in [
        ("long", Duration::MAX),
        ("short", Duration::from_millis(100)),
    ] {
        admin.keep_group_offsets(group, &offsets, keep).await?;
    }
    let has_expired = async || Ok(admin.group_offsets("short").await?.is_empty().then_some(()));
    wait::until("the expiry", RECOVERY_TIMEOUT, has_expired).await?;
    ensure!(admin.group_offsets("long").await? == offsets);
    Ok(())
}

async fn each_byte_limit_bounds_a_fetch(client: &ClientConfig) -> Result<()> {
    const BATCH_BYTES: usize = 10_000;
    for _ in 0..8 {
        write(client, "sized", 1, BATCH_BYTES).await?;
    }
    let limits: [fn(&mut ConsumerConfig) -> &mut usize; 3] = [
        |config| &mut config.bytes_max,
        |config| &mut config.partition_bytes_max,
        |config| &mut config.prefetch_bytes_max,
    ];
    for limit in limits {
        for (bytes, batches) in [(1, 1), (25_000, 2), (1 << 20, 8)] {
            let mut config = ConsumerConfig::default();
            *limit(&mut config) = bytes;
            let mut consumer = reader(client, config, "sized").await?;
            let fetched =
                consumer.next().await?.records.len() + consumer.buffered_bytes() / BATCH_BYTES;
            ensure!(fetched == batches, "{fetched} batches within {bytes} bytes");
        }
    }
    let mut config = ProducerConfig::default();
    config.compression = tidelog_client::Compression::Gzip;
    let producer = Producer::new(client.clone(), config).await?;
    producer
        .send(Record::new("sized", "x".repeat(10 * BATCH_BYTES)))
        .await?
        .await?;
    let mut config = ConsumerConfig::default();
    config.decompressed_batch_bytes_max = 2 * BATCH_BYTES;
    let mut consumer = Consumer::new(client.clone(), config).await?;
    consumer
        .assign([("sized", 0, StartPosition::Offset(8))])
        .await?;
    ensure!(consumer.next().await.is_err());
    Ok(())
}

async fn a_strict_member_gets_only_a_part_of_a_batch(
    cluster: &Cluster,
    client: &ClientConfig,
) -> Result<()> {
    let (name, value) = ("share.auto.offset.reset", "earliest");
    let change = ConfigChange::Set(name.into(), value.into());
    let admin = Admin::new(client.clone()).await?;
    admin
        .alter_configs(&ConfigResource::Group("strict".into()), &[change], false)
        .await?;
    wait_for_group_config(cluster, "strict", name, value).await?;
    write(client, "strict", 20, 1).await?;
    // Without `strict`, the first member would hold the whole batch.
    let mut held = Vec::new();
    for _ in 0..2 {
        let config = ShareConfig::new("strict")
            .with_strict(true)
            .with_records_max(2);
        let member = ShareConsumer::new(client.clone(), config, ["strict"]).await?;
        let job = member.next().await?;
        ensure!(job.deliveries() == 1 && job.record().offset < 5);
        held.push((job, member));
    }
    Ok(())
}

async fn the_longest_duration_means_never(mut client: ClientConfig) -> Result<()> {
    const NEVER: Duration = Duration::MAX;
    (
        client.connect_timeout,
        client.request_timeout,
        client.call_timeout,
    ) = (NEVER, NEVER, NEVER);
    (
        client.metadata_timeout,
        client.metadata_age_max,
        client.unknown_topic_timeout,
    ) = (NEVER, NEVER, NEVER);
    let config = ProducerConfig::default()
        .with_linger(NEVER)
        .with_delivery_timeout(NEVER);
    let producer = Producer::new(client.clone(), config).await?;
    producer.send(Record::new("never", "x")).await?;
    producer.flush().await?;
    let group = GroupConfig::new("never")
        .with_max_poll_interval(NEVER)
        .with_auto_commit(Some(NEVER));
    let mut consumer =
        Consumer::new(client, ConsumerConfig::group(group).with_wait_max(NEVER)).await?;
    consumer.subscribe(["never"]).await?;
    consumer.next_record().await?;
    ensure!(
        RetryPolicy::fixed(NEVER)
            .with_jitter(0.0)
            .pauses()
            .next()
            .is_some()
    );
    Ok(consumer.close().await?)
}

/// Replaces the file with a token that expires in a few seconds.
fn issue(key: &EcdsaKeyPair, file: &Path) -> Result<()> {
    let expires_at = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() + 4;
    let parts = [
        json!({"alg": "ES256", "kid": "a"}),
        json!({"sub": "ann", "iat": expires_at - 4, "exp": expires_at}),
    ];
    let signed = parts.map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = key
        .sign(&SystemRandom::new(), signed.as_bytes())
        .ok()
        .context("a signature")?;
    let next = file.with_extension("next");
    std::fs::write(&next, format!("{signed}.{}", BASE64.encode(signature)))?;
    Ok(std::fs::rename(next, file)?)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn tokens_are_refreshed_and_failures_have_their_kinds() -> Result<()> {
    let (dir, ca, random) = (
        tempfile::tempdir()?,
        TestCa::new("test")?,
        SystemRandom::new(),
    );
    let key = EcdsaKeyPair::generate_pkcs8(&ES256, &random)
        .ok()
        .context("a key")?;
    let key = EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &random)
        .ok()
        .context("a key")?;
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    let (x, y) = (BASE64.encode(x), BASE64.encode(y));
    let public = json!({"kty": "EC", "crv": "P-256", "kid": "a", "x": x, "y": y});
    let [keys, keystore, token] = ["keys", "keystore", "token"].map(|name| dir.path().join(name));
    std::fs::write(&keys, json!({"keys": [public]}).to_string())?;
    std::fs::write(&keystore, ca.certify("broker")?.keystore())?;
    let cluster = start(&[
        ("listener.security.protocol.map", "PLAINTEXT:SASL_SSL"),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", &keystore.to_string_lossy()),
        ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
        ("sasl.oauthbearer.allow.unverified.issuer", "true"),
        (
            "sasl.oauthbearer.jwks.endpoint.url",
            &format!("file://{}", keys.display()),
        ),
    ])
    .await?;
    let plain = || ClientConfig::new(&cluster.bootstrap());
    let tls = plain().with_tls(TlsConfig::trusting(ca.pem().as_bytes())?);
    let (with, tokens) = (
        |sasl| tls.clone().with_sasl(sasl),
        || Sasl::tokens(TokenSource::File(token.clone())),
    );
    let stranger = TlsConfig::trusting(TestCa::new("other")?.pem().as_bytes())?;
    let http = cluster.broker(1).http;
    for (config, kind) in [
        (
            ClientConfig::new(&format!("127.0.0.1:{}", free_port()?)),
            ErrorKind::Refused,
        ),
        (
            ClientConfig::new(&http.to_string()),
            ErrorKind::OtherProtocol,
        ),
        // The broker sends no TLS alert to a client without TLS.
        (plain(), ErrorKind::Disconnected),
        (plain().with_tls(stranger), ErrorKind::UnknownIssuer),
        (tls.clone(), ErrorKind::SaslRequired),
        (
            with(Sasl::plain("ann", "wrong")),
            ErrorKind::CredentialsRejected,
        ),
        (
            with(Sasl::scram(ScramHash::Sha256, "a", "b")),
            ErrorKind::UnsupportedMechanism,
        ),
        (
            with(Sasl::oauth_bearer(async || Ok("a.b.c".to_owned()))),
            ErrorKind::TokenRejected,
        ),
        (with(tokens()), ErrorKind::NoToken),
    ] {
        let error = Admin::new(config).await.err().context("an error")?;
        ensure!(error.kind() == Some(kind), "not {kind:?}: {error}");
    }

    issue(&key, &token)?;
    let admin = Admin::new(with(tokens())).await?;
    // The second renewal comes after the first token has expired.
    wait::until("two renewals", RECOVERY_TIMEOUT, async || {
        issue(&key, &token)?;
        if let Err(error) = admin.list_topics().await {
            return Ok(Some(Err(error.into())));
        }
        let (_, metrics) = http_get(http, "/metrics").await?;
        let line = metrics
            .lines()
            .find(|line| line.starts_with("tidelog_reauthentications_total"));
        let count: u32 = line
            .and_then(|line| line.rsplit(' ').next())
            .context("a count")?
            .parse()?;
        Ok((count >= 2).then_some(Ok(())))
    })
    .await?
}
