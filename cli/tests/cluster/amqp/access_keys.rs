//! Access keys: their commands, logins, revocation and backups.

use super::client::{Client, refused};
use super::same;
use crate::secured::{AclCase, SecuredCluster, allow_to_cluster};
use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use kafka_protocol::protocol::Decodable as _;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tidelog_client::{AccessKey, ErrorCode, Operation};
use tidelog_proto_kafka::access_keys::{AccessKeyResponse, TAG};
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// One broker whose AMQP and management listeners need a login.
struct Fixture {
    cluster: Cluster,
    amqp: SocketAddr,
    management: SocketAddr,
}

#[derive(Clone)]
struct Key {
    id: String,
    secret: String,
}

impl Fixture {
    async fn start(broker_secret: &str) -> Result<Fixture> {
        let amqp = SocketAddr::from(([127, 0, 0, 1], free_port()?));
        let management = SocketAddr::from(([127, 0, 0, 1], free_port()?));
        let [amqp_listener, management_listener] =
            [amqp, management].map(|address| format!("SASL_PLAINTEXT://{address}"));
        let settings = [
            ("amqp.listeners", amqp_listener.as_str()),
            ("amqp.management.listeners", management_listener.as_str()),
            ("delegation.token.secret.key", broker_secret),
            ("super.users", "User:ANONYMOUS"),
        ]
        .map(|(name, value)| (name.to_owned(), format!("'{value}'")));
        let options = ClusterOptions {
            brokers: 1,
            settings: settings.into(),
            ..ClusterOptions::default()
        };
        Ok(Fixture {
            cluster: Cluster::start_with(options).await?,
            amqp,
            management,
        })
    }

    fn create(&self, user: &str) -> Result<Key> {
        let command = ["user", "key", "create", user, "--output", "json"];
        let created: Value = serde_json::from_str(&self.cluster.command(&command)?)?;
        let field = |name: &str| created[name].as_str().map(str::to_owned);
        Ok(Key {
            id: field("id").context("an id")?,
            secret: field("secret").context("a secret")?,
        })
    }

    async fn log_in(&self, Key { id, secret }: &Key) -> Result<Client> {
        Client::log_in(self.amqp, &format!("{id}\0{secret}"), "/", 0).await
    }

    /// The management API's whole response.
    async fn whoami(&self, Key { id, secret }: &Key) -> Result<String> {
        let (address, login) = (self.management, STANDARD.encode(format!("{id}:{secret}")));
        let request = format!(
            "GET /api/whoami HTTP/1.1\r\nHost: {address}\r\nAuthorization: Basic {login}\r\n\
             Connection: close\r\n\r\n"
        );
        let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_key_authenticates_as_its_user_until_either_is_deleted() -> Result<()> {
    let fixture = Fixture::start("a shared secret").await?;
    let cluster = &fixture.cluster;
    let error = cluster.failing_command(&["user", "key", "create", "ann"])?;
    ensure!(error.contains("user \"ann\" does not exist"), "{error}");
    cluster.command(&["user", "add", "ann", "bob", "--generate"])?;
    let (first, second) = (fixture.create("ann")?, fixture.create("ann")?);
    let of_bob = fixture.create("bob")?;
    let listed = cluster.command(&["user", "key", "list", "ann"])?;
    let shown = [&first.id, &second.id, &of_bob.id, &first.secret];
    same(
        shown.map(|text| listed.contains(text)),
        [true, true, false, false],
    )?;

    let mut wrong = first.clone();
    wrong.secret.clone_from(&second.secret);
    refused(fixture.log_in(&wrong).await, "403")?;
    ensure!(fixture.whoami(&wrong).await?.starts_with("HTTP/1.1 401"));
    ensure!(fixture.whoami(&first).await?.contains(r#""name":"ann""#));
    let mut revoked = fixture.log_in(&first).await?;
    let mut kept = fixture.log_in(&second).await?;

    let closed = "320 CONNECTION_FORCED - the access key was deleted";
    cluster.command(&["user", "key", "delete", &first.id])?;
    refused(revoked.next().await, closed)?;
    refused(fixture.log_in(&first).await, "403")?;
    let error = cluster.failing_command(&["user", "key", "delete", &first.id])?;
    ensure!(error.contains("does not exist"), "{error}");
    cluster.command(&["user", "password", "ann", "--generate"])?;
    kept.declare("jobs", &[]).await?;

    cluster.command(&["user", "remove", "ann"])?;
    refused(kept.next().await, closed)?;
    cluster.command(&["user", "add", "ann", "--generate"])?;
    refused(fixture.log_in(&second).await, "403")?;
    fixture.log_in(&of_bob).await?.close().await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn restored_keys_work_only_with_the_same_broker_secret() -> Result<()> {
    let (source, same_secret, no_secret) = tokio::try_join!(
        Fixture::start("a shared secret"),
        Fixture::start("a shared secret"),
        Fixture::start("")
    )?;
    let add = ["user", "add", "ann", "--generate"];
    source.cluster.command(&add)?;
    let key = source.create("ann")?;
    let directory = tempfile::tempdir()?;
    let path = directory.path().to_str().context("a path in UTF-8")?;
    source.cluster.command(&["cluster", "backup", path])?;
    for target in [&same_secret, &no_secret] {
        target.cluster.command(&["cluster", "restore", path])?;
        let listed = target.cluster.command(&["user", "key", "list"])?;
        ensure!(listed.contains(&key.id), "{listed}");
    }
    same_secret.log_in(&key).await?.close().await?;
    refused(no_secret.log_in(&key).await, "403")?;
    let create = ["user", "key", "create", "ann"];
    let error = no_secret.cluster.failing_command(&create)?;
    ensure!(error.contains("delegation.token.secret.key"), "{error}");
    Ok(())
}

fn error_code(fields: &BTreeMap<i32, Bytes>) -> i16 {
    let response = AccessKeyResponse::decode(&mut fields[&TAG].clone(), 0);
    response.expect("a response about access keys").error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_listed_and_changed_only_with_rights_on_the_cluster() -> Result<()> {
    let secured = SecuredCluster::start().await?;
    let list =
        DescribeUserScramCredentialsRequest::default().with_unknown_tagged_field(TAG, Bytes::new());
    let empty_import = Bytes::from_static(&[2, 1, 0]);
    let import =
        AlterUserScramCredentialsRequest::default().with_unknown_tagged_field(TAG, empty_import);
    let denied = ResponseError::ClusterAuthorizationFailed;
    let [describe, alter] = [Operation::Describe, Operation::Alter].map(allow_to_cluster);
    let cases = vec![
        AclCase::new((list, 0), describe, denied, |response| {
            error_code(&response.unknown_tagged_fields)
        }),
        AclCase::new((import, 0), alter, denied, |response| {
            error_code(&response.unknown_tagged_fields)
        }),
    ];
    secured.check_cases(cases).await?;
    let without_id = [AccessKey::default()];
    let malformed = secured.root.import_access_keys(&without_id).await;
    let code = malformed.err().and_then(|error| error.code());
    same(code, Some(ErrorCode::INVALID_REQUEST))
}
