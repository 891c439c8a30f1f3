//! Bearer tokens, ACLs, quotas and revocation.

use super::client::{Client, all_data};
use super::command;
use crate::amqp::same;
use crate::sqs::client::{fails, text};
use crate::sqs::topics::Endpoint;
use anyhow::Result;
use serde_json::{Value as Json, json};
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions};

const DENIED: &str = "PERMISSION_DENIED";

#[tokio::test(flavor = "multi_thread")]
async fn calls_need_a_token_and_permissions() -> Result<()> {
    let address = ([127, 0, 0, 1], free_port()?).into();
    let known: Json = serde_json::from_str(include_str!(
        "../../../../broker/src/security/oauth/known.json"
    ))?;
    let keys = tempfile::NamedTempFile::new()?;
    std::fs::write(&keys, known["jwks"].to_string())?;
    let settings = [
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512,OAUTHBEARER"),
        (
            "sasl.oauthbearer.jwks.endpoint.url",
            &format!("file://{}", keys.path().display()),
        ),
        ("pubsub.listeners", &*format!("SASL_PLAINTEXT://{address}")),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("delegation.token.secret.key", "a shared secret"),
        ("super.users", "User:ANONYMOUS;User:ann"),
    ];
    let settings = settings
        .map(|(name, value)| (name.to_owned(), format!("'{value}'")))
        .into();
    let cluster = &Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings,
        ..ClusterOptions::default()
    })
    .await?;
    command(cluster, "user add ann bob --generate")?;
    let with = |token: &str| Client {
        address,
        project: "shop",
        token: token.to_owned(),
    };
    let with_key = |user: &str| {
        let key: Json = serde_json::from_str(&command(
            cluster,
            &format!("user key create {user} --output json"),
        )?)?;
        let (id, secret) = (text(&key["id"]), text(&key["secret"]));
        anyhow::Ok((with(&format!("{id}:{secret}")), id.to_owned()))
    };
    let ((ann, _), (bob, key)) = (with_key("ann")?, with_key("bob")?);
    let jwt = text(&known["tokens"]["RS256"]);
    with(jwt).bare("GET topics").await?;
    for token in ["", &jwt[..jwt.len() - 4], &format!("{key}:wrong")] {
        fails(with(token).bare("GET topics").await, "UNAUTHENTICATED")?;
    }
    let ann = ann.create(json!({})).await?;
    ann.bare("PUT topics/dead").await?;
    let unlisted = json!({"pushConfig": {"pushEndpoint": Endpoint::start().await?.url}});
    fails(
        ann.subscribe("pushed", "top", unlisted).await,
        "webhook.targets",
    )?;
    permissions_apply(cluster, &bob).await?;
    another_project_needs_read(cluster, &ann, &bob).await?;

    let mut stream = bob.stream(1, 0).await?;
    same(all_data(&stream.messages().await?), "a")?;
    command(cluster, "quota set --user bob --produce 10")?;
    bob.publish(&"x".repeat(100_000)).await?;
    fails(bob.publish("x").await, "RESOURCE_EXHAUSTED")?;
    command(cluster, &format!("user key delete {key}"))?;
    fails(stream.messages().await, "h2 protocol error")?;
    fails(bob.stream(0, 0).await?.next().await, "Unauthenticated")
}

async fn permissions_apply(cluster: &Cluster, bob: &Client) -> Result<()> {
    let allow = |what: &str| command(cluster, &format!("acl add --user bob {what}"));
    same(bob.bare("GET topics").await?, json!({}))?;
    fails(bob.bare("GET topics/missing").await, DENIED)?;
    allow("--read --topic shop.top")?;
    fails(bob.ready().await, DENIED)?;
    fails(bob.publish("a").await, DENIED)?;
    allow("--write --topic shop.top")?;
    allow("--read --group shop.pubsub.sub")?;
    bob.publish("a").await?;
    for line in [
        "PUT topics/new",
        "DELETE topics/top",
        "DELETE subscriptions/sub",
        "POST subscriptions/sub:detach",
    ] {
        fails(bob.bare(line).await, DENIED)?;
    }
    let asked = json!({"permissions": ["pubsub.topics.publish", "pubsub.topics.update", "pubsub.topics.delete"]});
    same(
        bob.call("POST topics/top:testIamPermissions", asked)
            .await?,
        json!({"permissions": ["pubsub.topics.publish"]}),
    )?;
    same(bob.bare("GET topics/top:getIamPolicy").await?, json!({}))?;
    allow("--create --topic shop.pubsub-snapshot.half")?;
    allow("--read --group shop.pubsub-snapshot.half")?;
    let source = json!({"subscription": bob.name("subscriptions/sub")});
    fails(bob.call("PUT snapshots/half", source).await, DENIED)?;
    same(command(cluster, "queue list")?.contains("half"), false)?;
    allow("--all --topic shop.pubsub.own --group shop.pubsub.own")?;
    allow("--describe --topic shop.dead")?;
    let policy = json!({"deadLetterPolicy": {"deadLetterTopic": bob.name("topics/dead")}});
    fails(bob.subscribe("own", "top", policy.clone()).await, DENIED)?;
    allow("--write --topic shop.dead")?;
    bob.subscribe("own", "top", policy).await.map(drop)
}

async fn another_project_needs_read(cluster: &Cluster, ann: &Client, bob: &Client) -> Result<()> {
    let allow = |what: &str| command(cluster, &format!("acl add --user bob {what}"));
    let bank = Client {
        project: "bank",
        ..ann.clone()
    }
    .create(json!({}))
    .await?;
    let subscribe = || bob.subscribe("far", "", json!({"topic": bank.name("topics/top")}));
    allow("--all --topic shop.pubsub.far --group shop.pubsub.far")?;
    allow("--describe --topic bank.top")?;
    fails(subscribe().await, DENIED)?;
    allow("--read --topic bank.top")?;
    subscribe().await.map(drop)
}
