//! The S3 store against a server on the loopback interface.

mod credentials;
mod proxy;
mod real_server;
mod uploads;

use super::setup::Servers;
use super::{CloudStore, Timeouts, Transport, open, open_at, remedy};
use crate::cloud::test_server::{BUCKET, Script, Server};
use crate::config::{Checksum, Credentials, Network, S3Config};
use crate::tests::{check_conformance, check_unavailable};
use crate::{ObjectStore as _, StoreError};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tidelog_test_certificates::TestCa;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

const KEY_ID: &str = "TESTKEYID";
/// The first attempt and the retries.
const ATTEMPTS: usize = 3;
/// For tests in which the timeout must expire.
const SHORT: Duration = Duration::from_millis(100);

fn config(origin: &str) -> S3Config {
    S3Config {
        bucket: BUCKET.to_owned(),
        prefix: String::new(),
        endpoint: Some(origin.to_owned()),
        region: "test-1".to_owned(),
        credentials: Credentials::Static {
            key_id: KEY_ID.to_owned(),
            secret: "test-secret".to_owned(),
            session_token: None,
        },
        checksum: Checksum::Sha256IfSupported,
        kms_key_id: None,
        network: Network::default(),
    }
}

fn open_with(config: &S3Config, timeouts: Timeouts) -> CloudStore {
    open_at(config, &Servers::of(config).unwrap(), timeouts).unwrap()
}

/// A server with the object `key`, and its store.
async fn start() -> (Server, CloudStore) {
    let server = Server::start(None).await;
    server.objects.insert("key", "0123456789".into());
    let store = open(&config(&server.origin)).unwrap();
    (server, store)
}

/// The reason why reading `key` fails.
async fn read_failure(store: &CloudStore) -> String {
    match store.get("key", None).await {
        Err(StoreError::Unavailable(reason)) => reason,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn the_store_conforms_with_and_without_a_prefix() {
    for prefix in ["", "clusters/one"] {
        let server = Server::start(None).await;
        let mut config = config(&server.origin);
        config.prefix = prefix.to_owned();
        if !prefix.is_empty() {
            server.objects.insert("clusters/one/", Bytes::new());
            server.objects.insert("clusters/one-more/key", Bytes::new());
        }
        let others = server.objects.keys();
        check_conformance(&open(&config).unwrap()).await;
        assert_eq!(server.objects.keys(), others);
        let state = server.state.lock();
        assert!(state.uploads.is_empty());
        assert!(state.connections < state.requests.len() / 2);
    }
}

#[tokio::test]
async fn a_missing_bucket_is_not_a_missing_object() {
    let server = Server::start(None).await;
    let mut config = config(&server.origin);
    config.bucket = "other".to_owned();
    let store = open(&config).unwrap();
    check_unavailable(&store, "404 Not Found (NoSuchBucket)").await;
    server.script(Script::Respond(404, "<h1>Not Found</h1>".to_owned()), 1);
    assert!(read_failure(&store).await.ends_with("404 Not Found"));
}

#[tokio::test]
async fn the_signature_covers_the_body_without_tls() {
    let (server, store) = start().await;
    let content = vec!["a".into(), "bc".into()];
    store.put("key", content).await.unwrap();
    let authorization = server.last_header("authorization");
    assert!(authorization.starts_with(&format!("AWS4-HMAC-SHA256 Credential={KEY_ID}/")));
    assert!(authorization.contains("/test-1/s3/aws4_request"));
    assert_eq!(
        server.last_header("x-amz-content-sha256"),
        "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
    );
    assert_eq!(server.last_header("content-length"), "3");
}

#[tokio::test]
async fn a_rejection_names_its_code_and_remedy_but_no_secret() {
    let (server, store) = start().await;
    for (status, body, expected) in [
        (
            403,
            format!("<Code>SignatureDoesNotMatch</Code><AWSAccessKeyId>{KEY_ID}</AWSAccessKeyId>"),
            "403 Forbidden (SignatureDoesNotMatch): check remote.storage.secret.access.key",
        ),
        (
            400,
            "<Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region>".to_owned(),
            "400 Bad Request (AuthorizationHeaderMalformed): set remote.storage.region=eu-west-1",
        ),
        (403, format!("<Code>bad {KEY_ID}</Code>"), "403 Forbidden"),
        (307, String::new(), "307 Temporary Redirect"),
    ] {
        server.script(Script::Respond(status, body), 1);
        let expected = format!("GET to {}: HTTP status {expected}", server.origin);
        assert_eq!(read_failure(&store).await, expected);
    }
}

#[tokio::test]
async fn a_server_error_is_retried_twice() {
    let (server, store) = start().await;
    let slow_down = Script::Respond(503, "<Code>SlowDown</Code>".to_owned());
    server.script(slow_down.clone(), ATTEMPTS - 1);
    store.put("key", vec!["new".into()]).await.unwrap();
    assert_eq!(server.objects.take("key").unwrap(), "new");
    server.script(slow_down, ATTEMPTS);
    assert!(read_failure(&store).await.ends_with("(SlowDown)"));
}

#[tokio::test]
async fn a_cut_body_is_resumed_or_fails() {
    let (server, store) = start().await;
    server.script(Script::CutBody, 1);
    assert_eq!(store.get("key", Some(2..8)).await.unwrap(), "234567");
    server.script(Script::CutBody, ATTEMPTS);
    assert!(read_failure(&store).await.contains(&server.origin));
}

#[tokio::test]
async fn a_stalled_response_times_out() {
    for stall in [Script::Stall, Script::StallBody] {
        let (server, _) = start().await;
        // A download is resumed, and each of its requests may be retried.
        server.script(stall, ATTEMPTS * ATTEMPTS);
        let timeouts = Timeouts {
            stall: SHORT,
            ..Timeouts::DEFAULT
        };
        let reason = read_failure(&open_with(&config(&server.origin), timeouts)).await;
        assert!(reason.contains("no progress for 100ms"), "{reason}");
    }
}

fn write_ca(ca: &TestCa) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), ca.pem()).unwrap();
    file
}

#[tokio::test]
async fn a_stalled_handshake_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let ca_file = write_ca(&TestCa::new("ca").unwrap());
    let mut config = config(&format!("https://{}", listener.local_addr().unwrap()));
    config.network.ca_file = Some(ca_file.path().to_owned());
    let timeouts = Timeouts {
        connect: SHORT,
        ..Timeouts::DEFAULT
    };
    let reason = read_failure(&open_with(&config, timeouts)).await;
    let expected = "cannot connect: no response within 100ms";
    assert!(reason.ends_with(expected), "{reason}");
}

async fn start_with_tls(ca: &TestCa) -> Server {
    let leaf = ca.certify("s3").unwrap();
    let chain = vec![CertificateDer::from_pem_slice(leaf.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(leaf.key.as_bytes()).unwrap();
    let tls = ServerConfig::builder_with_provider(Arc::new(tidelog_tls::provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap();
    let tls = tls.with_no_client_auth().with_single_cert(chain, key);
    Server::start(Some(TlsAcceptor::from(Arc::new(tls.unwrap())))).await
}

#[tokio::test]
async fn an_https_server_is_verified_against_the_ca_file() {
    let ca = TestCa::new("ca").unwrap();
    let server = start_with_tls(&ca).await;
    let mut config = config(&server.origin);

    let other_file = write_ca(&TestCa::new("other").unwrap());
    config.network.ca_file = Some(other_file.path().to_owned());
    let store = open(&config).unwrap();
    let reason = read_failure(&store).await;
    assert!(reason.contains("certificate"), "{reason}");
    assert!(server.state.lock().requests.is_empty());

    std::fs::write(other_file.path(), ca.pem()).unwrap();
    check_conformance(&store).await;
}

#[tokio::test]
async fn a_web_identity_token_is_exchanged_and_never_shown() {
    let (bucket, _) = start().await;
    let issuer = Server::start(None).await;
    let token_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token_file.path(), "identity-token\n").unwrap();
    let mut config = config(&bucket.origin);
    config.credentials = Credentials::WebIdentity {
        role_arn: "role".to_owned(),
        token_file: token_file.path().to_owned(),
        sts_endpoint: Some(issuer.origin.clone()),
    };
    let store = open(&config).unwrap();

    let expired = "<Code>ExpiredTokenException</Code><Message>identity-token</Message>";
    issuer.script(Script::Respond(400, expired.to_owned()), 1);
    let status = "HTTP status 400 Bad Request (ExpiredTokenException)";
    let expected = format!(
        "cannot get credentials from STS: POST to {}: {status}",
        issuer.origin
    );
    assert_eq!(read_failure(&store).await, expected);
    assert!(bucket.state.lock().requests.is_empty());

    let malformed =
        "<Response><AssumeRoleWithWebIdentityResult><Credentials><SessionToken>&secret;";
    issuer.script(Script::Respond(200, malformed.to_owned()), 1);
    let reason = read_failure(&store).await;
    assert!(reason.ends_with("has no valid credentials"), "{reason}");

    let issued = "<Response><AssumeRoleWithWebIdentityResult><Credentials>\
                  <AccessKeyId>TEMPORARY</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
                  <SessionToken>session</SessionToken><Expiration>2200-01-01T00:00:00Z</Expiration>\
                  </Credentials></AssumeRoleWithWebIdentityResult></Response>";
    issuer.script(Script::Respond(200, issued.to_owned()), 1);
    assert_eq!(store.get("key", None).await.unwrap(), "0123456789");
    assert!(
        bucket
            .last_header("authorization")
            .contains("Credential=TEMPORARY/")
    );
    assert_eq!(bucket.last_header("x-amz-security-token"), "session");
    let exchange = issuer.state.lock().requests[2].uri.to_string();
    assert!(exchange.ends_with("WebIdentityToken=identity-token"));
}

/// The server reads so slowly that the upload takes longer than the limit.
#[tokio::test]
async fn a_slow_upload_does_not_time_out_while_it_advances() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    const MIB: usize = 1 << 20;
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(MIB as u32).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(1).unwrap();
    let mut config = config(&format!("http://{}", listener.local_addr().unwrap()));
    config.checksum = Checksum::None;
    let timeouts = Timeouts {
        stall: Duration::from_secs(2),
        ..Timeouts::DEFAULT
    };
    let store = open_with(&config, timeouts);
    // The head of the request leaves as many bytes of the body unread.
    let _server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        for _ in 0..32 {
            tokio::time::sleep(SHORT).await;
            stream.read_exact(&mut vec![0; MIB]).await.unwrap();
        }
        let response = b"HTTP/1.1 200 OK\r\netag: e\r\ncontent-length: 0\r\n\r\n";
        stream.write_all(response).await.unwrap();
        stream
    });
    let content = vec![Bytes::from(vec![0; 32 * MIB])];
    store.put("key", content).await.unwrap();
}

#[tokio::test]
async fn the_transport_contacts_only_the_configured_servers() {
    use object_store::client::{HttpRequest, HttpRequestBody, HttpService as _};

    let (allowed, other) = (Server::start(None).await, Server::start(None).await);
    let transport = Transport::new(
        &allowed.origin,
        &Network::default(),
        Timeouts::DEFAULT,
        remedy,
    )
    .unwrap();
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    *request.uri_mut() = other.origin.parse().unwrap();
    let error = transport.call(request).await.unwrap_err().to_string();
    assert!(error.contains("refused to contact"), "{error}");
    assert_eq!(other.state.lock().connections, 0);
}
