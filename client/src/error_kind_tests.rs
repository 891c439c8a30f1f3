//! Provokes each [`ErrorKind`]. The failures of sockets, TLS and identity providers come from local
//! servers, and those of the Kafka protocol from a mock broker.

use crate::{
    Admin, ClientConfig, ClientCredentials, ErrorCode, ErrorKind, Sasl, TlsConfig, TokenSource,
    mock,
};
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use std::sync::Arc;
use std::time::Duration;
use tidelog_test_certificates::rcgen::ExtendedKeyUsagePurpose;
use tidelog_test_certificates::{CertifiedKeyPem, TestCa};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

/// Serves each connection to a new local port until the test ends, and returns the address.
async fn serve<F>(handle: impl Fn(TcpStream) -> F + Send + 'static) -> String
where
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(handle(stream));
        }
    });
    address
}

/// Closes the connection without a reset, which could overtake what the server has sent.
async fn close(mut stream: TcpStream) {
    let _ = stream.shutdown().await;
    let _ = copy(&mut stream, &mut sink()).await;
}

/// A server that sends `response` once a request begins, and closes the connection.
async fn responding(response: &'static str) -> String {
    serve(move |mut stream| async move {
        let _ = stream.read_u8().await;
        let _ = stream.write_all(response.as_bytes()).await;
        close(stream).await;
    })
    .await
}

/// A server that never responds.
async fn silent() -> String {
    serve(|mut stream| async move {
        let _ = copy(&mut stream, &mut sink()).await;
    })
    .await
}

fn unused_address() -> String {
    tidelog_test_ports::free_address().unwrap().to_string()
}

/// A TLS server that demands a certificate from `client_ca`, if there is one.
async fn tls_server(own: &CertifiedKeyPem, client_ca: Option<&TestCa>) -> String {
    let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let provider = Arc::new(tidelog_tls::provider());
    let verifier = client_ca.map_or_else(WebPkiClientVerifier::no_client_auth, |ca| {
        let mut roots = RootCertStore::empty();
        roots.add(parse(&ca.pem())).unwrap();
        let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        builder.build().unwrap()
    });
    let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![parse(&own.certificate)], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    serve(move |stream| {
        let accepting = acceptor.accept(stream).into_fallible();
        async move {
            if let Err((_, stream)) = accepting.await {
                close(stream).await;
            }
        }
    })
    .await
}

async fn expect(config: ClientConfig, kind: ErrorKind) {
    let error = Admin::new(config).await.unwrap_err();
    assert_eq!(error.kind(), Some(kind), "{error}");
}

#[tokio::test]
async fn failures_of_the_connection_have_their_kinds() {
    let (down, closing) = (unused_address(), responding("").await);
    let http = responding("HTTP/1.1 400 Bad Request\r\n\r\n").await;
    expect(ClientConfig::new(&down), ErrorKind::Refused).await;
    expect(ClientConfig::new(&closing), ErrorKind::Disconnected).await;
    expect(ClientConfig::new(&http), ErrorKind::OtherProtocol).await;
    let all = ClientConfig::new(&format!("{down},{http},{closing}"));
    expect(all, ErrorKind::OtherProtocol).await;
    let mut impatient = ClientConfig::new(&silent().await);
    impatient.connect_timeout = Duration::from_millis(50);
    expect(impatient, ErrorKind::NoResponse).await;
}

#[tokio::test]
async fn failures_of_tls_have_their_kinds() {
    let (ca, stranger) = (TestCa::new("ca").unwrap(), TestCa::new("other").unwrap());
    let trusting = TlsConfig::trusting(ca.pem().as_bytes()).unwrap();
    let client = |address: &str| ClientConfig::new(address).with_tls(trusting.clone());
    let only_for_clients = ca.certify_with("broker", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    });
    for (own, kind) in [
        (stranger.certify("broker"), ErrorKind::UnknownIssuer),
        (
            ca.certify_hosts("broker", 2020..2090, &["elsewhere"]),
            ErrorKind::WrongHostName,
        ),
        (
            ca.certify_for("broker", 2020..2021),
            ErrorKind::CertificateExpired,
        ),
        (
            ca.certify_for("broker", 2089..2090),
            ErrorKind::CertificateExpired,
        ),
        (only_for_clients, ErrorKind::InvalidCertificate),
    ] {
        expect(client(&tls_server(&own.unwrap(), None).await), kind).await;
    }
    expect(client(&responding("").await), ErrorKind::TlsNotOffered).await;
    let http = responding("HTTP/1.1 400 Bad Request\r\n\r\n").await;
    expect(client(&http), ErrorKind::OtherProtocol).await;

    let mutual = tls_server(&ca.certify("broker").unwrap(), Some(&ca)).await;
    expect(ClientConfig::new(&mutual), ErrorKind::TlsRequired).await;
    expect(client(&mutual), ErrorKind::ClientCertificateRequired).await;
    let own = stranger.certify("client").unwrap();
    let tls = TlsConfig::builder().authorities(ca.pem());
    let tls = tls.identity(own.certificate, own.key).build().unwrap();
    expect(client(&mutual).with_tls(tls), ErrorKind::HandshakeRejected).await;
}

#[tokio::test]
async fn failures_of_a_token_source_have_their_kinds() {
    let client = |provider: &str| {
        let credentials = ClientCredentials::new(format!("http://{provider}/token"), "app", "x");
        mock::client(|_| None).with_sasl(Sasl::tokens(TokenSource::ClientCredentials(credentials)))
    };
    expect(client(&unused_address()), ErrorKind::NoToken).await;
    let rejection = "HTTP/1.1 401 Unauthorized\r\n\r\n{\"error\":\"invalid_client\"}";
    let provider = responding(rejection).await;
    expect(client(&provider), ErrorKind::ClientRejectedByProvider).await;
}

/// The message of the rejection has words of other kinds, which must not matter.
#[tokio::test(start_paused = true)]
async fn rejections_by_a_broker_have_their_kinds() {
    let closing = || mock::client(|_| None);
    expect(closing(), ErrorKind::SaslRequired).await;
    expect(
        closing().with_client_id(mock::WITHOUT_MAJORITY),
        ErrorKind::NoMajority,
    )
    .await;

    let rejecting = |handshake_error: i16, sasl| {
        let handshake = move |_: SaslHandshakeRequest| {
            SaslHandshakeResponse::default().with_error_code(handshake_error)
        };
        let authenticate = |_: SaslAuthenticateRequest| {
            SaslAuthenticateResponse::default()
                .with_error_code(ErrorCode::SASL_AUTHENTICATION_FAILED.0)
                .with_error_message(Some("certificate expired".into()))
        };
        mock::client(move |request| {
            request
                .with(handshake)
                .or_else(|| request.with(authenticate))
        })
        .with_sasl(sasl)
    };
    let password = || Sasl::plain("ann", "wrong");
    let token = Sasl::oauth_bearer(async || Ok("wrong".to_owned()));
    let unsupported = ErrorCode::UNSUPPORTED_SASL_MECHANISM.0;
    expect(
        rejecting(unsupported, password()),
        ErrorKind::UnsupportedMechanism,
    )
    .await;
    expect(rejecting(0, password()), ErrorKind::CredentialsRejected).await;
    expect(rejecting(0, token), ErrorKind::TokenRejected).await;
}

#[cfg(feature = "schemas")]
#[tokio::test]
async fn failures_of_a_registry_have_their_kinds() {
    use crate::RetryPolicy;
    use crate::schemas::{Deleted, Registry, RegistryConfig};

    let (ca, stranger) = (TestCa::new("ca").unwrap(), TestCa::new("other").unwrap());
    let untrusted = tls_server(&stranger.certify("registry").unwrap(), None).await;
    let mutual = tls_server(&ca.certify("registry").unwrap(), Some(&ca)).await;
    let (down, silent) = (unused_address(), silent().await);
    let (long, short) = (Duration::from_secs(60), Duration::from_millis(50));
    for (urls, timeout, kind) in [
        (format!("http://{down}"), long, ErrorKind::Refused),
        (format!("http://{silent}"), short, ErrorKind::NoResponse),
        (
            format!("https://{down},https://{untrusted}"),
            long,
            ErrorKind::UnknownIssuer,
        ),
        (
            format!("https://{mutual}"),
            long,
            ErrorKind::ClientCertificateRequired,
        ),
    ] {
        let config = RegistryConfig::new(&urls)
            .unwrap()
            .with_authorities(ca.pem())
            .with_request_timeout(timeout)
            .with_retry(RetryPolicy::never());
        let subjects = Registry::new(config).subjects(Deleted::Exclude).await;
        let error = subjects.unwrap_err();
        assert_eq!(error.kind(), Some(kind), "{error}");
    }
}
