//! The tokens of push subscriptions. `tests/interop/applications/terraform-google` verifies them with
//! third-party libraries.

use super::client::{Client, connect};
use crate::amqp::same;
use crate::sqs::client::text;
use crate::sqs::topics::Endpoint;
use anyhow::{Context, Result, anyhow, ensure};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use serde_json::{Value as Json, json};
use tidelog_tests::broker::http_get;
use tidelog_tests::topics::leader_of;

pub fn push_as(email: &str, url: &str) -> Json {
    json!({"pushConfig": {"pushEndpoint": url, "oidcToken": {"serviceAccountEmail": email}}})
}

/// Needs no credentials.
pub async fn public_document(client: &Client, name: &str) -> Result<Json> {
    let (status, body) = http_get(client.address, &format!("/.well-known/{name}")).await?;
    ensure!(status == 200, "{name}: {body}");
    Ok(serde_json::from_str(&body)?)
}

/// The claims of the next push, whose token the only key of the set must have signed.
pub async fn next_claims(endpoint: &mut Endpoint, key_set: &Json) -> Result<Json> {
    let (headers, _) = endpoint.next().await?;
    let token = headers.get("authorization").context("a header")?.to_str()?;
    let token = token.strip_prefix("Bearer ").context("a bearer token")?;
    let (signed, signature) = token.rsplit_once('.').context("a signature")?;
    let [x, y] = ["x", "y"].map(|name| BASE64.decode(text(&key_set["keys"][0][name])));
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, [vec![4], x?, y?].concat())
        .verify(signed.as_bytes(), &BASE64.decode(signature)?)
        .map_err(|_| anyhow!("the signature of {token} is wrong"))?;
    let claims = signed.split_once('.').context("claims")?.1;
    Ok(serde_json::from_slice(&BASE64.decode(claims)?)?)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn all_brokers_sign_with_one_key_that_survives_restarts() -> Result<()> {
    let (mut cluster, mut endpoint) = (super::cluster().await?, Endpoint::start().await?);
    let clients = [1, 2, 3].map(|id| connect(&cluster, id, "shop"));
    let clients = clients.into_iter().collect::<Result<Vec<_>>>()?;
    // Each broker proposes a key, and all must agree on one.
    let sets = clients
        .iter()
        .map(|client| public_document(client, "jwks.json"));
    let sets = futures_util::future::try_join_all(sets).await?;
    let key_set = &sets[0];
    same(key_set["keys"].as_array().map(Vec::len), Some(1))?;
    same(&sets, &vec![key_set.clone(); 3])?;

    let url = format!("{}?token=secret", endpoint.url);
    let client = clients[0]
        .clone()
        .create(push_as("push@example.com", &url))
        .await?;
    client.publish("a").await?;
    let claims = next_claims(&mut endpoint, key_set).await?;
    let discovery = public_document(&clients[1], "openid-configuration").await?;
    same(&claims["iss"], &discovery["issuer"])?;
    same(
        (text(&claims["aud"]), text(&claims["email"])),
        (&*url, "push@example.com"),
    )?;

    let leader = leader_of(&cluster, "shop.top", 0).await?;
    for id in 1..=3 {
        cluster.broker_mut(id).kill()?;
    }
    cluster.start_all().await?;
    cluster.broker_mut(leader).kill()?;
    let client = connect(&cluster, leader % 3 + 1, "shop")?;
    let mut config = push_as("push@example.com", &url);
    config["pushConfig"]["oidcToken"]["audience"] = "shop".into();
    client
        .call("POST subscriptions/sub:modifyPushConfig", config)
        .await?;
    client.publish("b").await?;
    // The first message may be pushed again.
    while next_claims(&mut endpoint, key_set).await?["aud"] != "shop" {}
    same(&public_document(&client, "jwks.json").await?, key_set)
}
