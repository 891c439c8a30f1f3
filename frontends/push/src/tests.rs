//! The sender against receivers on loopback.

use crate::{PushError, Request, Sender, TrustRoots};
use std::sync::Arc;
use std::time::Duration;
use tidelog_http_client::{Stream, Url};
use tidelog_test_certificates::TestCa;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

fn sender(targets: &str) -> Sender {
    Sender::new(targets.parse().unwrap(), TrustRoots::System)
}

async fn listen(scheme: &str) -> (TcpListener, Request) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("{scheme}://{}?token=secret", listener.local_addr().unwrap());
    (listener, Request::post(url, "body"))
}

async fn respond(stream: &mut impl Stream, head: &str, body: &str) {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\nbody") {
        request.push(stream.read_u8().await.unwrap());
    }
    assert!(request.starts_with(b"POST /?token=secret HTTP/1.1\r\n"));
    let response = format!(
        "HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await.ok();
    stream.flush().await.ok();
}

#[tokio::test]
async fn connections_are_reused_and_replaced_and_redirects_are_not_followed() {
    let (listener, request) = listen("http").await;
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        respond(
            &mut stream,
            "307 Moved\r\nlocation: /b\r\nretry-after: 7",
            "",
        )
        .await;
        respond(&mut stream, "429 Busy\r\nretry-after: 7", "busy").await;
        drop(stream);
        let (mut stream, _) = listener.accept().await.unwrap();
        respond(&mut stream, "200 OK", &"x".repeat(100_000)).await;
    });
    let sender = sender("127.0.0.1:*");
    for expected in [(307, None, 0), (429, Some(7), 4), (200, None, 0)] {
        let response = sender.send(request.clone()).await.unwrap();
        let retry_after = response.retry_after.map(|delay| delay.as_secs());
        assert_eq!(
            (response.status, retry_after, response.body.len()),
            expected
        );
    }
}

#[tokio::test]
async fn a_silent_receiver_times_out() {
    let (_listener, request) = listen("http").await;
    let limit = Duration::from_millis(50);
    let sent = sender("127.0.0.1:*").send(request.timeout(limit)).await;
    assert_eq!(sent.unwrap_err(), PushError::Timeout(limit));
}

#[tokio::test]
async fn a_slow_lookup_does_not_use_up_the_timeout() {
    let (listener, request) = listen("http").await;
    let (address, url) = (
        listener.local_addr().unwrap(),
        Url::parse(&request.url).unwrap(),
    );
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        respond(&mut stream, "200 OK", "").await;
    });
    let lookup = async {
        tokio::time::pause();
        tokio::time::sleep(request.timeout * 2).await;
        tokio::time::resume();
        Ok(vec![address])
    };
    let sent = sender("127.0.0.1:*")
        .send_after(lookup, &url, &request)
        .await;
    assert_eq!(sent.unwrap().status, 200);
}

#[tokio::test]
async fn a_refused_request_opens_no_connection() {
    let (listener, request) = listen("http").await;
    for (targets, value, reason) in [
        ("", "", "not an allowed target"),
        ("127.0.0.1", "", "not an allowed target"),
        ("0.0.0.0/0:*", "", "not public"),
        ("127.0.0.1:*", "a\r\nb: c", "header value"),
    ] {
        let sent = sender(targets)
            .send(request.clone().header("a", value))
            .await;
        let error = sent.unwrap_err().to_string();
        assert!(
            error.contains(reason) && !error.contains("secret"),
            "{error}"
        );
    }
    assert!(listener.into_std().unwrap().accept().is_err());
    assert!(sender("a.example").check("https://a.example/").is_ok());
    assert!(sender("a.example").check("https://u@a.example/").is_err());
}

#[tokio::test]
async fn the_receivers_certificate_is_verified() {
    let ca = TestCa::new("CA").unwrap();
    let server = ca.certify("127.0.0.1").unwrap();
    let chain = vec![CertificateDer::from_pem_slice(server.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(server.key.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(tidelog_tls::provider()));
    let config = config
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let acceptor = TlsAcceptor::from(Arc::new(config.with_single_cert(chain, key).unwrap()));
    let (listener, request) = listen("https").await;
    tokio::spawn(async move {
        loop {
            if let Ok(mut stream) = acceptor.accept(listener.accept().await.unwrap().0).await {
                respond(&mut stream, "200 OK", "").await;
            }
        }
    });
    for (ca, is_trusted) in [(TestCa::new("Other").unwrap(), false), (ca, true)] {
        let sender = Sender::new(
            "127.0.0.1:*".parse().unwrap(),
            TrustRoots::Pem(ca.pem().into()),
        );
        assert_eq!(sender.send(request.clone()).await.is_ok(), is_trusted);
    }
}

#[tokio::test]
async fn the_status_102_can_be_the_response() {
    let (listener, request) = listen("http").await;
    let receiver = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        respond(&mut stream, "102 Processing", "").await;
        stream
    };
    let sender = sender("127.0.0.1:*");
    let (response, _stream) = tokio::join!(sender.send(request.until_processing()), receiver);
    assert_eq!(response.unwrap().status, 102);
}
