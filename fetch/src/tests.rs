use super::*;
use std::sync::Arc;
use tidelog_test_certificates::Authority;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

const FETCHER: Fetcher = Fetcher {
    authorities: Authorities::System,
    time_max: Duration::from_secs(20),
    bytes_max: 100,
};

/// Reads a request up to `end` and gives `answer`; the task has what it read.
async fn talk(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    (end, answer): (&str, &str),
) -> String {
    let mut read = Vec::new();
    while !read.ends_with(end.as_bytes()) && stream.read_buf(&mut read).await.unwrap_or(0) > 0 {}
    let _ = stream.write_all(answer.as_bytes()).await;
    let _ = stream.shutdown().await;
    String::from_utf8(read).unwrap()
}

/// A server for one question, and its port.
async fn serve(end: &'static str, answer: String) -> (u16, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let served = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        talk(stream, (end, &answer)).await
    });
    (port, served)
}

fn http(status: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status}\r\n{headers}content-length: {length}\r\n\r\n{body}")
}

#[tokio::test]
async fn a_document_is_got_and_posted() {
    let (port, served) = serve("\r\n\r\n", http("200 OK", "", "{}")).await;
    let url = format!("http://127.0.0.1:{port}/keys?x=1");
    let answer = FETCHER.get(&url).await.unwrap();
    assert_eq!(answer.document().unwrap(), "{}");
    let asked = served.await.unwrap();
    assert!(asked.starts_with("GET /keys?x=1 HTTP/1.1\r\n"), "{asked}");
    assert!(
        asked.contains(&format!("host: 127.0.0.1:{port}\r\n")),
        "{asked}"
    );

    let (port, served) = serve("a=b", http("401 Unauthorized", "", "why")).await;
    let (url, headers) = (format!("http://127.0.0.1:{port}"), [("authorization", "x")]);
    let answer = FETCHER.post(&url, &headers, "a=b").await.unwrap();
    assert_eq!((answer.status, &answer.body[..]), (401, &b"why"[..]));
    let refused = answer.document().unwrap_err();
    assert!(refused.contains("401 Unauthorized"), "{refused}");
    let asked = served.await.unwrap();
    assert!(
        asked.starts_with("POST / ") && asked.contains("authorization: x\r\n"),
        "{asked}"
    );
}

#[tokio::test]
async fn another_place_is_told_and_not_asked() {
    let moved = http("301 Moved Permanently", "location: https://b/keys\r\n", "");
    let (port, _served) = serve("\r\n\r\n", moved).await;
    let answer = FETCHER.get(&format!("http://127.0.0.1:{port}")).await;
    let refused = answer.unwrap().document().unwrap_err();
    assert!(
        refused.contains("ask \"https://b/keys\" instead"),
        "{refused}"
    );
}

#[tokio::test]
async fn what_never_ends_or_never_comes_is_given_up() {
    let long = http("200 OK", "", &"x".repeat(101));
    let unending = format!("HTTP/1.1 200 OK\r\n\r\n{}", "x".repeat(1 << 20));
    for answer in [long, unending] {
        let (port, _served) = serve("\r\n\r\n", answer).await;
        let refused = FETCHER.get(&format!("http://127.0.0.1:{port}")).await;
        assert!(
            matches!(refused, Err(FetchError::Size { limit: 100, .. })),
            "{refused:?}"
        );
    }
    let (port, _served) = serve("never sent", String::new()).await;
    let hasty = Fetcher {
        time_max: Duration::from_millis(20),
        ..FETCHER
    };
    let refused = hasty.get(&format!("http://127.0.0.1:{port}")).await;
    assert!(
        matches!(refused, Err(FetchError::Time { .. })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn what_is_no_http_is_an_error() {
    let short = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nx".to_owned();
    for answer in [String::new(), "SSH-2.0\r\n\r\n".to_owned(), short] {
        let (port, _served) = serve("\r\n\r\n", answer).await;
        let refused = FETCHER.get(&format!("http://127.0.0.1:{port}/k")).await;
        let refused = refused.unwrap_err().to_string();
        assert!(
            refused.starts_with(&format!("http://127.0.0.1:{port}/k: ")),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn a_server_is_trusted_by_its_authority_only() {
    let authority = Authority::new("CA").unwrap();
    let server = authority.certify("server").unwrap();
    let chain = vec![CertificateDer::from_pem_slice(server.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(server.key.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_no_client_auth().with_single_cert(chain, key);
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "https://127.0.0.1:{}/",
        listener.local_addr().unwrap().port()
    );
    let served = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            if let Ok(stream) = acceptor.accept(stream).await {
                talk(stream, ("\r\n\r\n", &http("200 OK", "", "secret"))).await;
            }
        }
    });
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("ca.pem");
    let get = async |pem: &str| {
        std::fs::write(&path, pem).unwrap();
        let fetcher = Fetcher {
            authorities: Authorities::File(path.clone()),
            ..FETCHER
        };
        fetcher.get(&url).await.map_err(|error| error.to_string())
    };
    assert_eq!(get(&authority.pem()).await.unwrap().body, "secret");
    let edited = format!("\u{feff}{}", authority.pem().replace('\n', " \r\n"));
    assert_eq!(get(&edited).await.unwrap().body, "secret");
    let stranger = Authority::new("CA").unwrap();
    let refused = get(&stranger.pem()).await.unwrap_err();
    assert!(refused.contains("certificate"), "{refused}");
    let refused = get("").await.unwrap_err();
    assert!(refused.contains("ca.pem has no certificate"), "{refused}");
    served.abort();
}
