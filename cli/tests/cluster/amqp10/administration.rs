//! The administration API of Service Bus, where the SDKs do not go: permissions and bad input.

use super::signature;
use crate::RECOVERY_TIMEOUT;
use crate::amqp::management::Api;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::net::SocketAddr;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Sends one request, and checks the status of the response, which it returns.
async fn call(
    address: SocketAddr,
    (line, headers, body): (&str, &str, &str),
    status: u16,
) -> Result<String> {
    let length = body.len();
    let request = format!(
        "{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n{body}"
    );
    let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
    stream.write_all(request.as_bytes()).await?;
    stream.read_to_string(&mut response).await?;
    ensure!(
        response.starts_with(&format!("HTTP/1.1 {status}")),
        "{line}: {response}"
    );
    Ok(response)
}

fn queue(properties: &str) -> String {
    format!("<entry><content><QueueDescription>{properties}</QueueDescription></content></entry>")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_acls_limit_the_administration_api() -> Result<()> {
    let [secured, open, management] = [free_port()?, free_port()?, free_port()?]
        .map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let settings = [
        (
            "amqp.listeners",
            format!("SASL_PLAINTEXT://{secured},PLAINTEXT://{open}"),
        ),
        (
            "amqp.management.listeners",
            format!("PLAINTEXT://{management}"),
        ),
        ("delegation.token.secret.key", "a shared secret".to_owned()),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
        ),
        ("super.users", "User:ANONYMOUS;User:root".to_owned()),
    ];
    let settings = settings
        .map(|(name, value)| (name.to_owned(), format!("'{value}'")))
        .into();
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings,
        ..ClusterOptions::default()
    })
    .await?;
    let run = |line: &str| cluster.command(&Vec::from_iter(line.split(' ')));
    run("user add ann root --generate")?;
    run("queue create secret")?;
    run("acl add --user ann --producer --topic Jobs")?;
    let header = |user: &str, entity: &str| -> Result<String> {
        let key: serde_json::Value =
            serde_json::from_str(&run(&format!("user key create {user} --output json"))?)?;
        let key = key["id"]
            .as_str()
            .zip(key["secret"].as_str())
            .context("a key")?;
        Ok(format!(
            "authorization: {}\r\n",
            signature(key, entity, u32::MAX)
        ))
    };
    let (root, scoped, ann) = (
        header("root", "")?,
        header("root", "jobs")?,
        header("ann", "")?,
    );
    let forged = root.replace("se=4", "se=3");
    let (plain, forwarding) = (queue(""), queue("<ForwardTo>secret</ForwardTo>"));
    for (request, status) in [
        (("PUT /Jobs", "", &*plain), 401),
        (("PUT /Jobs", &forged, &plain), 401),
        (("PUT /other", &ann, &plain), 401),
        (("PUT /other", &scoped, &plain), 401),
        (("PUT /Jobs", &scoped, &forwarding), 401),
        (("PUT /Jobs", &root, "<!DOCTYPE a><a/>"), 400),
        (("PUT /a.subscriptions.b", &root, &plain), 400),
        (("PUT /a/partitions/0", &root, &plain), 400),
        (("PUT /Jobs", &scoped, &plain), 201),
        (("PUT /jobs", &root, &plain), 409),
        (("GET /jobs", &ann, ""), 200),
        (("GET /secret", &ann, ""), 401),
        (("GET /$Resources/queues", &scoped, ""), 401),
        (("GET /$Resources/queues?$top=1001", &root, ""), 400),
        (("PUT /Jobs", &format!("{ann}if-match: *\r\n"), &plain), 401),
        (("DELETE /Jobs", &ann, ""), 401),
    ] {
        call(secured, request, status).await?;
    }
    let listed = call(secured, ("GET /$Resources/queues", &ann, ""), 200).await?;
    ensure!(
        listed.contains(">Jobs<") && !listed.contains("secret"),
        "{listed}"
    );

    // The queue `parked.dlq` is not where `parked` sends its dead letters.
    let mut rabbit = crate::amqp::client::Client::connect(open).await?;
    rabbit
        .declare("parked", &[("x-dead-letter-exchange", "amq.fanout")])
        .await?;
    rabbit.declare("parked.dlq", &[]).await?;
    call(secured, ("DELETE /parked", &root, ""), 200).await?;
    rabbit.count("parked.dlq").await?;

    // An update gives a forwarder whose owner was removed to the client.
    call(secured, ("PUT /relay", &root, &forwarding), 201).await?;
    run("user remove root")?;
    let anybody = "authorization: any\r\nif-match: *\r\n";
    call(open, ("PUT /relay", anybody, &forwarding), 200).await?;
    run("queue send relay resumed")?;
    wait::until("the forwarded message", RECOVERY_TIMEOUT, async || {
        Ok((rabbit.count("secret").await? == 1).then_some(()))
    })
    .await?;

    let entity = |name, target| json!({"Name": name, "Properties": {"ForwardTo": target}});
    let queues = [("cq", ""), ("CQ", "secret"), ("a/$b", ""), ("loop", "LOOP")];
    let queues = queues.map(|(name, target)| entity(name, target));
    let config = json!({"UserConfig": {"Namespaces": [{"Name": "test", "Queues": queues}]}});
    let api = Api::new(management, "guest:guest");
    let report = api.expect(200, "POST definitions", config).await?;
    let skipped = report["skipped"].as_array().context("a list")?;
    let skipped = Vec::from_iter(skipped.iter().map(|entry| &entry["name"]));
    ensure!(skipped == ["cq", "a/$b", "loop"], "{report}");

    let from_page = "user-agent: Mozilla/5.0\r\n";
    call(open, ("GET /jobs", from_page, ""), 403).await?;
    call(open, ("DELETE /jobs", "authorization: any\r\n", ""), 200).await?;
    ensure!(!run("queue list")?.contains("Jobs"));
    Ok(())
}
