//! Signatures, ACLs, quotas and the revocation of keys.

use super::client::{Client, arn, element, fails, redrive_to, text};
use super::topics::Endpoint;
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use anyhow::{Context, Result};
use serde_json::{Value as Json, json};
use tidelog_tests::broker::http_get;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions, wait};

fn run(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.command(&command.split(' ').collect::<Vec<_>>())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn requests_need_a_key_and_permissions() -> Result<()> {
    let (address, endpoint) = (
        format!("127.0.0.1:{}", free_port()?),
        Endpoint::start().await?,
    );
    let settings = [
        ("sqs.listeners", &*format!("SASL_PLAINTEXT://{address}")),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("delegation.token.secret.key", "a shared secret"),
        ("super.users", "User:ANONYMOUS;User:ann"),
        (
            "webhook.targets",
            endpoint.url.split('/').nth(2).context("a host")?,
        ),
    ]
    .map(|(name, value)| (name.to_owned(), format!("'{value}'")));
    let cluster = &Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: settings.into(),
        ..ClusterOptions::default()
    })
    .await?;
    run(cluster, "user add ann bob --generate")?;
    let key_of = |user: &str| {
        let key: Json = serde_json::from_str(&run(
            cluster,
            &format!("user key create {user} --output json"),
        )?)?;
        anyhow::Ok((text(&key["id"]).to_owned(), text(&key["secret"]).to_owned()))
    };
    let (of_ann, of_bob) = (key_of("ann")?, key_of("bob")?);
    let keys = [
        None,
        Some((of_ann.0.clone(), of_bob.1.clone())),
        Some(of_ann.clone()),
        Some(of_bob),
    ];
    let [unsigned, wrong, ann, bob] = keys.map(|key| Client {
        address: address.clone(),
        key,
    });
    fails(
        unsigned.query("ListQueues", &[]).await,
        "MissingAuthenticationToken",
    )?;
    fails(
        wrong.create("jobs", json!({})).await,
        "SignatureDoesNotMatch;Sender",
    )?;
    fails(wrong.create_topic("news").await, "HTTP/1.1 403")?;
    same(
        element(&bob.query("GetCallerIdentity", &[]).await?, "UserId")?,
        "bob",
    )?;
    ann.create("jobs", json!({})).await?;
    permissions_apply(cluster, &bob).await?;
    a_token_replaces_the_signature(&bob, &unsigned, endpoint).await?;

    run(cluster, "quota set --user bob --produce 10")?;
    bob.send("bob-jobs", &"x".repeat(100_000)).await?;
    fails(bob.send("bob-jobs", "x").await, "RequestThrottled")?;
    ann.send("bob-jobs", "x").await?;

    until_connections(cluster, 0).await?;
    let (poll, revoked) = tokio::join!(ann.next("jobs"), async {
        until_connections(cluster, 1).await?;
        run(cluster, &format!("user key delete {}", of_ann.0))
    });
    revoked?;
    fails(poll, "the connection was closed")?;
    fails(ann.send("jobs", "a").await, "HTTP/1.1 403")
}

async fn until_connections(cluster: &Cluster, count: u32) -> Result<()> {
    let line = format!("\ntidelog_messaging_connections {count}\n");
    let found = async || {
        Ok(http_get(cluster.broker(1).http, "/metrics")
            .await?
            .1
            .contains(&line)
            .then_some(()))
    };
    wait::until(&line, RECOVERY_TIMEOUT, found).await
}

async fn permissions_apply(cluster: &Cluster, bob: &Client) -> Result<()> {
    let allow = |what: &str| run(cluster, &format!("acl add --user bob {what}"));
    same(bob.call("ListQueues", "", json!({})).await?, json!({}))?;
    fails(bob.send("missing", "a").await, "AccessDenied")?;
    allow("--all --topic bob-* --topic sns.bob-* --group sns.bob-*")?;
    allow("--describe --topic jobs")?;
    let (topic, policy) = (
        bob.create_topic("bob-news").await?,
        json!({"RedrivePolicy": redrive_to("jobs", 1)}),
    );
    fails(bob.send("jobs", "a").await, "AccessDenied")?;
    fails(bob.create("bob-jobs", policy.clone()).await, "AccessDenied")?;
    fails(
        bob.subscribe(&topic, &arn("jobs"), &[]).await,
        "AuthorizationError",
    )?;
    allow("--write --topic jobs")?;
    bob.create("bob-jobs", policy).await?;
    bob.subscribe(&topic, &arn("jobs"), &[]).await?;
    bob.publish(&topic, "a").await?;
    for action in [
        "ReceiveMessage",
        "PurgeQueue",
        "DeleteQueue",
        "TagQueue",
        "StartMessageMoveTask",
    ] {
        fails(
            bob.call(
                action,
                "jobs",
                json!({"Tags": {"a": "b"}, "SourceArn": arn("jobs")}),
            )
            .await,
            "AccessDenied",
        )?;
    }
    allow("--consumer --topic jobs --group jobs")?;
    same(
        &bob.take("jobs", 1).await?[0]["Attributes"]["SenderId"],
        "bob",
    )
}

async fn a_token_replaces_the_signature(
    bob: &Client,
    unsigned: &Client,
    mut endpoint: Endpoint,
) -> Result<()> {
    let (topic, unlisted) = (
        bob.create_topic("bob-hooks").await?,
        Endpoint::start().await?,
    );
    fails(
        bob.subscribe(&topic, &unlisted.url, &[]).await,
        "webhook.targets",
    )?;
    bob.subscribe(&topic, &endpoint.url, &[("RawMessageDelivery", "true")])
        .await?;
    let link = endpoint.confirmation().await?;
    // The token ends with the user's name, in hexadecimal.
    let as_ann = link.strip_suffix("626f62").context("bob")?.to_owned() + "616e6e";
    fails(
        unsigned.post(Vec::new(), &as_ann).await,
        "Invalid parameter: Token",
    )?;
    let subscription = element(&unsigned.post(Vec::new(), &link).await?, "SubscriptionArn")?;
    fails(
        unsigned
            .query("Unsubscribe", &[("SubscriptionArn", &subscription)])
            .await,
        "HTTP/1.1 403",
    )?;
    bob.publish(&topic, "hello").await?;
    same(endpoint.next().await?.1, "hello")
}
