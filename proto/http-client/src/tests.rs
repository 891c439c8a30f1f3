use super::*;
use std::sync::Arc;
use tidelog_test_certificates::rcgen::IsCa;
use tidelog_test_certificates::{CertifiedKeyPem, TestCa};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

const FETCHER: Fetcher = Fetcher {
    trust_roots: TrustRoots::System,
    timeout: Duration::from_secs(20),
    max_response_bytes: 100,
};

/// Reads a request up to `end`, writes `response`, and returns the request.
async fn respond(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    (end, response): (&str, &str),
) -> String {
    let mut read = Vec::new();
    while !read.ends_with(end.as_bytes()) && stream.read_buf(&mut read).await.unwrap_or(0) > 0 {}
    let _ = stream.write_all(response.as_bytes()).await;
    let _ = stream.shutdown().await;
    String::from_utf8(read).unwrap()
}

/// Starts a server for one request and returns its port.
async fn serve(end: &'static str, response: String) -> (u16, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let served = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        respond(stream, (end, &response)).await
    });
    (port, served)
}

fn acceptor(server: &CertifiedKeyPem) -> TlsAcceptor {
    let chain = vec![CertificateDer::from_pem_slice(server.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(server.key.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(tidelog_tls::provider()));
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_no_client_auth().with_single_cert(chain, key);
    TlsAcceptor::from(Arc::new(config.unwrap()))
}

fn http(status: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status}\r\n{headers}content-length: {length}\r\n\r\n{body}")
}

#[tokio::test]
async fn get_and_post_work() {
    let (port, served) = serve("\r\n\r\n", http("200 OK", "", "{}")).await;
    let url = format!("http://127.0.0.1:{port}/keys?x=1");
    let response = FETCHER.get(&url).await.unwrap();
    assert_eq!(response.document().unwrap(), "{}");
    let request = served.await.unwrap();
    assert!(
        request.starts_with("GET /keys?x=1 HTTP/1.1\r\n"),
        "{request}"
    );
    assert!(
        request.contains(&format!("host: 127.0.0.1:{port}\r\n")),
        "{request}"
    );

    let (port, served) = serve("a=b", http("401 Unauthorized", "", "why")).await;
    let (url, headers) = (format!("http://127.0.0.1:{port}"), [("authorization", "x")]);
    let response = FETCHER.post(&url, &headers, "a=b").await.unwrap();
    assert_eq!((response.status, &response.body[..]), (401, &b"why"[..]));
    let error = response.document().unwrap_err();
    assert!(error.contains("401 Unauthorized"), "{error}");
    let request = served.await.unwrap();
    assert!(
        request.starts_with("POST / ") && request.contains("authorization: x\r\n"),
        "{request}"
    );
}

#[tokio::test]
async fn a_redirect_to_another_host_is_reported_and_not_followed() {
    let moved = http("301 Moved Permanently", "location: https://b/keys\r\n", "");
    let (port, _served) = serve("\r\n\r\n", moved).await;
    let response = FETCHER.get(&format!("http://127.0.0.1:{port}")).await;
    let error = response.unwrap().document().unwrap_err();
    assert!(error.contains("use \"https://b/keys\" instead"), "{error}");
}

#[tokio::test]
async fn size_limit_and_timeout_are_enforced() {
    let long = http("200 OK", "", &"x".repeat(101));
    let unending = format!("HTTP/1.1 200 OK\r\n\r\n{}", "x".repeat(1 << 20));
    for response in [long, unending] {
        let (port, _served) = serve("\r\n\r\n", response).await;
        let error = FETCHER.get(&format!("http://127.0.0.1:{port}")).await;
        assert!(
            matches!(error, Err(FetchError::TooLarge { limit: 100, .. })),
            "{error:?}"
        );
    }
    let (port, _served) = serve("never sent", String::new()).await;
    let impatient = Fetcher {
        timeout: Duration::from_millis(20),
        ..FETCHER
    };
    let error = impatient.get(&format!("http://127.0.0.1:{port}")).await;
    assert!(
        matches!(error, Err(FetchError::Timeout { .. })),
        "{error:?}"
    );
}

#[tokio::test]
async fn a_malformed_response_is_an_error() {
    let short = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nx".to_owned();
    for response in [String::new(), "SSH-2.0\r\n\r\n".to_owned(), short] {
        let (port, _served) = serve("\r\n\r\n", response).await;
        let error = FETCHER
            .get(&format!("http://127.0.0.1:{port}/k?secret"))
            .await;
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
        let error = error.unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("http://127.0.0.1:{port}/k: ")),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_server_is_trusted_only_through_its_ca() {
    let authority = TestCa::new("CA").unwrap();
    let server = authority.certify("server").unwrap();
    let acceptor = acceptor(&server);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "https://127.0.0.1:{}/",
        listener.local_addr().unwrap().port()
    );
    let served = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            if let Ok(stream) = acceptor.accept(stream).await {
                respond(stream, ("\r\n\r\n", &http("200 OK", "", "secret"))).await;
            }
        }
    });
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ca.pem");
    let get = async |pem: &str| {
        std::fs::write(&path, pem).unwrap();
        let fetcher = Fetcher {
            trust_roots: TrustRoots::File(path.clone()),
            ..FETCHER
        };
        fetcher.get(&url).await.map_err(|error| error.to_string())
    };
    assert_eq!(get(&authority.pem()).await.unwrap().body, "secret");
    let edited = format!("\u{feff}{}", authority.pem().replace('\n', " \r\n"));
    assert_eq!(get(&edited).await.unwrap().body, "secret");
    let other_ca = TestCa::new("CA").unwrap();
    let error = get(&other_ca.pem()).await.unwrap_err();
    assert!(error.contains("certificate"), "{error}");
    let error = get("").await.unwrap_err();
    assert!(
        error.contains("ca.pem contains no PEM certificate"),
        "{error}"
    );
    served.abort();
}

/// A fetcher that trusts `pem`, which is in the returned file.
fn trusting(pem: &str) -> (Fetcher, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, pem).unwrap();
    let fetcher = Fetcher {
        trust_roots: TrustRoots::File(file.path().to_owned()),
        ..FETCHER
    };
    (fetcher, file)
}

#[tokio::test]
async fn a_trusted_non_ca_certificate_cannot_issue_others() {
    let ann = TestCa::with("ann", |params| params.is_ca = IsCa::ExplicitNoCa).unwrap();
    let (fetcher, _file) = trusting(&ann.pem());
    for (server, is_trusted) in [(ann.own(), true), (ann.certify("id").unwrap(), false)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/", listener.local_addr().unwrap());
        let serve = async {
            let (stream, _) = listener.accept().await.unwrap();
            if let Ok(stream) = acceptor(&server).accept(stream).await {
                respond(stream, ("\r\n\r\n", &http("200 OK", "", ""))).await;
            }
        };
        let ((), response) = tokio::join!(serve, fetcher.get(&url));
        assert_eq!(response.is_ok(), is_trusted, "{response:?}");
        // Callers classify the error of rustls inside an I/O error.
        if let Err(FetchError::Connection { cause, .. }) = response {
            let inner =
                causes(&*cause).filter_map(|e| e.downcast_ref::<std::io::Error>()?.get_ref());
            assert!(inner.last().unwrap().is::<tokio_rustls::rustls::Error>());
        }
    }
}

#[tokio::test]
async fn requests_have_one_user_agent() {
    for (headers, expected) in [(&[][..], "tidelog/"), (&[("User-Agent", "own")], "own")] {
        let (port, served) = serve("\r\n\r\n", http("200 OK", "", "")).await;
        let url = format!("http://127.0.0.1:{port}");
        FETCHER.post(&url, headers, "").await.unwrap();
        let request = served.await.unwrap();
        assert_eq!(request.matches("user-agent").count(), 1, "{request}");
        assert!(
            request.contains(&format!("user-agent: {expected}")),
            "{request}"
        );
    }
}

#[tokio::test]
async fn a_get_follows_a_limited_number_of_redirects_and_a_post_none() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let moved = http("301 Moved Permanently", "location: /moved\r\n", "");
    // The server redirects a number of times, and returns the last request.
    let serve = async |redirects: usize, last: &str| {
        let mut request = String::new();
        for response in std::iter::repeat_n(&*moved, redirects).chain([last]) {
            request = respond(listener.accept().await.unwrap().0, ("\r\n\r\n", response)).await;
        }
        request
    };
    let keys = http("200 OK", "", "keys");
    let (request, response) = tokio::join!(serve(1, &keys), FETCHER.get(&url));
    assert!(request.starts_with("GET /moved "), "{request}");
    assert_eq!(response.unwrap().document().unwrap(), "keys");
    let (_, response) = tokio::join!(serve(REDIRECTS_MAX, &moved), FETCHER.get(&url));
    assert_eq!(response.unwrap().status, 301);
    let (_, response) = tokio::join!(serve(0, &moved), FETCHER.post(&url, &[], ""));
    assert_eq!(response.unwrap().status, 301);
}

/// The mock proxy answers in place of the server, so the server's name is never resolved.
async fn get_through(
    fetcher: &Fetcher,
    proxy_port: u16,
    url: &str,
) -> Result<HttpResponse, FetchError> {
    let proxy = format!("http://ann:secret@127.0.0.1:{proxy_port}");
    let proxies = Matcher::builder().all(proxy).build_lossy();
    let response = fetcher.request_with_redirects(&proxies, Method::GET, url, &[], Bytes::new());
    response.await
}

const PROXY_CREDENTIALS: &str = "proxy-authorization: Basic YW5uOnNlY3JldA==\r\n";

#[tokio::test]
async fn a_proxy_forwards_plain_requests_except_to_loopback() {
    let (proxy, served) = serve("\r\n\r\n", http("200 OK", "", "proxied")).await;
    let (direct, _served) = serve("\r\n\r\n", http("200 OK", "", "direct")).await;
    let response = get_through(&FETCHER, proxy, &format!("http://127.0.0.1:{direct}")).await;
    assert_eq!(response.unwrap().body, "direct");
    let response = get_through(&FETCHER, proxy, "http://id.invalid/keys").await;
    assert_eq!(response.unwrap().body, "proxied");
    let request = served.await.unwrap();
    assert!(
        request.starts_with("GET http://id.invalid/keys HTTP/1.1"),
        "{request}"
    );
    assert!(request.contains(PROXY_CREDENTIALS), "{request}");
}

#[tokio::test]
async fn a_proxy_tunnels_encrypted_requests() {
    let authority = TestCa::new("CA").unwrap();
    let server = authority.certify_hosts("id", 2020..2090, &["id.invalid"]);
    let acceptor = acceptor(&server.unwrap());
    let (fetcher, _file) = trusting(&authority.pem());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let proxy = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut connect = Vec::new();
        while !connect.ends_with(b"\r\n\r\n") {
            connect.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let stream = acceptor.accept(stream).await.unwrap();
        let request = respond(stream, ("\r\n\r\n", &http("200 OK", "", "keys"))).await;
        (String::from_utf8(connect).unwrap(), request)
    };
    let get = get_through(&fetcher, port, "https://id.invalid/keys");
    let ((connect, request), response) = tokio::join!(proxy, get);
    assert_eq!(response.unwrap().body, "keys");
    assert!(connect.starts_with("CONNECT id.invalid:443 "), "{connect}");
    assert!(connect.contains(PROXY_CREDENTIALS), "{connect}");
    assert!(
        request.starts_with("GET /keys ") && !request.contains("proxy-"),
        "{request}"
    );

    let (port, _served) = serve("\r\n\r\n", http("407 No", "", "")).await;
    let error = get_through(&fetcher, port, "https://id.invalid/keys").await;
    let error = error.unwrap_err().to_string();
    assert!(
        error.contains("proxy http://127.0.0.1:") && !error.contains("secret"),
        "{error}"
    );
}

#[test]
fn retry_after_is_seconds_or_a_date() {
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
    for (value, seconds) in [
        ("30", Some(30)),
        ("Thu, 01 Jan 1970 00:02:00 GMT", Some(60)),
        ("Thu, 01 Jan 1970 00:00:00 GMT", Some(0)),
        ("-1", None),
        ("soon", None),
    ] {
        let parsed = delay(&HeaderValue::from_static(value), now);
        assert_eq!(parsed, seconds.map(Duration::from_secs), "{value}");
    }
}

#[tokio::test]
async fn a_request_with_headers_follows_no_redirect() {
    for method in [Method::GET, Method::PUT, Method::DELETE] {
        let moved = http("307 Temporary Redirect", "location: /other\r\n", "");
        let (port, served) = serve("\r\n\r\n", moved).await;
        let (url, headers) = (format!("http://127.0.0.1:{port}"), [("authorization", "x")]);
        let response = FETCHER.request(method.clone(), &url, &headers, Bytes::new());
        assert_eq!(response.await.unwrap().status, 307);
        let request = served.await.unwrap();
        assert!(request.starts_with(&format!("{method} / ")), "{request}");
    }
}

#[tokio::test]
async fn trust_roots_can_be_pem_text() {
    let ca = TestCa::new("CA").unwrap();
    let acceptor = acceptor(&ca.certify("127.0.0.1").unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let stream = acceptor.accept(stream).await.unwrap();
        respond(stream, ("\r\n\r\n", &http("200 OK", "", "{}"))).await
    });
    let fetcher = Fetcher {
        trust_roots: TrustRoots::Pem(ca.pem().into()),
        ..FETCHER
    };
    assert_eq!(fetcher.get(&url).await.unwrap().status, 200);
}

#[tokio::test]
async fn a_path_that_would_be_rewritten_is_refused() {
    let (port, _served) = serve("\r\n\r\n", http("200 OK", "", "")).await;
    let get = async |path| {
        FETCHER
            .get(&format!("http://127.0.0.1:{port}/{path}"))
            .await
    };
    for path in ["config/.", "subjects/%2E%2e/versions"] {
        let error = get(path).await.unwrap_err();
        assert!(matches!(error, FetchError::InvalidUrl { .. }), "{error}");
    }
    assert_eq!(get("subjects/...?a=/..").await.unwrap().status, 200);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_unreachable_address_leaves_time_for_the_next() {
    // Linux drops the requests that find the backlog full.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(0).unwrap();
    let unreachable = listener.local_addr().unwrap();
    let _backlog = tokio::net::TcpStream::connect(unreachable).await.unwrap();
    let (port, _served) = serve("\r\n\r\n", http("200 OK", "", "")).await;
    let route = Route {
        url: Url::parse("http://localhost").unwrap(),
        proxy: None,
        trust_roots: TrustRoots::System,
        connect_timeout: Duration::from_secs(5),
    };
    let addresses = [unreachable, ([127, 0, 0, 1], port).into()];
    let builder = route.builder().await.unwrap();
    let client = builder.resolve_to_addrs("localhost", &addresses).build();
    let response = client.unwrap().get(route.url.to_string()).send().await;
    assert_eq!(response.unwrap().status(), 200);
}
