use super::*;
use crate::vectored::tests::TestBuffer;
use crate::{Network, Stream};
use std::fs;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tidelog_test_certificates::rcgen::IsCa;
use tidelog_test_certificates::{CertifiedKeyPem, TestCa};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

/// In seconds since the Unix epoch.
const NEW_YEAR_2080: i64 = 3_471_292_800;
const NO_PASSWORDS: Passwords<'_> = Passwords {
    store: "",
    key: None,
};

fn authority(name: &str) -> TestCa {
    TestCa::new(name).expect("a CA")
}

fn pem(text: &str) -> Store {
    Store::read(StoreKind::Pem, text.as_bytes(), NO_PASSWORDS).expect("PEM")
}

fn openssl(dir: &Path, arguments: &str) {
    let run = Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(dir)
        .output()
        .expect("openssl is installed");
    assert!(run.status.success(), "{arguments}: {run:?}");
}

/// Some wrong passwords happen to yield valid padding.
#[test]
fn every_wrong_password_is_reported_as_wrong() {
    let certified = authority("CA").certify("broker").expect("a certificate");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| dir.path().join(name);
    fs::write(path("all.pem"), certified.keystore()).expect("written");
    let quick = "-v2 aes-128-cbc -iter 1";
    let arguments = format!("pkcs8 -topk8 -in all.pem -passout pass:right -out key.pem {quick}");
    openssl(dir.path(), &arguments);
    let bytes = fs::read(path("key.pem")).expect("read");
    for number in 0..2000 {
        let passwords = Passwords {
            store: &format!("wrong-{number}"),
            key: None,
        };
        let error = Store::read(StoreKind::Pem, &bytes, passwords).expect_err("a wrong password");
        assert!(error.contains("password is wrong"), "{error}");
    }
}

#[test]
fn a_key_in_the_traditional_encryption_is_read() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let text = |name| fs::read_to_string(dir.path().join(name)).expect("read");
    openssl(
        dir.path(),
        "ecparam -name prime256v1 -genkey -noout -out plain.pem",
    );
    for cipher in ["des3", "aes128", "aes192", "aes256"] {
        openssl(
            dir.path(),
            &format!("ec -in plain.pem -{cipher} -passout pass:right -out key.pem"),
        );
        let read = |store| {
            Store::read(
                StoreKind::Pem,
                text("key.pem").as_bytes(),
                Passwords { store, key: None },
            )
        };
        assert_eq!(
            read("right").expect(cipher).keys,
            pem(&text("plain.pem")).keys
        );
        assert!(
            read("wrong")
                .expect_err(cipher)
                .contains("password is wrong")
        );
    }
}

/// Covers every scheme that OpenSSL writes, including the legacy ones.
#[test]
fn keystores_are_read_with_their_passwords_only() {
    let authority = authority("CA");
    let broker = authority.certify("broker").expect("a certificate");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| dir.path().join(name);
    fs::write(path("all.pem"), broker.keystore() + &authority.pem()).expect("written");
    let expected = pem(&(broker.keystore() + &authority.pem()));
    let export = "pkcs12 -export -in all.pem -passout pass:sécret -out";
    let old = "-keypbe PBE-SHA1-3DES -macalg sha1 -certpbe";
    let topk8 = "pkcs8 -topk8 -in all.pem -passout pass:sécret -out";
    for (arguments, kind) in [
        (format!("{export} new.p12"), StoreKind::Java),
        (
            format!("{export} 3des.p12 {old} PBE-SHA1-3DES"),
            StoreKind::Java,
        ),
        (
            format!("{export} plain.p12 -certpbe NONE -keypbe AES-128-CBC"),
            StoreKind::Java,
        ),
        (format!("{topk8} new.pem -v2 aes-192-cbc"), StoreKind::Pem),
        (format!("{topk8} old.pem -v1 PBE-SHA1-3DES"), StoreKind::Pem),
    ] {
        openssl(dir.path(), &arguments);
        let file = arguments.split(' ').find(|word| {
            let ends = |ending| word.ends_with(ending);
            *word != "all.pem" && (ends(".p12") || ends(".pem"))
        });
        let bytes = fs::read(path(file.expect("a file"))).expect("read");
        let read = |password| {
            let passwords = Passwords {
                store: password,
                key: None,
            };
            Store::read(kind, &bytes, passwords)
        };
        let store = read("sécret").expect(&arguments);
        assert_eq!(store.keys, expected.keys, "{arguments}");
        if kind == StoreKind::Java {
            assert_eq!(store.certificates, expected.certificates, "{arguments}");
            Identity::of(&store).expect(&arguments);
            let passwords = Passwords {
                store: "sécret",
                key: Some("another"),
            };
            let error = Store::read(kind, &bytes, passwords).expect_err(&arguments);
            assert!(error.contains("private key: the password"), "{error}");
        }
        let error = read("secret").map(drop).expect_err(&arguments);
        assert!(error.contains("password is wrong"), "{arguments}: {error}");
        let error = read("").map(drop).expect_err(&arguments);
        assert!(error.contains("password"), "{arguments}: {error}");
        for length in 0..bytes.len() {
            let passwords = Passwords {
                store: "sécret",
                key: None,
            };
            // No truncation causes a panic.
            let _ = Store::read(kind, &bytes[..length], passwords);
        }
    }
}

#[test]
fn a_certificate_and_its_key_are_found_among_others() {
    let (root, other) = (authority("CA"), authority("Other"));
    let broker = root.certify("broker").expect("a certificate");
    let untrusted = other.certify("stranger").expect("a certificate");
    let text = [
        &untrusted.certificate,
        &root.pem(),
        &broker.key,
        &broker.certificate,
    ];
    let identity = Identity::of(&pem(&text.map(String::as_str).concat())).expect("an identity");
    let presented: Vec<_> = identity.key.cert.iter().map(client_names::of).collect();
    let presented: Vec<_> = presented.iter().flatten().map(String::as_str).collect();
    assert_eq!(presented, ["CN=broker,O=Tests", "CN=CA,O=Tests"]);
    // The first day of 2090.
    assert_eq!(identity.expires_at, 3_786_912_000);
    for (text, reason) in [
        (&broker.certificate, "no private key"),
        (&broker.key, "no certificate"),
        (
            &(broker.key.clone() + &untrusted.certificate),
            "no certificate in the keystore matches its private key",
        ),
    ] {
        let error = Identity::of(&pem(text)).expect_err(reason);
        assert!(error.contains(reason), "{error}");
    }
}

/// An acceptor that admits clients whose subject does not contain "mallory".
fn acceptor(broker: &CertifiedKeyPem, authority: &TestCa, is_required: bool) -> Acceptor {
    let authorities = ClientAuth::truststore(pem(&authority.pem()));
    let options = TlsOptions {
        identity: Identity::of(&pem(&broker.keystore())).expect("an identity"),
        client_auth: Some(ClientAuth {
            truststore: authorities.expect("a truststore"),
            is_required,
            subject_filter: Arc::new(|name| !name.contains("mallory")),
        }),
        versions: vec![Version::Tls12, Version::Tls13],
        cipher_suites: Vec::new(),
        load: Load::Clients,
    };
    Acceptor::new(options).expect("an acceptor")
}

fn client(
    trusts: &TestCa,
    presents: Option<&CertifiedKeyPem>,
    version: &'static SupportedProtocolVersion,
) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM");
    roots.add(certificate(&trusts.pem())).expect("a CA");
    let config = ClientConfig::builder_with_provider(Arc::new(tidelog_tls::provider()))
        .with_protocol_versions(&[version])
        .expect("a version")
        .with_root_certificates(roots);
    match presents {
        None => config.with_no_client_auth(),
        Some(own) => {
            let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).expect("a key");
            let config = config.with_client_auth_cert(vec![certificate(&own.certificate)], key);
            config.expect("a certificate with its key")
        }
    }
}

/// Both ends of a loopback connection.
async fn connection() -> (Stream, TcpStream) {
    let listener = Network::System.bind("127.0.0.1:0").await.expect("bound");
    let port = listener.port().expect("a port");
    let connected = TcpStream::connect(("127.0.0.1", port));
    let (accepted, connected) = tokio::join!(listener.accept(), connected);
    (accepted.expect("accepted").0, connected.expect("connected"))
}

/// Performs a handshake. Returns the server's result and the error that ends the client's first
/// read.
async fn handshake(
    acceptor: &Acceptor,
    client: ClientConfig,
) -> (Result<Client, HandshakeError>, io::Error) {
    let (server, stream) = connection().await;
    let talk = async {
        let name = ServerName::try_from("localhost").expect("a name");
        let mut stream = TlsConnector::from(Arc::new(client))
            .connect(name, stream)
            .await?;
        // In TLS 1.3 the client finishes before the server has verified its certificate.
        stream.read_u8().await
    };
    let serve = async {
        let mut accepted = acceptor.accept(server).await;
        if let Ok(client) = &mut accepted {
            client.stream.shutdown().await.expect("closed");
        }
        accepted
    };
    let (accepted, received) = tokio::join!(serve, talk);
    (accepted, received.expect_err("the server sends no data"))
}

#[tokio::test]
async fn clients_are_identified_by_certificate_or_rejected_with_an_alert() {
    let (ours, other) = (authority("CA"), authority("Other"));
    let broker = ours.certify("broker").expect("a certificate");
    let certify = |name, years| ours.certify_for(name, years).expect("a certificate");
    let ann = certify("ann", 2020..2090);
    let untrusted = other.certify("ann").expect("a certificate");
    let required = acceptor(&broker, &ours, true);
    let requested = acceptor(&broker, &ours, false);
    for version in [&TLS12, &TLS13] {
        let (accepted, _) = handshake(&required, client(&ours, Some(&ann), version)).await;
        let name = accepted
            .map(|client| client.name)
            .expect("the client is accepted");
        assert_eq!(name.as_deref(), Some("CN=ann,O=Tests"));
        let (accepted, _) = handshake(&requested, client(&ours, None, version)).await;
        assert_eq!(accepted.map(|client| client.name), Ok(None));
        for (presented, reason, alert) in [
            (None, "no certificate", ""),
            (
                Some(certify("ann", 2020..2021)),
                "has expired",
                "CertificateExpired",
            ),
            (
                Some(certify("ann", 2089..2090)),
                "not valid yet",
                "CertificateExpired",
            ),
            (
                Some(certify("mallory", 2020..2090)),
                "no principal mapping rule matches the certificate's subject; the \
                 certificate's subject is CN=mallory,O=Tests",
                "AccessDenied",
            ),
            (Some(untrusted.clone()), "is not trusted", "UnknownCA"),
        ] {
            let (accepted, received) =
                handshake(&required, client(&ours, presented.as_ref(), version)).await;
            let error = accepted.map(drop).expect_err(reason).to_string();
            assert!(error.contains(reason), "{error}");
            assert!(received.to_string().contains(alert), "{received}");
        }
        let (accepted, _) = handshake(&required, client(&other, Some(&ann), version)).await;
        let error = accepted.map(drop).expect_err("not trusted").to_string();
        assert!(
            error.contains("rejected this broker's certificate"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn non_tls_clients_get_distinct_errors() {
    let ours = authority("CA");
    let broker = ours.certify("broker").expect("a certificate");
    let acceptor = acceptor(&broker, &ours, false);
    for (sent, expected) in [
        (&b""[..], HandshakeError::NoHandshake),
        // A Kafka request and an HTTP request.
        (&[0, 0, 0, 30, 0, 18, 0, 3], HandshakeError::PlainText),
        (b"GET / HTTP/1.1\r\n\r\n", HandshakeError::PlainText),
        (
            &[0x16, 3, 1, 2, 0, 1],
            HandshakeError::Handshake(
                "the peer closed the connection during the TLS handshake".to_owned(),
            ),
        ),
    ] {
        let (server, mut client) = connection().await;
        client.write_all(sent).await.expect("written");
        client.shutdown().await.expect("closed");
        let error = acceptor.accept(server).await.map(drop);
        assert_eq!(error, Err(expected));
        // The server closes without sending bytes that a plaintext client could mistake for a
        // response.
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.expect("an end");
        assert_eq!(received, [], "{sent:?}");
    }
}

/// Includes partial writes.
#[tokio::test]
async fn slices_arrive_in_order() {
    let ours = authority("CA");
    let broker = ours.certify("broker").expect("a certificate");
    let acceptor = acceptor(&broker, &ours, false);
    let piece = TestBuffer::repeat;
    let many = (0..3000).map(|n| piece(n as u8, n % 90));
    let pieces: Vec<TestBuffer> = [piece(1, 1), piece(2, 3 << 20), piece(3, 7)]
        .into_iter()
        .chain(many)
        .collect();
    let expected = TestBuffer::concat(&pieces);
    let (server, stream) = connection().await;
    let send = async {
        let accepted = acceptor.accept(server).await.map_err(io::Error::other)?;
        let (_read, mut write) = accepted.stream.into_split();
        write.write_slices(pieces).await?;
        write.send_close_notify().await;
        io::Result::Ok(())
    };
    let receive = async {
        let name = ServerName::try_from("localhost").expect("a name");
        let connector = TlsConnector::from(Arc::new(client(&ours, None, &TLS13)));
        let mut stream = connector.connect(name, stream).await?;
        let mut got = Vec::new();
        // Without `close_notify` this would be an error.
        stream.read_to_end(&mut got).await?;
        io::Result::Ok(got)
    };
    let both = async { tokio::try_join!(send, receive) };
    let both = tokio::time::timeout(Duration::from_secs(20), both).await;
    let ((), got) = both.expect("in time").expect("sent and received");
    assert!(got == expected, "{} of {} bytes", got.len(), expected.len());
}

/// Connects one server to another by `name`. Returns the number of bytes that the caller received,
/// and the caller's host names as the callee saw them.
async fn call(
    own: &CertifiedKeyPem,
    called: &CertifiedKeyPem,
    authority: &TestCa,
    name: &str,
) -> (Result<usize, String>, Result<Vec<String>, HandshakeError>) {
    let options = |own: &CertifiedKeyPem| {
        let authorities = ClientAuth::truststore(pem(&authority.pem()));
        TlsOptions {
            identity: Identity::of(&pem(&own.keystore())).expect("an identity"),
            client_auth: Some(ClientAuth {
                truststore: authorities.expect("a truststore"),
                is_required: true,
                subject_filter: Arc::new(|_| true),
            }),
            versions: vec![Version::Tls12, Version::Tls13],
            cipher_suites: Vec::new(),
            load: Load::Bulk,
        }
    };
    let connector = Connector::new(&options(own)).expect("a connector");
    let acceptor = Acceptor::new(options(called)).expect("an acceptor");
    let (server, client) = connection().await;
    let serve = async {
        let mut client = acceptor.accept(server).await?;
        let sent = client.stream.write_all(&vec![7; PAYLOAD_BYTES]).await;
        sent.expect("written");
        client.stream.shutdown().await.expect("closed");
        Ok(client.hosts.names())
    };
    let listen = async {
        let mut stream = connector.connect(name, Stream::Tcp(client)).await?;
        let mut received = Vec::new();
        let read = stream.read_to_end(&mut received).await;
        read.map_err(|error| reason(&error))
    };
    tokio::join!(listen, serve)
}

const PAYLOAD_BYTES: usize = 3 << 20;

#[tokio::test]
async fn servers_authenticate_each_other() {
    let (ours, other) = (authority("CA"), authority("Other"));
    let certify = |hosts: &[&str], years| {
        let certified = ours.certify_hosts("broker", years, hosts);
        certified.expect("a certificate")
    };
    let first = certify(&["b1.example.com"], 2020..2090);
    let second = certify(&["b2.example.com", "10.0.0.2"], 2020..2090);
    let late = certify(&["b2.example.com"], 2020..2021);
    for name in ["b2.example.com", "10.0.0.2"] {
        let (received, accepted_hosts) = call(&first, &second, &ours, name).await;
        assert_eq!(received, Ok(PAYLOAD_BYTES));
        assert_eq!(accepted_hosts, Ok(vec!["b1.example.com".to_owned()]));
    }
    let (received, _) = call(&first, &second, &ours, "b3.example.com").await;
    let error = received.expect_err("another name");
    assert!(
        error.contains("not valid for b3.example.com, only for"),
        "{error}"
    );
    assert!(
        error.ends_with("only for b2.example.com, 10.0.0.2"),
        "{error}"
    );
    let (received, _) = call(&first, &late, &ours, "b2.example.com").await;
    assert_eq!(received, Err("the certificate has expired".to_owned()));
    let (received, accepted_hosts) = call(&late, &second, &ours, "b2.example.com").await;
    let error = received.expect_err("expired");
    assert!(
        error.contains("rejected this broker's certificate"),
        "{error}"
    );
    assert!(
        accepted_hosts
            .expect_err("expired")
            .to_string()
            .contains("has expired")
    );
    let untrusted = other.certify("broker").expect("a certificate");
    let (received, _) = call(&untrusted, &second, &ours, "b2.example.com").await;
    assert!(received.is_err());
}

#[tokio::test]
async fn a_trusted_certificate_that_is_no_ca_cannot_issue_others() {
    let ann = TestCa::with("ann", |params| params.is_ca = IsCa::ExplicitNoCa);
    let ann = ann.expect("a certificate");
    let (own, forged) = (ann.own(), ann.certify("admin").expect("a certificate"));
    let (received, _) = call(&own, &own, &ann, "localhost").await;
    assert_eq!(received, Ok(PAYLOAD_BYTES));
    let (_, accepted) = call(&forged, &own, &ann, "localhost").await;
    let rejected = accepted.expect_err("a forged client").to_string();
    assert!(rejected.contains("is not trusted"), "{rejected}");
    let (received, _) = call(&own, &forged, &ann, "localhost").await;
    let rejected = received.expect_err("a forged server");
    assert!(rejected.contains("is not trusted"), "{rejected}");
}

#[tokio::test]
async fn a_self_signed_ca_certificate_in_the_truststore_is_accepted_from_its_holder() {
    let ann = authority("ann");
    let (received, accepted) = call(&ann.own(), &ann.own(), &ann, "localhost").await;
    assert_eq!((received, accepted.map(drop)), (Ok(PAYLOAD_BYTES), Ok(())));
}

#[test]
fn a_valid_certificate_is_preferred_to_an_expired_one() {
    let root = authority("CA");
    let expired = root.certify_for("broker", 2020..2021).expect("issued");
    let renew = |years| root.renew("broker", years, &expired.key).expect("issued");
    let (renewed, future) = (renew(2020..2080), renew(2089..2090));
    let other_key = root.certify_for("broker", 2020..2080).expect("issued");
    for text in [
        expired.keystore() + &renewed.certificate,
        future.keystore() + &renewed.certificate,
        renew(2020..2070).keystore() + &renewed.certificate,
        expired.keystore() + &other_key.keystore(),
    ] {
        let identity = Identity::of(&pem(&text)).expect("an identity");
        assert_eq!(identity.expires_at, NEW_YEAR_2080);
    }
    let intermediate = |years| root.intermediate("Issuing CA", years).expect("a CA");
    let (old, new) = (intermediate(2020..2021), intermediate(2020..2080));
    let broker = new.certify("broker").expect("issued").keystore();
    let identity = Identity::of(&pem(&(broker + &old.pem() + &new.pem())));
    assert_eq!(identity.expect("an identity").expires_at, NEW_YEAR_2080);
}

/// The file was written by Bouncy Castle 1.72 with its defaults. Its key is used nowhere else.
#[test]
fn a_keystore_with_indefinite_lengths_is_read() {
    let bytes = include_bytes!("bouncy-castle.p12");
    assert_eq!(bytes[..2], [0x30, 0x80]);
    let read = |store| Store::read(StoreKind::Java, bytes, Passwords { store, key: None });
    let identity = Identity::of(&read("secret").expect("a store")).expect("an identity");
    assert_eq!(identity.key.cert.len(), 2);
    assert_eq!(identity.hosts().names(), ["localhost"]);
    assert_eq!(read("other"), Err("the password is wrong".to_owned()));
}

#[tokio::test]
async fn a_client_with_a_p521_key_is_rejected_with_the_supported_keys() {
    let ours = authority("CA");
    let acceptor = acceptor(&ours.certify("broker").expect("issued"), &ours, true);
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("ca.pem"), ours.own().keystore()).expect("written");
    openssl(
        dir.path(),
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -subj /CN=ann -CA ca.pem \
         -addext basicConstraints=CA:FALSE -keyout ann.key -out ann.pem",
    );
    let listener = Network::System.bind("127.0.0.1:0").await.expect("bound");
    let address = format!("127.0.0.1:{}", listener.port().expect("a port"));
    for version in ["-tls1_2", "-tls1_3"] {
        let _client = tokio::process::Command::new("openssl")
            .args(["s_client", version, "-connect", &address])
            .args(["-cert", "ann.pem", "-key", "ann.key"])
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("openssl is installed");
        let (stream, _) = listener.accept().await.expect("accepted");
        let rejected = acceptor.accept(stream).await.map(drop);
        let reason = rejected.expect_err(version).to_string();
        assert!(reason.contains("not P-521"), "{version}: {reason}");
    }
}
