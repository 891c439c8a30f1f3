//! Schemas, their revisions, and the validation of published messages.

use super::client::{Client, connect, message};
use crate::amqp::{same, scenarios};
use crate::sqs::client::{fails, text};
use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value as Json, json};
use tidelog_tests::Cluster;

const INVALID: &str = "INVALID_ARGUMENT";

pub async fn run(cluster: &Cluster) -> Result<()> {
    scenarios!(cluster; a_topic_accepts_its_range_of_revisions, a_deleted_schema_stops_publishes,
        messages_are_validated_in_both_encodings)
}

/// An Avro record whose fields are integers. Only the first has no default.
pub fn avro(fields: &str) -> Json {
    let mut fields = Vec::from_iter(
        fields
            .split(' ')
            .map(|name| json!({"name": name, "type": "int"})),
    );
    fields[1..]
        .iter_mut()
        .for_each(|field| field["default"] = 0.into());
    let definition = json!({"type": "record", "name": "Order", "fields": fields});
    json!({"type": "AVRO", "definition": definition.to_string()})
}

/// The settings of a topic with the schema `order`.
pub fn attached(client: &Client) -> Json {
    json!({"schemaSettings": {"schema": client.name("schemas/order"), "encoding": "JSON"}})
}

pub async fn publish(client: &Client, topic: &str, all: &[Json]) -> Result<Json> {
    let forged = json!({"googclient_schemarevisionid": "forged"});
    let messages = all
        .iter()
        .map(|data| message(&data.to_string(), "", forged.clone()));
    client.publish_to(topic, messages.collect()).await
}

async fn a_topic_accepts_its_range_of_revisions(cluster: &Cluster) -> Result<()> {
    let (client, other) = (connect(cluster, 1, "range")?, connect(cluster, 2, "range")?);
    let commit = async |fields| {
        client
            .call("POST schemas/order:commit", json!({"schema": avro(fields)}))
            .await
    };
    let first = client
        .call("POST schemas?schemaId=order", avro("a"))
        .await?["revisionId"]
        .take();
    fails(
        client.call("POST schemas?schemaId=order", avro("a")).await,
        "ALREADY_EXISTS",
    )?;
    client.call("PUT topics/top", attached(&client)).await?;
    client.subscribe("sub", "top", json!({})).await?;
    same(
        client.bare("GET topics").await?["topics"]
            .as_array()
            .map(Vec::len),
        Some(1),
    )?;
    let (old, new) = (json!({"a": 1}), json!({"a": 1, "b": 2}));
    fails(
        publish(&other, "top", &[old.clone(), new.clone()]).await,
        "message 2 of 2",
    )?;
    fails(commit("z").await, "incompatible")?;
    let second = commit("a b").await?["revisionId"].take();
    publish(&other, "top", &[new.clone(), old.clone()]).await?;
    for (received, id) in client.take("sub", 2).await?.iter().zip([&second, &first]) {
        let expected = json!({
            "googclient_schemaencoding": "JSON",
            "googclient_schemaname": client.name("schemas/order"),
            "googclient_schemarevisionid": id,
        });
        same(&received["message"]["attributes"], &expected)?;
    }

    let third = client
        .call("POST schemas/order:rollback", json!({"revisionId": first}))
        .await?;
    same(&third["definition"], &avro("a")["definition"])?;
    let page = other
        .bare("GET schemas/order:listRevisions?pageSize=2")
        .await?;
    same(&page["schemas"][1]["revisionId"], &second)?;
    same(&page["schemas"][1]["definition"], &Json::Null)?;
    let rest = format!(
        "GET schemas/order:listRevisions?view=FULL&pageToken={}",
        text(&page["nextPageToken"])
    );
    let oldest = other
        .bare(&format!("GET schemas/order@{}", text(&first)))
        .await?;
    same(other.bare(&rest).await?, json!({"schemas": [oldest]}))?;

    let limit = async |first: &Json, last: &Json| {
        let mask = "schemaSettings.firstRevisionId,schemaSettings.lastRevisionId";
        let topic = json!({"schemaSettings": {"firstRevisionId": first, "lastRevisionId": last}});
        client
            .call(
                "PATCH topics/top",
                json!({"topic": topic, "updateMask": mask}),
            )
            .await
    };
    fails(limit(&second, &first).await, INVALID)?;
    fails(limit(&json!("unknown"), &first).await, "NOT_FOUND")?;
    limit(&second, &second).await?;
    fails(publish(&other, "top", &[old]).await, INVALID)?;
    let delete = async |id: &Json| {
        client
            .bare(&format!("DELETE schemas/order@{}:deleteRevision", text(id)))
            .await
    };
    delete(&second).await?;
    fails(publish(&other, "top", &[new]).await, "FAILED_PRECONDITION")?;
    delete(&first).await?;
    fails(delete(&third["revisionId"]).await, "the only revision")
}

async fn a_deleted_schema_stops_publishes(cluster: &Cluster) -> Result<()> {
    let (client, valid) = (connect(cluster, 3, "deleted")?, [json!({"a": 1})]);
    fails(
        client.call("PUT topics/top", attached(&client)).await,
        "NOT_FOUND",
    )?;
    client
        .call("POST schemas?schemaId=order", avro("a"))
        .await?;
    client.call("PUT topics/top", attached(&client)).await?;
    fails(
        client.bare("DELETE topics/pubsub-schema.order").await,
        "NOT_FOUND",
    )?;
    client.bare("DELETE schemas/order").await?;
    same(client.bare("GET schemas").await?, json!({}))?;
    client
        .call("POST schemas?schemaId=order", avro("a"))
        .await?;
    same(
        &client.bare("GET topics/top").await?["schemaSettings"]["schema"],
        "_deleted-schema_",
    )?;
    fails(publish(&client, "top", &valid).await, "FAILED_PRECONDITION")?;
    let update = "PATCH topics/top?updateMask=schemaSettings";
    client
        .call(update, json!({"topic": attached(&client)}))
        .await?;
    publish(&client, "top", &valid).await?;
    client.bare(update).await?;
    publish(&client, "top", &[json!("anything")])
        .await
        .map(drop)
}

async fn messages_are_validated_in_both_encodings(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 1, "encodings")?;
    let definition = "syntax = \"proto3\"; message Order { string item_name = 1; }";
    let protobuf = json!({"type": "PROTOCOL_BUFFER", "definition": definition});
    let cases: [(_, _, &[u8], &[u8]); 4] = [
        (avro("a"), "BINARY", &[2], &[2, 2]),
        (avro("a"), "JSON", br#"{"a":1}"#, b"\xff"),
        (protobuf.clone(), "BINARY", b"\x0a\x01x", b"\x0a\x02x"),
        (protobuf, "JSON", br#"{"itemName":"x"}"#, br#"{"item":"x"}"#),
    ];
    for (schema, encoding, valid, invalid) in cases {
        client
            .call("POST schemas:validate", json!({"schema": schema}))
            .await?;
        let validate = async |data| {
            let request = json!({"schema": schema, "encoding": encoding, "message": BASE64_STANDARD.encode(data)});
            client.call("POST schemas:validateMessage", request).await
        };
        validate(valid).await?;
        fails(validate(invalid).await, "failed schema validation")?;
    }
    for schema in [
        json!({"definition": "\"int\""}),
        json!({"type": "AVRO", "definition": "{"}),
        json!({"type": "AVRO", "definition": "\"int\"".to_owned() + &" ".repeat(300 << 10)}),
    ] {
        fails(
            client.call("POST schemas?schemaId=bad", schema).await,
            INVALID,
        )?;
    }
    fails(
        client
            .call("POST schemas:validateMessage", json!({"encoding": "JSON"}))
            .await,
        INVALID,
    )
}
