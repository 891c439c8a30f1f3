//! Small requests that would take long are refused, and busy connections lock out no health check.

use super::peer::Peer;
use super::site::{Plan, Site};
use crate::amqp::client::refused;
use crate::amqp::scenarios;
use crate::sqs::client::fails;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidelog_amqp091::codec::Properties;
use tidelog_amqp091::codec::method::ConfirmSelect;
use tidelog_messaging::Value;
use tidelog_pubsub::wire::{Any, PublishResponse};
use tidelog_tests::broker::http_status;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn each_request_has_one_budget_of_steps() -> Result<()> {
    let site = Site::start(Plan::default()).await?;
    scenarios!(&site; attributes_are_counted_first, records_share_their_steps, routing_is_bounded,
        a_message_expands_only_to_a_limit)
}

async fn a_message_expands_only_to_a_limit(site: &Site) -> Result<()> {
    let client = site.pubsub(&site.guest("validator").await?)?;
    let schema = json!({"type": "AVRO", "definition": r#"{"type":"array","items":"null"}"#});
    // The message announces an array of 2^48 nulls, which take no bytes.
    let request = json!({"schema": schema, "encoding": "BINARY", "message": "gICAgICAgAEA"});
    fails(
        client.call("POST schemas:validateMessage", request).await,
        "limit",
    )
}

async fn attributes_are_counted_first(site: &Site) -> Result<()> {
    let client = site.pubsub(&site.guest("guest").await?)?;
    // The fields of an `Any` have the numbers of a request's topic and of its one message.
    let mut request = tonic::Request::new(Any {
        type_url: client.name("topics/top"),
        value: [0x12, 0].repeat(4_900_000),
    });
    (request.metadata_mut()).insert("authorization", format!("Bearer {}", client.token).parse()?);
    let endpoint = tonic::transport::Endpoint::new(format!("http://{}", client.address))?;
    let mut grpc = tonic::client::Grpc::new(endpoint.connect().await?);
    grpc.ready().await?;
    let (path, codec) = (
        "/google.pubsub.v1.Publisher/Publish".parse()?,
        tonic_prost::ProstCodec::default(),
    );
    let response: Result<tonic::Response<PublishResponse>, _> =
        grpc.unary(request, path, codec).await;
    let status = response.err().context("a refusal")?;
    ensure!(
        status.message().contains("at most 100 attributes"),
        "{status:?}"
    );
    Ok(())
}

async fn records_share_their_steps(site: &Site) -> Result<()> {
    let rest = site.rest(&site.user("ann").await?).format("jsonschema");
    site.run("topic create checked")?;
    let mut levels = json!({"17": {"type": "number"}});
    for level in 0..17 {
        let next = json!({"$ref": format!("#/definitions/{}", level + 1)});
        levels[level.to_string()] = json!({"allOf": [next, next]});
    }
    let schema = json!({"definitions": levels, "$ref": "#/definitions/0"}).to_string();
    let request =
        |count| json!({"value_schema": schema, "records": vec![json!({"value": 1}); count]});
    rest.post("/topics/checked", request(1)).await?;
    rest.fails("POST /topics/checked", request(100), 42203)
        .await
}

async fn routing_is_bounded(site: &Site) -> Result<()> {
    let mut client = site.amqp(&site.user("bob").await?).await?;
    let long = "1.".repeat(1900);
    let properties = Properties {
        headers: Some(vec![(
            "CC".to_owned(),
            Value::List(vec![Value::text(long.clone())]),
        )]),
        ..Properties::default()
    };
    client.declare("deep.queue", &[]).await?;
    client.call(ConfirmSelect::default()).await?;
    client.exchange("hashes", "topic", &[]).await?;
    for number in 0..40 {
        let key = format!("#.{number}.{}z", "#.".repeat(120));
        client.bind("deep.queue", "hashes", &key, &[]).await?;
    }
    client.exchange("filters", "fanout", &[]).await?;
    for number in 0..200 {
        let filter = format!("a = '{long}{number}'");
        client
            .bind("deep.queue", "filters", "", &[("x-filter", &filter)])
            .await?;
    }
    // Adjacent hashes count once.
    client.publish_to("hashes", "key", &properties, "").await?;
    client.confirms(1).await?;
    client.publish_to("filters", "key", &properties, "").await?;
    refused(client.confirms(2).await, "406")
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn health_checks_answer_while_all_connections_are_busy() -> Result<()> {
    let site = Site::start(Plan {
        settings: &[("http.max.connections", "16")],
        ..Plan::default()
    })
    .await?;
    let (login, address) = (site.user("ann").await?, site.address("http.listener")?);
    site.run("topic create quiet")?;
    let request = format!(
        "GET /topics/quiet/partitions/0/records?offset=0&timeout=60000 HTTP/1.1\r\nhost: {address}\r\n\
         authorization: {}\r\n\r\n",
        login.authorization()
    );
    let mut polls = Vec::new();
    while http_status(address, "/metrics").await? != 503 {
        ensure!(polls.len() < 1000, "the connections never became busy");
        let mut peer = Peer::plain(address).await?;
        peer.send(request.as_bytes()).await?;
        polls.push(peer);
    }
    for path in ["/healthz", "/readyz"] {
        assert_eq!(http_status(address, path).await?, 200);
    }
    Ok(())
}
