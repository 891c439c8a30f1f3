//! Taking over a `_schemas` topic, and leaving one that another registry can read.

use super::{Registry, avro, cluster};
use anyhow::Result;
use serde_json::{Value, json};
use tidelog_client::{ClientConfig, Producer, ProducerConfig, Record};

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_of_another_registry_is_served_with_its_ids() -> Result<()> {
    let cluster = cluster(1).await?;
    let registry = Registry::of(&cluster, 1);
    cluster.command(&["topic", "create", "_schemas", "--partitions", "1"])?;
    let reordered = r#"{"subject":"old","version":1,"magic":0,"keytype":"SCHEMA"}"#;
    // The default is invalid, which older registries did not check.
    let spaced = r#"{"fields": [{"name": "n", "type": "int", "default": null}], "name": "Old", "type": "record"}"#;
    let old = json!({"subject": "old", "version": 1, "id": 41, "schema": spaced, "ts": 5});
    let records = [
        (reordered, old.to_string()),
        ("not JSON", "{}".to_owned()),
        (
            r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
            r#"{"compatibilityLevel":"FULL"}"#.to_owned(),
        ),
        (
            r#"{"keytype":"SCHEMA","subject":":.other:old","version":1,"magic":1}"#,
            r#"{"id":41,"schema":"\"int\""}"#.to_owned(),
        ),
    ];
    let client = ClientConfig::new(&cluster.bootstrap());
    let producer = Producer::new(client, ProducerConfig::default()).await?;
    for (key, value) in records {
        producer
            .send(Record::new("_schemas", value).with_key(key))
            .await?
            .await?;
    }
    assert_eq!(registry.get("/subjects").await?, json!(["old"]));
    assert_eq!(registry.get("/schemas/ids/41").await?["schema"], spaced);
    assert_eq!(registry.get("/config").await?["compatibilityLevel"], "FULL");
    let compact = json!({"schema": spaced.replace(' ', "")});
    assert_eq!(registry.register("old", &compact).await?, 41);
    registry
        .fails("POST /subjects/other/versions", &compact, 42201)
        .await?;

    let new = avro("New", &[]);
    let message = registry
        .fails("POST /subjects/new/versions", &new, 42205)
        .await?;
    assert!(message.contains("cleanup.policy=compact"), "{message}");
    assert!(message.contains("unless a restore"), "{message}");
    cluster.command(&[
        "topic",
        "alter",
        "_schemas",
        "--config",
        "cleanup.policy=compact",
    ])?;
    assert_eq!(registry.register("new", &new).await?, 42);
    registry.delete("/subjects/old/versions/1").await?;
    registry
        .delete("/subjects/old/versions/1?permanent=true")
        .await?;

    let consume = ["consume", "_schemas", "--offset", "4", "--output", "json"];
    let written: Vec<Value> = cluster
        .command(&consume)?
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<_, _>>()?;
    let pair = |index: usize| {
        (
            written[index]["key"].as_str(),
            written[index]["value"].as_str(),
        )
    };
    let key =
        |subject| format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#);
    let value = format!(
        r#"{{"subject":"new","version":1,"id":42,"schema":{},"deleted":false}}"#,
        new["schema"]
    );
    assert_eq!(pair(0), (Some(&*key("new")), Some(&*value)));
    assert!(
        pair(1)
            .1
            .is_some_and(|value| value.ends_with(r#""deleted":true,"ts":5}"#))
    );
    let noop = (
        Some(r#"{"keytype":"NOOP","magic":0}"#),
        Some(r#"{"maxId":42}"#),
    );
    assert_eq!(pair(2), noop);
    assert_eq!(
        [pair(3), pair(4)],
        [(Some(reordered), None), (Some(&*key("old")), None)]
    );
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_subject_with_invalid_names_and_defaults_gets_versions_without_validation() -> Result<()>
{
    let cluster = cluster(1).await?;
    let registry = Registry::of(&cluster, 1);
    let schema = |namespace: &str, fields: &[(&str, Value)]| {
        let field = |(name, default): &(&str, Value)| json!({"name": name, "type": "int", "default": default});
        let fields: Value = fields.iter().map(field).collect();
        let record =
            json!({"type": "record", "name": "Old", "namespace": namespace, "fields": fields});
        json!({"schema": record.to_string()})
    };
    let configure = async |path: &str, validates: bool| {
        let body = json!({"validateNewSchemas": validates});
        registry.call(&format!("PUT {path}"), &body).await
    };
    for (subject, namespace, default) in [
        ("name", "my-shop", json!(0)),
        ("default", "shop", json!("null")),
    ] {
        let first = schema(namespace, &[("a", default.clone())]);
        let register = format!("POST /subjects/{subject}/versions");
        let message = registry.fails(&register, &first, 42201).await?;
        assert!(message.contains("validateNewSchemas"), "{message}");
        configure(&format!("/config/{subject}"), false).await?;
        registry.register(subject, &first).await?;
        let second = schema(namespace, &[("a", default), ("b", json!(1))]);
        for version in ["", "/latest"] {
            let check = format!("POST /compatibility/subjects/{subject}/versions{version}");
            assert_eq!(registry.call(&check, &second).await?["is_compatible"], true);
        }
        registry.register(subject, &second).await?;
        // All other checks still apply.
        registry.fails(&register, &avro("Other", &[]), 409).await?;
        let unknown_type = json!({"schema": "\"Unknown\""});
        registry.fails(&register, &unknown_type, 42201).await?;
    }

    let invalid = schema("my-shop", &[]);
    configure("/config", false).await?;
    configure("/config/strict", true).await?;
    registry.register("lenient", &invalid).await?;
    let register = "POST /subjects/strict/versions";
    registry.fails(register, &invalid, 42201).await?;
    let text = json!({"validateNewSchemas": "no"});
    registry.fails("PUT /config", &text, 42203).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_references_itself_can_be_deleted() -> Result<()> {
    let cluster = cluster(1).await?;
    let registry = Registry::of(&cluster, 1);
    registry.register("first", &avro("First", &[])).await?;
    let key = r#"{"keytype":"SCHEMA","subject":"own","version":1,"magic":1}"#;
    let references = json!([{"name": "Own", "subject": "own", "version": 1}]);
    let value = json!({"id": 9, "schema": "\"int\"", "references": references});
    let client = ClientConfig::new(&cluster.bootstrap());
    let producer = Producer::new(client, ProducerConfig::default()).await?;
    let record = Record::new("_schemas", value.to_string()).with_key(key);
    producer.send(record).await?.await?;
    for query in ["", "?permanent=true"] {
        let path = format!("/subjects/own/versions/1{query}");
        assert_eq!(registry.delete(&path).await?, 1);
    }
    Ok(())
}
