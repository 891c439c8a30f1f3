//! Session tokens, and credentials that change while the store is open.

use super::*;
use crate::cloud::credentials::INVALID_RESPONSE;
use crate::config::{ContainerEndpoint, ContainerToken, ProxyUrl};

const PAST: &str = "2000-01-01T00:00:00Z";
const FUTURE: &str = "2200-01-01T00:00:00Z";

/// Reads an object, and checks the credentials of the request.
async fn check_signed(store: &CloudStore, server: &Server, key_id: &str, token: &str) {
    store.get("key", None).await.unwrap();
    let authorization = server.last_header("authorization");
    assert!(
        authorization.contains(&format!("Credential={key_id}/")),
        "{authorization}"
    );
    assert!(authorization.contains("x-amz-security-token"));
    assert_eq!(server.last_header("x-amz-security-token"), token);
}

/// Lets `issuer` respond to its next request with the credentials `key_id`.
fn issue(issuer: &Server, key_id: &str, expiration: &str) {
    let document = serde_json::json!({
        "AccessKeyId": key_id,
        "SecretAccessKey": "secret",
        "Token": format!("token-{key_id}"),
        "Expiration": expiration,
    });
    issuer.script(Script::Respond(200, document.to_string()), 1);
}

#[tokio::test]
async fn a_static_session_token_is_sent_and_signed() {
    let (server, _) = start().await;
    let mut config = config(&server.origin);
    if let Credentials::Static { session_token, .. } = &mut config.credentials {
        *session_token = Some("session".to_owned());
    }
    let store = open(&config).unwrap();
    check_signed(&store, &server, KEY_ID, "session").await;
    server.script(Script::Respond(400, "<Code>ExpiredToken</Code>".into()), 1);
    assert!(read_failure(&store).await.contains("renew the credentials"));
}

#[tokio::test]
async fn a_renewed_file_takes_effect_with_the_next_request() {
    let (server, _) = start().await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("credentials");
    let mut config = config(&server.origin);
    config.credentials = Credentials::File {
        path: path.clone(),
        profile: "logs".to_owned(),
    };
    let store = open(&config).unwrap();
    assert!(
        read_failure(&store)
            .await
            .contains("remote.storage.credentials.file")
    );
    for key_id in ["FIRST", "SECOND"] {
        let text = format!(
            "\u{feff}[ logs ] ; renewed\r\naws_access_key_id = {key_id} # new\r\n\
             AWS_SECRET_ACCESS_KEY=a/b+c\r\naws_session_token = {key_id}==\r\n\r\n\
             [default]\naws_access_key_id = OTHER\n"
        );
        std::fs::write(&path, text).unwrap();
        check_signed(&store, &server, key_id, &format!("{key_id}==")).await;
    }
    std::fs::write(&path, "[logs]\naws_access_key_id = HIDDEN\n").unwrap();
    check_signed(&store, &server, "SECOND", "SECOND==").await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(301)).await;
    tokio::time::resume();
    let reason = read_failure(&store).await;
    assert!(
        reason.ends_with("[logs] has no aws_secret_access_key"),
        "{reason}"
    );
    assert_eq!(server.state.lock().requests.len(), 3);
}

#[tokio::test]
async fn container_credentials_are_fetched_directly_with_the_current_token() {
    let (proxy, _) = start().await;
    let (bucket, issuer) = (Server::start(None).await, Server::start(None).await);
    let token_file = tempfile::NamedTempFile::new().unwrap();
    let mut config = config(&bucket.origin);
    config.network.proxy = Some(ProxyUrl(proxy.origin.clone()));
    config.credentials = Credentials::Container(ContainerEndpoint {
        url: format!("{}/v1/credentials", issuer.origin),
        token: Some(ContainerToken::File(token_file.path().to_owned())),
    });
    let store = open(&config).unwrap();
    // These credentials have expired, so each request renews them.
    for key_id in ["FIRST", "SECOND"] {
        std::fs::write(token_file.path(), format!("pod-{key_id}\n")).unwrap();
        issue(&issuer, key_id, PAST);
        check_signed(&store, &proxy, key_id, &format!("token-{key_id}")).await;
        assert_eq!(issuer.last_header("authorization"), format!("pod-{key_id}"));
    }
    assert_eq!(issuer.state.lock().requests[0].uri, "/v1/credentials");
    for (status, body, expected) in [
        (403, "pod-SECOND", "HTTP status 403 Forbidden"),
        (404, "<Code>NoSuchKey</Code>", "404 Not Found (NoSuchKey)"),
        (200, r#""secret""#, INVALID_RESPONSE),
        (200, r#"{"AccessKeyId":"a"}"#, INVALID_RESPONSE),
        (200, &" ".repeat(65 << 10), "length limit exceeded"),
    ] {
        issuer.script(Script::Respond(status, body.to_owned()), 1);
        let reason = read_failure(&store).await;
        assert!(reason.starts_with("cannot get credentials"), "{reason}");
        assert!(reason.ends_with(expected), "{reason}");
    }
    issue(&issuer, "a\nb", PAST);
    read_failure(&store).await;
}

/// Without a token file, `object_store` alone would turn to EC2's metadata service.
#[tokio::test]
async fn container_credentials_need_no_token_file() {
    for token in [None, Some("text")] {
        let (bucket, _) = start().await;
        let issuer = Server::start(None).await;
        let mut config = config(&bucket.origin);
        config.credentials = Credentials::Container(ContainerEndpoint {
            url: format!("{}/v2?id=1", issuer.origin),
            token: token.map(|text| ContainerToken::Text(text.to_owned())),
        });
        issue(&issuer, "A", FUTURE);
        check_signed(&open(&config).unwrap(), &bucket, "A", "token-A").await;
        let request = &issuer.state.lock().requests[0];
        assert_eq!(request.uri, "/v2?id=1");
        let sent = request.headers.get("authorization");
        assert_eq!(sent.map(|value| value.to_str().unwrap()), token);
    }
}

/// The transports would refuse a request to a metadata service, and the error would then report that
/// refusal in place of the failure of the configured source.
#[tokio::test]
async fn a_failed_source_is_not_replaced_by_another() {
    let (bucket, issuer) = (Server::start(None).await, Server::start(None).await);
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("missing");
    let container = |token| {
        let url = issuer.origin.clone();
        Credentials::Container(ContainerEndpoint { url, token })
    };
    let file = Credentials::File {
        path: missing.clone(),
        profile: "default".to_owned(),
    };
    let web_identity = Credentials::WebIdentity {
        role_arn: "role".to_owned(),
        token_file: missing.clone(),
        sts_endpoint: Some(issuer.origin.clone()),
    };
    for (credentials, expected) in [
        (file, "missing"),
        (web_identity, "missing"),
        (container(Some(ContainerToken::File(missing))), "missing"),
        (container(None), "404 Not Found"),
    ] {
        let config = S3Config {
            credentials,
            ..config(&bucket.origin)
        };
        let reason = read_failure(&open(&config).unwrap()).await;
        assert!(reason.starts_with("cannot get credentials"), "{reason}");
        assert!(reason.contains(expected), "{reason}");
    }
    assert_eq!(issuer.state.lock().requests.len(), 1);
    assert_eq!(bucket.state.lock().connections, 0);
}

#[tokio::test]
async fn instance_credentials_are_fetched_in_a_session_and_reused() {
    let (bucket, _) = start().await;
    let issuer = Server::start(None).await;
    let mut config = config(&bucket.origin);
    config.credentials = Credentials::Instance;
    let mut servers = Servers::of(&config).unwrap();
    servers.credentials_origin = Some(issuer.origin.clone());
    let store = open_at(&config, &servers, Timeouts::DEFAULT).unwrap();
    for body in ["session", "brokers"] {
        issuer.script(Script::Respond(200, body.to_owned()), 1);
    }
    issue(&issuer, "A", FUTURE);
    check_signed(&store, &bucket, "A", "token-A").await;
    assert_eq!(issuer.last_header("x-aws-ec2-metadata-token"), "session");
    check_signed(&store, &bucket, "A", "token-A").await;
    let state = issuer.state.lock();
    assert_eq!(state.requests[0].method, "PUT");
    assert_eq!(
        state.requests[2].uri,
        "/latest/meta-data/iam/security-credentials/brokers"
    );
}
