//! SASL listeners: the bootstrap user, successful and failed authentication, and session lifetimes.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_client::{Admin, ClientConfig, Sasl, ScramCredential, ScramHash};
use tidelog_tests::broker::http_get;
use tidelog_tests::cluster::ClusterOptions;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, wait};

use super::RECOVERY_LIMIT;

const ANN: &[u8] = b"\0ann\0secret";
const METADATA_VERSION: i16 = 9;
/// The session lifetime on the SHORT listener. Only reauthentication requests are allowed after it,
/// so tests must not rely on any other request arriving in time.
const SHORT_MS: i64 = 1500;
/// A session on the LONG listener can be renewed, and does not expire during a test.
const LONG_MS: i64 = 3_600_000;

fn free_address() -> Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}

/// A broker that started unsecured and has had SASL listeners added.
struct Doors {
    cluster: Cluster,
    login: SocketAddr,
    short: SocketAddr,
    long: SocketAddr,
    /// A listener with a short idle timeout.
    impatient: SocketAddr,
}

impl Doors {
    async fn open() -> Result<Doors> {
        let first_user = ("first.user".to_owned(), "'ann:secret'".to_owned());
        let options = ClusterOptions {
            brokers: 1,
            settings: vec![first_user],
            ..Default::default()
        };
        let mut cluster = Cluster::start_with(options).await?;
        cluster.broker_mut(1).kill()?;
        let (login, short) = (free_address()?, free_address()?);
        let (long, impatient) = (free_address()?, free_address()?);
        let broker = cluster.broker(1);
        let file = fs::read_to_string(&broker.config_path)?;
        let before = format!("listeners = \"{}\"\n", broker.kafka);
        ensure!(file.contains(&before), "{file}");
        let after = format!(
            "listeners = 'OPEN://{},LOGIN://{login},SHORT://{short},\
             LONG://{long},IMPATIENT://{impatient}'\n\
             listener.security.protocol.map = 'OPEN:PLAINTEXT,LOGIN:SASL_PLAINTEXT,\
             SHORT:SASL_PLAINTEXT,LONG:SASL_PLAINTEXT,IMPATIENT:SASL_PLAINTEXT'\n\
             sasl.enabled.mechanisms = 'PLAIN,SCRAM-SHA-256,SCRAM-SHA-512'\n\
             listener.name.short.connections.max.reauth.ms = {SHORT_MS}\n\
             listener.name.long.connections.max.reauth.ms = {LONG_MS}\n\
             listener.name.impatient.connections.max.idle.ms = 1000\n\
             listener.name.long.connection.failed.authentication.delay.ms = 1000\n",
            broker.kafka
        );
        fs::write(&broker.config_path, file.replace(&before, &after))?;
        cluster.restart(1).await?;
        Ok(Doors {
            cluster,
            login,
            short,
            long,
            impatient,
        })
    }

    async fn enter(&self, sasl: Sasl) -> tidelog_client::Result<Admin> {
        let client = ClientConfig::new(&self.login.to_string());
        let client = client.with_call_timeout(Duration::from_secs(20));
        let admin = Admin::new(client.with_sasl(sasl)).await?;
        admin.describe_users(None).await.map(|_| admin)
    }
}

async fn shake_hands(wire: &mut Wire, mechanism: &'static str, version: i16) -> Result<i16> {
    let mechanism = StrBytes::from_static_str(mechanism);
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism);
    let answer = wire.call(&request, version).await?;
    ensure!(answer.error_code == 34 || answer.mechanisms.len() == 3);
    Ok(answer.error_code)
}

async fn prove(wire: &mut Wire, message: &'static [u8]) -> Result<SaslAuthenticateResponse> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    wire.call(&request, 2).await
}

async fn ask(wire: &mut Wire) -> Result<()> {
    let request = MetadataRequest::default();
    wire.call(&request, METADATA_VERSION).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn who_proves_to_be_a_user_gets_in_and_nobody_else() -> Result<()> {
    let doors = Doors::open().await?;
    for sasl in [
        Sasl::plain("ann", "secret"),
        Sasl::scram(ScramHash::Sha256, "ann", "secret"),
        Sasl::scram(ScramHash::Sha512, "ann", "secret"),
    ] {
        let entered = doors.enter(sasl.clone()).await;
        entered.with_context(|| format!("{sasl:?}"))?;
    }
    let plain = ["ann", "nobody"].map(|user| Sasl::plain(user, "wrong"));
    let scram = ["ann", "nobody"].map(|user| Sasl::scram(ScramHash::Sha512, user, "wrong"));
    for [wrong, nobody] in [plain, scram] {
        let wrong = doors.enter(wrong).await.err();
        let nobody = doors.enter(nobody).await.err();
        let told = [wrong, nobody].map(|e| e.map(|e| e.to_string()).unwrap_or_default());
        ensure!(told[0].contains("uthentication failed"), "{told:?}");
        ensure!(
            told[0] == told[1],
            "the errors reveal which users exist: {told:?}"
        );
    }

    let root = Admin::new(ClientConfig::new(&doors.cluster.bootstrap())).await?;
    let credential = ScramCredential::new(ScramHash::Sha512);
    root.set_password("bob", "of-bob", credential).await?;
    let bob = || Sasl::plain("bob", "of-bob");
    tokio::try_join!(
        what_is_no_login_is_refused(&doors),
        a_login_ends_unless_it_is_renewed(doors.short),
        a_renewed_login_goes_on(doors.long),
        nobody_renews_a_login_as_somebody_else(doors.long),
    )?;

    // If the password becomes valid while its rejection is being delayed, the client must be able
    // to retry.
    root.set_password("eve", "old", credential).await?;
    let mut early = Wire::connect(doors.long).await?;
    shake_hands(&mut early, "PLAIN", 1).await?;
    let next = root.set_password("eve", "next", credential);
    let (told, set) = tokio::join!(prove(&mut early, b"\0eve\0next"), next);
    set?;
    ensure!(
        !told.is_ok_and(|told| told.error_code != 0),
        "authentication was rejected although the password had become valid"
    );

    // A removed user cannot authenticate again.
    doors.enter(bob()).await?;
    root.delete_password("bob", ScramHash::Sha512).await?;
    ensure!(doors.enter(bob()).await.is_err());
    let (_, metrics) = http_get(doors.cluster.broker(1).http, "/metrics").await?;
    for counted in [
        "tidelog_refused_logins_total{listener=\"LOGIN\"} ",
        "tidelog_renewed_logins_total{listener=\"SHORT\"} ",
        "tidelog_expired_logins_total{listener=\"SHORT\"} ",
    ] {
        let count = metrics.lines().find_map(|line| line.strip_prefix(counted));
        ensure!(count.is_some_and(|count| count != "0"), "{counted}");
    }
    Ok(())
}

async fn what_is_no_login_is_refused(doors: &Doors) -> Result<()> {
    // A client that stalls during authentication blocks no other client and is soon disconnected.
    let mut half = Wire::connect(doors.impatient).await?;
    // On a busy machine the connection may be closed before the response is sent.
    let _ = shake_hands(&mut half, "PLAIN", 1).await;

    let mut too_soon = Wire::connect(doors.login).await?;
    ensure!(
        ask(&mut too_soon).await.is_err(),
        "a request succeeded without authentication"
    );
    let mut encrypted = Wire::connect(doors.login).await?;
    encrypted.send_bytes(&[0x16, 3, 1, 2, 0, 1, 0, 1]).await?;
    ensure!(encrypted.receive_frame().await?.is_none());
    let mut unknown = Wire::connect(doors.login).await?;
    let code = shake_hands(&mut unknown, "GSSAPI", 1).await?;
    ensure!(code == ResponseError::UnsupportedSaslMechanism.code());
    ensure!(unknown.receive_frame().await?.is_none());
    let mut out_of_turn = Wire::connect(doors.login).await?;
    let code = prove(&mut out_of_turn, ANN).await?.error_code;
    ensure!(code == ResponseError::IllegalSaslState.code());
    ensure!(out_of_turn.receive_frame().await?.is_none());

    // After a version 0 handshake, SASL messages have no headers and a failure closes the
    // connection.
    for (message, gets_in) in [(ANN, true), (b"\0ann\0wrong", false)] {
        let mut bare = Wire::connect(doors.login).await?;
        ensure!(shake_hands(&mut bare, "PLAIN", 0).await? == 0);
        bare.send_frame(message).await?;
        let answer = bare.receive_frame().await?;
        ensure!(answer.is_some_and(|answer| answer.is_empty()) == gets_in);
        ensure!(ask(&mut bare).await.is_ok() == gets_in);
    }
    ensure!(half.receive_frame().await?.is_none());
    Ok(())
}

/// Starts a reauthentication, which the broker allows once a session is a second old.
async fn begin_to_renew(wire: &mut Wire, mechanism: &'static str) -> Result<()> {
    wait::until("a reauthentication", RECOVERY_LIMIT, async || {
        Ok((shake_hands(wire, mechanism, 1).await? == 0).then_some(()))
    })
    .await
}

async fn a_login_ends_unless_it_is_renewed(short: SocketAddr) -> Result<()> {
    let mut wire = Wire::connect(short).await?;
    ensure!(shake_hands(&mut wire, "PLAIN", 1).await? == 0);
    let proven = prove(&mut wire, ANN).await?;
    ensure!(proven.error_code == 0 && proven.session_lifetime_ms == SHORT_MS);
    begin_to_renew(&mut wire, "PLAIN").await?;
    ensure!(prove(&mut wire, ANN).await?.session_lifetime_ms == SHORT_MS);
    wait::until("the session expires", RECOVERY_LIMIT, async || {
        Ok(ask(&mut wire).await.is_err().then_some(()))
    })
    .await?;

    // A request pipelined behind the last message of a late reauthentication waits for it. On a
    // busy machine the renewed session may expire before that request is read, so the attempt is
    // repeated.
    wait::until("a late reauthentication", RECOVERY_LIMIT, async || {
        renew_late(short).await.map(Some)
    })
    .await
}

async fn renew_late(short: SocketAddr) -> Result<()> {
    let mut late = Wire::connect(short).await?;
    shake_hands(&mut late, "PLAIN", 1).await?;
    prove(&mut late, ANN).await?;
    let end = Instant::now() + Duration::from_millis(SHORT_MS as u64 + 10);
    begin_to_renew(&mut late, "PLAIN").await?;
    tokio::time::sleep_until(end.into()).await;
    let proof = SaslAuthenticateRequest::default().with_auth_bytes(ANN.into());
    let (_, proof) = late.encode(&proof, 2)?;
    let (_, question) = late.encode(&MetadataRequest::default(), METADATA_VERSION)?;
    let frame = |body: &[u8]| [&(body.len() as u32).to_be_bytes(), body].concat();
    late.send_bytes(&[frame(&proof), frame(&question)].concat())
        .await?;
    for _ in 0..2 {
        ensure!(late.receive_frame().await?.is_some());
    }
    Ok(())
}

async fn a_renewed_login_goes_on(long: SocketAddr) -> Result<()> {
    let mut wire = Wire::connect(long).await?;
    shake_hands(&mut wire, "PLAIN", 1).await?;
    let began = Instant::now();
    prove(&mut wire, ANN).await?;
    begin_to_renew(&mut wire, "PLAIN").await?;
    ensure!(
        began.elapsed() >= Duration::from_secs(1),
        "reauthenticated too soon"
    );
    ensure!(prove(&mut wire, ANN).await?.session_lifetime_ms == LONG_MS);
    ask(&mut wire).await
}

async fn nobody_renews_a_login_as_somebody_else(long: SocketAddr) -> Result<()> {
    let mut wire = Wire::connect(long).await?;
    shake_hands(&mut wire, "PLAIN", 1).await?;
    prove(&mut wire, ANN).await?;
    begin_to_renew(&mut wire, "PLAIN").await?;
    let refused = prove(&mut wire, b"\0bob\0of-bob").await?;
    ensure!(refused.error_code == ResponseError::SaslAuthenticationFailed.code());
    ensure!(wire.receive_frame().await?.is_none());
    Ok(())
}

/// Otherwise no client could ever authenticate.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_with_a_login_wants_a_first_user() -> Result<()> {
    let only_logins = (
        "listener.security.protocol.map".to_owned(),
        "'PLAINTEXT:SASL_PLAINTEXT'".to_owned(),
    );
    let options = ClusterOptions {
        brokers: 1,
        settings: vec![only_logins],
        ..Default::default()
    };
    let refused = Cluster::start_with(options).await.err();
    let told = refused.context("the broker started")?;
    ensure!(
        format!("{told:#}").contains("set first.user to"),
        "{told:#}"
    );
    Ok(())
}
