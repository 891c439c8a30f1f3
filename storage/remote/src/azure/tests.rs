//! The Azure store against scripted servers on the loopback interface, and against Azurite.

use super::*;
use crate::cloud::test_server::{BUCKET, Script, Server};
use crate::config::Network;
use crate::tests::{check_conformance, check_unavailable};
use crate::{ObjectStore as _, StoreError};
use tidelog_values::clock::now_ms;

/// The account and the key in `tests/with-azure`.
fn config(endpoint: &str) -> AzureConfig {
    AzureConfig {
        account: "tidelog".to_owned(),
        container: BUCKET.to_owned(),
        prefix: String::new(),
        endpoint: endpoint.to_owned(),
        credentials: AzureCredentials::AccountKey("dGVzdC1zZWNyZXQ=".to_owned()),
        network: Network::default(),
    }
}

fn reject(server: &Server, status: u16, code: &str, times: usize) {
    let body = format!("<Error><Code>{code}</Code><Message>secret</Message></Error>");
    server.script(Script::Respond(status, body), times);
}

#[tokio::test]
async fn a_missing_container_is_not_a_missing_blob() {
    let server = Server::start(None).await;
    let store = open(&config(&server.origin)).unwrap();
    reject(&server, 404, "BlobNotFound", 2);
    assert_eq!(store.get("key", None).await, Err(StoreError::NotFound));
    assert_eq!(store.delete("key").await, Ok(()));
    assert!(
        server
            .last_header("authorization")
            .starts_with("SharedKey tidelog:")
    );
    reject(&server, 409, "BlobAlreadyExists", 1);
    assert_eq!(
        store.create("key", "a".into()).await,
        Err(StoreError::AlreadyExists)
    );
    reject(&server, 404, "ContainerNotFound", 10);
    check_unavailable(&store, "(ContainerNotFound): create the container").await;
}

#[tokio::test]
async fn a_block_is_retried_for_longer_than_other_requests() {
    let server = Server::start(None).await;
    let store = open(&config(&server.origin)).unwrap();
    let mut upload = store.begin_upload("key").await.unwrap();
    reject(&server, 503, "ServerBusy", 3);
    upload.put_part(vec!["part".into()]).await.unwrap();
    reject(&server, 503, "ServerBusy", 3);
    upload.complete().await.unwrap();
    reject(&server, 503, "ServerBusy", 3);
    assert!(store.put("key", vec!["whole".into()]).await.is_err());
}

#[tokio::test]
async fn the_tokens_of_identities_are_requested_renewed_and_never_shown() {
    let (server, issuer) = (Server::start(None).await, Server::start(None).await);
    let token_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token_file.path(), "\u{feff}secret\r\n").unwrap();
    let workload = AzureCredentials::WorkloadIdentity {
        authority: issuer.origin.clone(),
        tenant_id: "tenant".to_owned(),
        client_id: "client".to_owned(),
        token_file: token_file.path().display().to_string(),
    };
    let client_id = Some("client".to_owned());
    for (credentials, target) in [
        (workload, "/tenant/oauth2/v2.0/token"),
        (
            AzureCredentials::ManagedIdentity { client_id },
            "client_id=client",
        ),
    ] {
        let config = AzureConfig {
            credentials,
            ..config(&server.origin)
        };
        let store = open_with(&config, &issuer.origin).unwrap();
        let refusal = r#"{"error": "invalid_request", "error_description": "secret"}"#;
        issuer.script(Script::Respond(400, refusal.to_owned()), 1);
        let error = store.delete("key").await.unwrap_err().to_string();
        assert!(
            error.contains(CLIENT_ID) && !error.contains("secret"),
            "{error}"
        );
        // The issuer has no third token.
        for (token, seconds) in [("expired", 0), ("valid", 3600)] {
            let issued = serde_json::json!({
                "access_token": token,
                "expires_in": seconds,
                "expires_on": (now_ms() / 1000 + seconds).to_string(),
            });
            issuer.script(Script::Respond(200, issued.to_string()), 1);
        }
        for token in ["expired", "valid", "valid"] {
            store.put("key", vec!["a".into()]).await.unwrap();
            assert_eq!(
                server.last_header("authorization"),
                format!("Bearer {token}")
            );
        }
        let uri = issuer.state.lock().requests.last().unwrap().uri.to_string();
        assert!(uri.ends_with(target), "{uri}");
        let form = String::from_utf8(issuer.state.lock().last_body.to_vec()).unwrap();
        assert_eq!(
            form.contains("&client_assertion=secret&"),
            target.ends_with("token"),
            "{form}"
        );
    }
}

#[test]
fn an_invalid_key_is_never_quoted() {
    let mut config = config("http://127.0.0.1:1/tidelog");
    config.credentials = AzureCredentials::AccountKey("secret!".to_owned());
    let error = with_credentials(&config, "http://127.0.0.1:2").err();
    assert_eq!(error, Some(format!("{ACCOUNT_KEY} is not in Base64")));
}

#[tokio::test]
async fn rejected_credentials_never_lead_to_the_metadata_service() {
    let (server, metadata) = (Server::start(None).await, Server::start(None).await);
    let mut config = config(&server.origin);
    let workload = AzureCredentials::WorkloadIdentity {
        authority: server.origin.clone(),
        tenant_id: "tenant".to_owned(),
        client_id: "client".to_owned(),
        token_file: "/dev/null".to_owned(),
    };
    for credentials in [config.credentials.clone(), workload] {
        config.credentials = credentials;
        reject(&server, 403, "AuthenticationFailed", 1);
        let store = open_with(&config, &metadata.origin).unwrap();
        let error = store.get("key", None).await.unwrap_err().to_string();
        assert!(error.contains("AuthenticationFailed"), "{error}");
    }
    assert_eq!(metadata.state.lock().connections, 0);
}

#[tokio::test]
#[ignore = "needs tests/with-azure; run by .ci/full azure"]
async fn the_store_conforms_on_azurite_and_explains_wrong_settings() {
    let port = std::env::var("TIDELOG_TEST_AZURE_PORT").unwrap();
    let mut config = config(&format!("http://127.0.0.1:{port}/tidelog"));
    config.prefix = format!("a/{}", uuid::Uuid::new_v4());
    check_conformance(&open(&config).unwrap()).await;
    config.container = "other".to_owned();
    check_unavailable(&open(&config).unwrap(), "create the container").await;
    config.container = BUCKET.to_owned();
    config.credentials = AzureCredentials::AccountKey("d3Jvbmc=".to_owned());
    check_unavailable(&open(&config).unwrap(), ACCOUNT_KEY).await;
}
