//! SASL listeners: the bootstrap user, successful and failed authentication, and session lifetimes.

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_client::{Admin, ClientConfig, Sasl, ScramCredential, ScramHash};
use tidelog_test_ports::free_address;
use tidelog_tests::broker::http_get;
use tidelog_tests::cluster::ClusterOptions;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, wait};

use super::RECOVERY_TIMEOUT;

const ANN: &[u8] = b"\0ann\0secret";
const METADATA_VERSION: i16 = 9;
/// The session lifetime on the SHORT listener. Only reauthentication requests are allowed after it,
/// so tests must not rely on any other request arriving in time.
const SHORT_MS: i64 = 1500;
/// A session on the LONG listener can be renewed, and does not expire during a test.
const LONG_MS: i64 = 3_600_000;
/// The LONG listener delays a rejection for longer than a password change takes on a busy machine.
const REJECTION_DELAY_MS: i64 = 5_000;

/// A broker that started unsecured and has had SASL listeners added.
struct SaslBroker {
    cluster: Cluster,
    standard: SocketAddr,
    short: SocketAddr,
    long: SocketAddr,
    /// A listener with a short idle timeout.
    short_idle: SocketAddr,
}

impl SaslBroker {
    async fn start() -> Result<SaslBroker> {
        let first_user = ("first.user".to_owned(), "'ann:secret'".to_owned());
        let options = ClusterOptions {
            brokers: 1,
            settings: vec![first_user],
            ..Default::default()
        };
        let mut cluster = Cluster::start_with(options).await?;
        cluster.broker_mut(1).kill()?;
        let (standard, short) = (free_address()?, free_address()?);
        let (long, short_idle) = (free_address()?, free_address()?);
        let broker = cluster.broker(1);
        let file = fs::read_to_string(&broker.config_path)?;
        let before = format!("listeners = \"{}\"\n", broker.kafka);
        ensure!(file.contains(&before), "{file}");
        let after = format!(
            "listeners = 'OPEN://{},LOGIN://{standard},SHORT://{short},\
             LONG://{long},IMPATIENT://{short_idle}'\n\
             listener.security.protocol.map = 'OPEN:PLAINTEXT,LOGIN:SASL_PLAINTEXT,\
             SHORT:SASL_PLAINTEXT,LONG:SASL_PLAINTEXT,IMPATIENT:SASL_PLAINTEXT'\n\
             sasl.enabled.mechanisms = 'PLAIN,SCRAM-SHA-256,SCRAM-SHA-512'\n\
             listener.name.short.connections.max.reauth.ms = {SHORT_MS}\n\
             listener.name.long.connections.max.reauth.ms = {LONG_MS}\n\
             listener.name.impatient.connections.max.idle.ms = 1000\n\
             listener.name.long.connection.failed.authentication.delay.ms = {REJECTION_DELAY_MS}\n",
            broker.kafka
        );
        fs::write(&broker.config_path, file.replace(&before, &after))?;
        cluster.restart(1).await?;
        Ok(SaslBroker {
            cluster,
            standard,
            short,
            long,
            short_idle,
        })
    }

    async fn connect(&self, sasl: Sasl) -> tidelog_client::Result<Admin> {
        let client = ClientConfig::new(&self.standard.to_string());
        let client = client.with_call_timeout(Duration::from_secs(20));
        let admin = Admin::new(client.with_sasl(sasl)).await?;
        admin.describe_users(None).await.map(|_| admin)
    }
}

async fn handshake(wire: &mut Wire, mechanism: &'static str, version: i16) -> Result<i16> {
    let mechanism = StrBytes::from_static_str(mechanism);
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism);
    let response = wire.call(&request, version).await?;
    ensure!(response.error_code == 34 || response.mechanisms.len() == 3);
    Ok(response.error_code)
}

async fn authenticate(wire: &mut Wire, message: &'static [u8]) -> Result<SaslAuthenticateResponse> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    wire.call(&request, 2).await
}

async fn request_metadata(wire: &mut Wire) -> Result<()> {
    let request = MetadataRequest::default();
    wire.call(&request, METADATA_VERSION).await.map(drop)
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn only_valid_credentials_authenticate() -> Result<()> {
    let sasl_broker = SaslBroker::start().await?;
    for sasl in [
        Sasl::plain("ann", "secret"),
        Sasl::scram(ScramHash::Sha256, "ann", "secret"),
        Sasl::scram(ScramHash::Sha512, "ann", "secret"),
    ] {
        let connected = sasl_broker.connect(sasl.clone()).await;
        connected.with_context(|| format!("{sasl:?}"))?;
    }
    let plain = ["ann", "nobody"].map(|user| Sasl::plain(user, "wrong"));
    let scram = ["ann", "nobody"].map(|user| Sasl::scram(ScramHash::Sha512, user, "wrong"));
    for [wrong, unknown_user] in [plain, scram] {
        let wrong = sasl_broker.connect(wrong).await.err();
        let unknown_user = sasl_broker.connect(unknown_user).await.err();
        let outcome = [wrong, unknown_user].map(|e| e.map(|e| e.to_string()).unwrap_or_default());
        ensure!(outcome[0].contains("uthentication failed"), "{outcome:?}");
        ensure!(
            outcome[0] == outcome[1],
            "the errors reveal which users exist: {outcome:?}"
        );
    }

    let root = Admin::new(ClientConfig::new(&sasl_broker.cluster.bootstrap())).await?;
    let credential = ScramCredential::new(ScramHash::Sha512);
    root.set_password("bob", "of-bob", credential).await?;
    let bob = || Sasl::plain("bob", "of-bob");
    tokio::try_join!(
        invalid_sasl_exchanges_are_rejected(&sasl_broker),
        a_session_expires_without_reauthentication(sasl_broker.short),
        a_reauthenticated_session_continues(sasl_broker.long),
        reauthentication_cannot_change_the_principal(sasl_broker.long),
    )?;

    // If the password becomes valid while its rejection is being delayed, the client must be able
    // to retry.
    root.set_password("eve", "old", credential).await?;
    let mut early = Wire::connect(sasl_broker.long).await?;
    handshake(&mut early, "PLAIN", 1).await?;
    let next = root.set_password("eve", "next", credential);
    let (outcome, set) = tokio::join!(authenticate(&mut early, b"\0eve\0next"), next);
    set?;
    ensure!(
        !outcome.is_ok_and(|outcome| outcome.error_code != 0),
        "authentication was rejected although the password had become valid"
    );

    // A removed user cannot authenticate again.
    sasl_broker.connect(bob()).await?;
    root.delete_password("bob", ScramHash::Sha512).await?;
    ensure!(sasl_broker.connect(bob()).await.is_err());
    let (_, metrics) = http_get(sasl_broker.cluster.broker(1).http, "/metrics").await?;
    for counted in [
        "tidelog_failed_authentications_total{listener=\"LOGIN\"} ",
        "tidelog_reauthentications_total{listener=\"SHORT\"} ",
        "tidelog_expired_authentications_total{listener=\"SHORT\"} ",
    ] {
        let count = metrics.lines().find_map(|line| line.strip_prefix(counted));
        ensure!(count.is_some_and(|count| count != "0"), "{counted}");
    }
    Ok(())
}

async fn invalid_sasl_exchanges_are_rejected(sasl_broker: &SaslBroker) -> Result<()> {
    // A client that stalls during authentication blocks no other client and is soon disconnected.
    let mut half = Wire::connect(sasl_broker.short_idle).await?;
    // On a busy machine the connection may be closed before the response is sent.
    let _ = handshake(&mut half, "PLAIN", 1).await;

    let mut too_soon = Wire::connect(sasl_broker.standard).await?;
    ensure!(
        request_metadata(&mut too_soon).await.is_err(),
        "a request succeeded without authentication"
    );
    let mut encrypted = Wire::connect(sasl_broker.standard).await?;
    encrypted.send_bytes(&[0x16, 3, 1, 2, 0, 1, 0, 1]).await?;
    ensure!(encrypted.receive_frame().await?.is_none());
    let mut unknown = Wire::connect(sasl_broker.standard).await?;
    let code = handshake(&mut unknown, "GSSAPI", 1).await?;
    ensure!(code == ResponseError::UnsupportedSaslMechanism.code());
    ensure!(unknown.receive_frame().await?.is_none());
    let mut out_of_turn = Wire::connect(sasl_broker.standard).await?;
    let code = authenticate(&mut out_of_turn, ANN).await?.error_code;
    ensure!(code == ResponseError::IllegalSaslState.code());
    ensure!(out_of_turn.receive_frame().await?.is_none());

    // After a version 0 handshake, SASL messages have no headers and a failure closes the
    // connection.
    for (message, accepted) in [(ANN, true), (b"\0ann\0wrong", false)] {
        let mut bare = Wire::connect(sasl_broker.standard).await?;
        ensure!(handshake(&mut bare, "PLAIN", 0).await? == 0);
        bare.send_frame(message).await?;
        let response = bare.receive_frame().await?;
        ensure!(response.is_some_and(|response| response.is_empty()) == accepted);
        ensure!(request_metadata(&mut bare).await.is_ok() == accepted);
    }
    ensure!(half.receive_frame().await?.is_none());
    Ok(())
}

/// Starts a reauthentication, which the broker allows once a session is a second old.
async fn begin_reauthentication(wire: &mut Wire, mechanism: &'static str) -> Result<()> {
    wait::until("a reauthentication", RECOVERY_TIMEOUT, async || {
        Ok((handshake(wire, mechanism, 1).await? == 0).then_some(()))
    })
    .await
}

async fn a_session_expires_without_reauthentication(short: SocketAddr) -> Result<()> {
    let mut wire = Wire::connect(short).await?;
    ensure!(handshake(&mut wire, "PLAIN", 1).await? == 0);
    let authenticated = authenticate(&mut wire, ANN).await?;
    ensure!(authenticated.error_code == 0 && authenticated.session_lifetime_ms == SHORT_MS);
    begin_reauthentication(&mut wire, "PLAIN").await?;
    ensure!(authenticate(&mut wire, ANN).await?.session_lifetime_ms == SHORT_MS);
    wait::until("the session expires", RECOVERY_TIMEOUT, async || {
        Ok(request_metadata(&mut wire).await.is_err().then_some(()))
    })
    .await?;

    // A request pipelined behind the last message of a late reauthentication waits for it. On a
    // busy machine the renewed session may expire before that request is read, so the attempt is
    // repeated.
    wait::until("a late reauthentication", RECOVERY_TIMEOUT, async || {
        reauthenticate_late(short).await.map(Some)
    })
    .await
}

async fn reauthenticate_late(short: SocketAddr) -> Result<()> {
    let mut late = Wire::connect(short).await?;
    handshake(&mut late, "PLAIN", 1).await?;
    authenticate(&mut late, ANN).await?;
    let end = Instant::now() + Duration::from_millis(SHORT_MS as u64 + 10);
    begin_reauthentication(&mut late, "PLAIN").await?;
    tokio::time::sleep_until(end.into()).await;
    let auth_request = SaslAuthenticateRequest::default().with_auth_bytes(ANN.into());
    let (_, auth_request) = late.encode(&auth_request, 2)?;
    let (_, metadata_request) = late.encode(&MetadataRequest::default(), METADATA_VERSION)?;
    let frame = |body: &[u8]| [&(body.len() as u32).to_be_bytes(), body].concat();
    late.send_bytes(&[frame(&auth_request), frame(&metadata_request)].concat())
        .await?;
    for _ in 0..2 {
        ensure!(late.receive_frame().await?.is_some());
    }
    Ok(())
}

async fn a_reauthenticated_session_continues(long: SocketAddr) -> Result<()> {
    let mut wire = Wire::connect(long).await?;
    handshake(&mut wire, "PLAIN", 1).await?;
    let started = Instant::now();
    authenticate(&mut wire, ANN).await?;
    begin_reauthentication(&mut wire, "PLAIN").await?;
    ensure!(
        started.elapsed() >= Duration::from_secs(1),
        "reauthenticated too soon"
    );
    ensure!(authenticate(&mut wire, ANN).await?.session_lifetime_ms == LONG_MS);
    request_metadata(&mut wire).await
}

async fn reauthentication_cannot_change_the_principal(long: SocketAddr) -> Result<()> {
    let mut wire = Wire::connect(long).await?;
    handshake(&mut wire, "PLAIN", 1).await?;
    authenticate(&mut wire, ANN).await?;
    begin_reauthentication(&mut wire, "PLAIN").await?;
    let rejection = authenticate(&mut wire, b"\0bob\0of-bob").await?;
    ensure!(rejection.error_code == ResponseError::SaslAuthenticationFailed.code());
    ensure!(wire.receive_frame().await?.is_none());
    Ok(())
}

/// Otherwise no client could ever authenticate.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_sasl_only_cluster_requires_a_bootstrap_user() -> Result<()> {
    let only_sasl = (
        "listener.security.protocol.map".to_owned(),
        "'PLAINTEXT:SASL_PLAINTEXT'".to_owned(),
    );
    let options = ClusterOptions {
        brokers: 1,
        settings: vec![only_sasl],
        ..Default::default()
    };
    let rejection = Cluster::start_with(options).await.err();
    let outcome = rejection.context("the broker started")?;
    ensure!(
        format!("{outcome:#}").contains("set first.user to"),
        "{outcome:#}"
    );
    Ok(())
}
