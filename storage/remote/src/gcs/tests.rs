//! The Google store against simulated servers on the loopback interface. `tests/with-gcs` covers the
//! tokens that a service account's key signs.

use super::*;
use crate::ObjectStore as _;
use crate::cloud::test_server::{BUCKET, Script, Server};
use crate::config::Network;
use crate::tests::{check_conformance, check_unavailable};

fn open_bucket(bucket: &str, server: &Server, issuer: &Server) -> CloudStore {
    let config = GcsConfig {
        bucket: bucket.to_owned(),
        prefix: "clusters/one".to_owned(),
        endpoint: server.origin.clone(),
        credentials: GcsCredentials::Instance,
        network: Network::default(),
    };
    open_with(&config, &issuer.origin).unwrap()
}

fn issue(issuer: &Server, token: &str, seconds: i64) {
    let document = serde_json::json!({"access_token": token, "expires_in": seconds});
    issuer.script(Script::Respond(200, document.to_string()), 1);
}

#[tokio::test]
async fn the_store_conforms_and_renews_its_token() {
    let (server, issuer) = (Server::start(None).await, Server::start(None).await);
    issue(&issuer, "expired", 0);
    issue(&issuer, "valid", 3600);
    let store = open_bucket(BUCKET, &server, &issuer);
    check_conformance(&store).await;
    store.create("key", "a".into()).await.unwrap();
    assert_eq!(server.last_header("x-goog-if-generation-match"), "0");
    assert_eq!(server.last_header("authorization"), "Bearer valid");
    assert_eq!(issuer.last_header("metadata-flavor"), "Google");
    assert_eq!(issuer.state.lock().requests.len(), 2);
}

#[tokio::test]
async fn a_missing_token_bucket_or_permission_is_not_a_missing_object() {
    let (server, issuer) = (Server::start(None).await, Server::start(None).await);
    let store = open_bucket("other", &server, &issuer);
    check_unavailable(&store, "cannot get credentials from the metadata server").await;
    assert!(server.state.lock().requests.is_empty());
    issue(&issuer, "valid", 3600);
    check_unavailable(&store, "(NoSuchBucket): create the bucket").await;
    server.script(
        Script::Respond(403, "<Code>AccessDenied</Code>".to_owned()),
        10,
    );
    check_unavailable(&store, "Storage Object User").await;
}

#[test]
fn a_file_that_is_not_a_key_is_refused_and_not_quoted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (content, expected) in [
        ("secret", "the file is not JSON"),
        (
            "\u{feff}{\"refresh_token\": \"secret\"}\r\n",
            "has no private_key",
        ),
        (
            r#"{"private_key": "secret", "private_key_id": "", "client_email": ""}"#,
            "not an RSA key",
        ),
    ] {
        std::fs::write(file.path(), content).unwrap();
        let error = read_key(file.path()).unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("secret"),
            "{error}"
        );
    }
}
