use super::keys::{KeySet, VerifyError};
use super::source::KeySource;
use super::token::Token;
use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD as BASE64URL};
use proptest::prelude::*;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tidelog_broker_metadata::config::Source as From;
use tidelog_broker_metadata::config::oauth::{KeyLocation, KeySettings};
use tidelog_http_client::TrustRoots;
use tidelog_replication::tasks::Tasks;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

const KEYS: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// Keys, and tokens that other implementations signed with them.
fn known() -> (KeySet, Value) {
    let known: Value = serde_json::from_str(include_str!("known.json")).expect("JSON");
    let keys = KeySet::read(known["jwks"].to_string().as_bytes());
    (keys.expect("keys"), known["tokens"].clone())
}

/// An issuer with one key of the given ID.
struct Issuer(&'static str, Ed25519KeyPair);

impl Issuer {
    fn new(name: &'static str) -> Issuer {
        let key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).expect("a key");
        Issuer(
            name,
            Ed25519KeyPair::from_pkcs8(key.as_ref()).expect("a key"),
        )
    }

    fn jwks(&self) -> String {
        let x = BASE64URL.encode(self.1.public_key());
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": self.0, "x": x}]}).to_string()
    }

    fn token(&self, user: &str) -> String {
        let header = json!({"alg": "EdDSA", "kid": self.0});
        let claims = json!({"sub": user, "iat": 1, "exp": 4_102_444_800_i64});
        signed(&header, &claims, |text| self.1.sign(text).as_ref().to_vec())
    }
}

fn signed(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let [header, claims] = [header, claims].map(|part| BASE64URL.encode(part.to_string()));
    let signature = BASE64URL.encode(sign(format!("{header}.{claims}").as_bytes()));
    format!("{header}.{claims}.{signature}")
}

#[test]
fn known_signatures_verify_and_tampered_ones_do_not() {
    let (keys, tokens) = known();
    let tokens = tokens.as_object().expect("tokens");
    assert_eq!(tokens.len(), 9);
    for (algorithm, token) in tokens {
        let token = token.as_str().expect("text");
        let read = Token::read(token).expect("a token");
        assert_eq!(keys.verify(&read), Ok(()), "{algorithm}");
        let mut other = Token::read(token).expect("a token");
        other.signature[7] ^= 1;
        assert_eq!(keys.verify(&other), Err(VerifyError::WrongSignature));
        let mut other = Token::read(token).expect("a token");
        other.signed = &other.signed[1..];
        assert_eq!(keys.verify(&other), Err(VerifyError::WrongSignature));
    }
}

/// Anyone who can read the public key could forge such tokens.
#[test]
fn unsigned_and_hmac_tokens_are_rejected() {
    let issuer = Issuer::new("k");
    let keys = KeySet::read(issuer.jwks().as_bytes()).expect("keys");
    let public = hmac::Key::new(hmac::HMAC_SHA256, issuer.1.public_key().as_ref());
    let claims = json!({"sub": "ann", "iat": 1, "exp": 4_102_444_800_i64});
    for algorithm in [
        "none", "None", "", "HS256", "HS512", "EdDSA", "RS256", "ES256",
    ] {
        let header = json!({"alg": algorithm, "kid": "k"});
        for token in [
            signed(&header, &claims, |_| Vec::new()),
            signed(&header, &claims, |text| {
                hmac::sign(&public, text).as_ref().to_vec()
            }),
        ] {
            let verified = keys.verify(&Token::read(&token).expect("a token"));
            assert!(
                matches!(
                    verified,
                    Err(VerifyError::Invalid(_) | VerifyError::WrongSignature)
                ),
                "{algorithm}"
            );
        }
    }
    let header = json!({"alg": "EdDSA", "crit": ["exp"]});
    let error = Token::read(&signed(&header, &claims, |_| Vec::new())).map(drop);
    assert!(
        error
            .expect_err("an unknown critical extension")
            .contains("crit")
    );
}

#[test]
fn keys_for_other_purposes_are_ignored() {
    let (_, tokens) = known();
    let text = include_str!("known.json");
    let token = Token::read(tokens["RS256"].as_str().expect("text")).expect("a token");
    let with = |change: &dyn Fn(&mut Value)| {
        let mut known: Value = serde_json::from_str(text).expect("JSON");
        change(&mut known["jwks"]["keys"][0]);
        let keys = KeySet::read(known["jwks"].to_string().as_bytes());
        keys.expect("other keys").verify(&token)
    };
    assert_eq!(with(&|key| key["alg"] = json!("RS256")), Ok(()));
    assert_eq!(with(&|key| key["kid"] = Value::Null), Ok(()));
    let zero = |key: &mut Value| {
        let n = BASE64URL
            .decode(key["n"].as_str().expect("text"))
            .expect("base64");
        key["n"] = json!(BASE64URL.encode([&[0], &n[..]].concat()));
    };
    assert_eq!(with(&zero), Ok(()));
    assert_ne!(with(&|key| key["alg"] = json!("PS256")), Ok(()));
    let unknown = Err(VerifyError::UnknownKey);
    assert_eq!(with(&|key| key["use"] = json!("enc")), unknown);
    assert_eq!(with(&|key| key["n"] = json!("AQAB")), unknown);
    assert_eq!(with(&|key| key["kid"] = json!("other")), unknown);
    let error = KeySet::read(b"<html>").expect_err("an invalid JWKS");
    assert!(error.contains("not a JWKS"), "{error}");
    let keys = KeySet::read(br#"{"keys": [{"kty": "oct"}]}"#);
    assert!(keys.expect("a JWKS").is_empty());
}

#[test]
fn padding_the_standard_alphabet_and_a_byte_order_mark_are_accepted() {
    let mut known: Value = serde_json::from_str(include_str!("known.json")).expect("JSON");
    for key in known["jwks"]["keys"].as_array_mut().expect("keys") {
        for field in ["n", "e", "x", "y"] {
            if let Some(text) = key[field].as_str() {
                let bytes = BASE64URL.decode(text).expect("base64url");
                key[field] = json!(STANDARD.encode(bytes));
            }
        }
    }
    let keys = KeySet::read(format!("\u{feff}{}", known["jwks"]).as_bytes()).expect("keys");
    for (algorithm, token) in known["tokens"].as_object().expect("tokens") {
        let token = Token::read(token.as_str().expect("text")).expect("a token");
        assert_eq!(keys.verify(&token), Ok(()), "{algorithm}");
    }
}

proptest! {
    #[test]
    fn arbitrary_text_is_rejected(token in ".{0,40}", parts in prop::array::uniform3("[ -~]{0,20}")) {
        let (keys, _) = known();
        let three = parts.map(|part| BASE64URL.encode(part)).join(".");
        for text in [token, three] {
            if let Ok(token) = Token::read(&text) {
                prop_assert!(keys.verify(&token).is_err());
            }
        }
    }

    #[test]
    fn arbitrary_headers_and_claims_are_rejected(
        header in r#"\{"alg":"(RS256|ES256|EdDSA|none)","kid":"(rsa|p256|ed25519|x)"\}"#,
        claims in r#"\{("(exp|iat|sub|aud)":(-?[1-9][0-9]{0,19}|"[a-z]{0,3}"|null|\[\])){0,1}\}"#,
        signature in prop::collection::vec(any::<u8>(), 0..300),
    ) {
        let (keys, _) = known();
        let parts = [header.as_bytes(), claims.as_bytes(), &signature];
        let text = parts.map(|part| BASE64URL.encode(part)).join(".");
        let token = Token::read(&text).expect("a token");
        prop_assert!(keys.verify(&token).is_err());
        let _ = claims::check(&token.claims, &ClaimSettings::default(), now_ms());
    }

    #[test]
    fn arbitrary_keys_verify_no_token(
        text in ".{0,60}",
        values in prop::array::uniform4("[A-Za-z0-9_-]{0,99}"),
    ) {
        let _ = KeySet::read(text.as_bytes());
        let [x, y, n, e] = values;
        let key = |kty: &str, crv: &str| {
            json!({"kty": kty, "crv": crv, "x": x, "y": y, "n": n, "e": e})
        };
        let keys = [key("EC", "P-256"), key("EC", "P-384"), key("OKP", "Ed25519"), key("RSA", "")];
        if let Ok(keys) = KeySet::read(json!({ "keys": keys }).to_string().as_bytes()) {
            let (_, tokens) = known();
            for token in tokens.as_object().expect("tokens").values() {
                let token = Token::read(token.as_str().expect("text")).expect("a token");
                prop_assert!(keys.verify(&token).is_err());
            }
        }
    }
}

#[tokio::test]
async fn a_listener_validates_tokens_with_a_key_file() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("keys.json");
    let mut config = BrokerConfig::default();
    let listener = "PLAINTEXT";
    assert!(
        TokenValidator::of(&config, listener, &Tasks::default())
            .expect("valid")
            .is_none()
    );
    let url = format!("file://{}", path.display());
    config.put(KEYS, &url, From::Set).expect("a setting");
    let error = TokenValidator::of(&config, listener, &Tasks::default())
        .expect_err("a missing key file")
        .to_string();
    assert!(
        error.contains(KEYS) && error.contains("No such file"),
        "{error}"
    );

    let issuer = Issuer::new("k");
    std::fs::write(&path, issuer.jwks()).expect("written");
    let validator = TokenValidator::of(&config, listener, &Tasks::default())
        .expect("valid")
        .expect("some");
    let identity = validator
        .validate(&issuer.token("ann"))
        .await
        .expect("a valid token");
    assert_eq!(
        (&*identity.user, identity.expires_at_ms),
        ("ann", 4_102_444_800_000)
    );
    let error = validator
        .validate(&issuer.token(""))
        .await
        .expect_err("an empty subject");
    assert!(error.contains("no user"), "{error}");
    let error = validator.validate(&Issuer::new("k").token("ann")).await;
    assert!(error.expect_err("a wrong key").contains("signature"));
}

/// A JWKS server with a replaceable response body, its URL and its request count.
struct Server {
    body_sender: watch::Sender<String>,
    url: String,
    requests: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl Server {
    async fn start() -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/keys", listener.local_addr().expect("bound"));
        let (body_sender, body_receiver) = watch::channel(String::new());
        let requests = Arc::new(AtomicUsize::new(0));
        let (count, mut task) = (requests.clone(), JoinSet::new());
        task.spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::Relaxed);
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    stream.read_buf(&mut request).await.expect("a request");
                }
                let body = body_receiver.borrow().clone();
                let response = format!("HTTP/1.1 200 OK\r\n\r\n{body}");
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        Server {
            body_sender,
            url,
            requests,
            _task: task,
        }
    }

    fn source(&self, refresh_ms: u64) -> KeySource {
        let settings = KeySettings {
            setting: KEYS.to_owned(),
            token_file: None,
            source: KeyLocation::Server {
                url: self.url.clone(),
                trust_roots: TrustRoots::System,
            },
            refresh: Duration::from_millis(refresh_ms),
            retry: (Duration::from_millis(1), Duration::from_millis(5)),
        };
        KeySource::with_min_interval(settings, Duration::from_millis(1), &Tasks::default())
            .expect("an address")
    }
}

async fn verify(source: &KeySource, token: &str) -> Result<(), String> {
    source.verify(&Token::read(token).expect("a token")).await
}

#[tokio::test]
async fn new_keys_apply_at_once_and_survive_failed_refreshes() {
    let (first, second) = (Issuer::new("1"), Issuer::new("2"));
    let server = Server::start().await;
    server.body_sender.send_replace(first.jwks());
    let source = server.source(3_600_000);
    verify(&source, &first.token("ann"))
        .await
        .expect("a valid token");
    let requests = server.requests.load(Ordering::Relaxed);
    for _ in 0..5 {
        verify(&source, &first.token("ann"))
            .await
            .expect("a valid token");
    }
    assert_eq!(
        server.requests.load(Ordering::Relaxed),
        requests,
        "known keys need no refresh"
    );

    let error = verify(&source, &second.token("ann"))
        .await
        .expect_err("an unknown key");
    assert!(error.contains("\"2\" is unknown"), "{error}");
    server.body_sender.send_replace(second.jwks());
    verify(&source, &second.token("ann"))
        .await
        .expect("a valid token");

    for invalid in ["<html>".to_owned(), "x".repeat((1 << 20) + 1)] {
        server.body_sender.send_replace(invalid);
        let error = verify(&source, &first.token("ann"))
            .await
            .expect_err("an unknown key");
        assert!(
            error.contains("the last key refresh failed: ") && error.contains("/keys"),
            "{error}"
        );
        verify(&source, &second.token("ann"))
            .await
            .expect("the last valid keys stay in use");
    }
}

#[tokio::test]
async fn verification_waits_for_the_first_keys() {
    let (issuer, other) = (Issuer::new("1"), Issuer::new("2"));
    let server = Server::start().await;
    server.body_sender.send_replace("<html>".to_owned());
    let source = server.source(3_600_000);
    let token = issuer.token("ann");
    let mut checked = std::pin::pin!(verify(&source, &token));
    let soon = tokio::time::timeout(Duration::from_millis(50), &mut checked);
    soon.await.expect_err("verification waits for keys");
    server.body_sender.send_replace(issuer.jwks());
    checked.await.expect("a valid token");
    verify(&source, &other.token("ann"))
        .await
        .expect_err("an unknown key");
}

#[tokio::test]
async fn keys_are_refreshed_periodically() {
    let (first, second) = (Issuer::new("1"), Issuer::new("2"));
    let server = Server::start().await;
    server.body_sender.send_replace(first.jwks());
    let source = server.source(1);
    verify(&source, &first.token("ann"))
        .await
        .expect("a valid token");
    server.body_sender.send_replace(second.jwks());
    // A revoked key stays valid until the next refresh.
    while verify(&source, &first.token("ann")).await.is_ok() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_provider_can_withdraw_its_last_key() {
    let (issuer, unknown) = (Issuer::new("1"), Issuer::new("2"));
    let server = Server::start().await;
    let source = server.source(3_600_000);
    for withdrawn in [r#"{"keys":[]}"#, r#"{"keys":[{"kty":"oct"}]}"#] {
        server.body_sender.send_replace(issuer.jwks());
        verify(&source, &issuer.token("ann"))
            .await
            .expect("a valid token");
        server.body_sender.send_replace(withdrawn.to_owned());
        // An unknown key makes the source fetch the keys again.
        let rejected = verify(&source, &unknown.token("ann")).await;
        rejected.expect_err("an unknown key");
        let rejected = verify(&source, &issuer.token("ann")).await;
        rejected.expect_err("a withdrawn key");
    }
}

#[tokio::test]
async fn a_key_that_is_replaced_under_its_id_is_fetched_again() {
    let (old, new) = (Issuer::new("1"), Issuer::new("1"));
    let server = Server::start().await;
    server.body_sender.send_replace(old.jwks());
    let source = server.source(3_600_000);
    assert_eq!(verify(&source, &old.token("ann")).await, Ok(()));
    server.body_sender.send_replace(new.jwks());
    assert_eq!(verify(&source, &new.token("ann")).await, Ok(()));
    let rejected = verify(&source, &old.token("ann")).await;
    assert_eq!(rejected, Err("the token's signature is invalid".to_owned()));
}

/// A validator whose keys come from `server`, and that retries at once.
fn validator_of(server: &TcpListener, token_file: &str, tasks: &Tasks) -> TokenValidator {
    let url = format!("http://{}/keys", server.local_addr().expect("bound"));
    let mut config = BrokerConfig::default();
    for (name, value) in [
        (KEYS, url.as_str()),
        ("sasl.oauthbearer.jwks.endpoint.token.file", token_file),
        ("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", "1"),
    ] {
        config.put(name, value, From::Set).expect("a setting");
    }
    TokenValidator::of(&config, "PLAINTEXT", tasks)
        .expect("valid")
        .expect("some")
}

#[tokio::test]
async fn a_bearer_token_is_read_for_each_request_and_follows_no_redirect() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("UTF-8");
    for (token_file, expected) in [
        (path, [("/keys", Some("old")), ("/keys", Some("new"))]),
        ("", [("/keys", None), ("/moved", None)]),
    ] {
        std::fs::write(path, "old\n").expect("written");
        let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (issuer, tasks) = (Issuer::new("1"), Tasks::default());
        let validator = validator_of(&server, token_file, &tasks);
        let responses = [
            "HTTP/1.1 302 Found\r\nlocation: /moved\r\n\r\n".to_owned(),
            format!("HTTP/1.1 200 OK\r\n\r\n{}", issuer.jwks()),
        ];
        for ((target, token), response) in expected.into_iter().zip(responses) {
            let (mut stream, _) = server.accept().await.expect("a connection");
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                request.push(stream.read_u8().await.expect("a request").into());
            }
            assert!(request.starts_with(&format!("GET {target} ")), "{request}");
            assert!(request.contains("application/jwk-set+json"), "{request}");
            let sent = request
                .lines()
                .find_map(|line| line.strip_prefix("authorization: Bearer "));
            assert_eq!(sent, token);
            std::fs::write(path, "new\n").expect("written");
            stream.write_all(response.as_bytes()).await.expect("sent");
        }
        validator
            .validate(&issuer.token("ann"))
            .await
            .expect("a valid token");
    }
}

#[tokio::test]
async fn without_keys_an_exchange_ends_undecided() {
    use crate::security::sasl::{AuthContext, Exchange, Passwords, Step};
    use tidelog_broker_metadata::config::Mechanism;

    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let validator = validator_of(&silent, "", &Tasks::default());
    let context = AuthContext {
        image: &Arc::default(),
        passwords: &Passwords::default(),
        token_secret: "",
        oauth_validator: Some(&validator),
        kerberos: None,
    };
    let message = format!(
        "n,,\x01auth=Bearer {}\x01\x01",
        Issuer::new("1").token("ann")
    );
    let mut exchange = Exchange::new(Mechanism::OAuthBearer);
    let step = exchange.next(&context, message.as_bytes()).await;
    assert!(matches!(step, Step::Failed(failure) if failure.reason.contains("no signing keys")));
    assert!(exchange.is_undecided());
}

#[tokio::test]
async fn an_outage_lasts_only_while_there_is_no_key() {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let tasks = Tasks::default();
    let keys = Issuer::new("1").jwks();
    let settings = KeySettings {
        setting: KEYS.to_owned(),
        token_file: None,
        source: KeyLocation::Server {
            url: format!("http://{}/keys", server.local_addr().expect("bound")),
            trust_roots: TrustRoots::System,
        },
        refresh: Duration::from_millis(1),
        retry: (Duration::from_millis(1), Duration::from_millis(1)),
    };
    let source = KeySource::open(settings, &tasks).expect("a valid URL");
    // A request shows that the previous response has taken effect.
    for (has_outage, status, body) in [
        (false, "403 Forbidden", ""),
        (true, "200 OK", keys.as_str()),
        (false, "403 Forbidden", ""),
        (false, "200 OK", r#"{"keys":[]}"#),
        (true, "200 OK", ""),
    ] {
        let (mut stream, _) = server.accept().await.expect("a connection");
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            request.push(stream.read_u8().await.expect("a request").into());
        }
        assert_eq!(source.outage().is_some(), has_outage, "before {status}");
        let response = format!("HTTP/1.1 {status}\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await.expect("sent");
    }
}
