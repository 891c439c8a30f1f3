//! The lives of topics and subscriptions, and bad input.

use super::client::{all_data, connect, message};
use super::command;
use crate::RECOVERY_TIMEOUT;
use crate::amqp::{same, scenarios};
use crate::sqs::client::{fails, text};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidelog_tests::read::fetch;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, wait};

pub async fn run(cluster: &Cluster) -> Result<()> {
    scenarios!(cluster; lists_have_pages_and_updates_have_masks, subscriptions_outlive_their_topic,
        kafka_topics_are_in_the_default_project, acknowledged_messages_leave_the_log, bad_input_is_refused,
        subscriptions_and_snapshots_cross_projects, policies_are_stored_with_an_etag)
}

async fn policies_are_stored_with_an_etag(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 1, "iam")?.create(json!({})).await?;
    let other = connect(cluster, 2, "iam")?;
    let bindings = json!([{"role": "roles/pubsub.viewer", "members": ["user:ann@example.com"]}]);
    for resource in ["topics/top", "subscriptions/sub"] {
        let (get, set) = (
            format!("GET {resource}:getIamPolicy"),
            format!("POST {resource}:setIamPolicy"),
        );
        let request =
            json!({"policy": {"bindings": bindings, "etag": client.bare(&get).await?["etag"]}});
        let stored = client.call(&set, request.clone()).await?;
        same(&stored["bindings"], &bindings)?;
        fails(client.call(&set, request).await, "ABORTED")?;
        client
            .bare(&format!("PATCH {resource}?updateMask=labels"))
            .await?;
        same(other.bare(&get).await?, stored)?;
    }
    Ok(())
}

async fn lists_have_pages_and_updates_have_masks(cluster: &Cluster) -> Result<()> {
    let (client, long) = (connect(cluster, 1, "lists")?, "a~+".repeat(85));
    same(client.bare("GET topics").await?, json!({}))?;
    let client = client.create(json!({"labels": {"a": "b"}})).await?;
    client.bare(&format!("PUT topics/{long}")).await?;
    client.subscribe(&long, &long, json!({})).await?;
    for (list, last) in [("topics", "top"), ("subscriptions", "sub")] {
        let first = client.bare(&format!("GET {list}?pageSize=1")).await?;
        same(
            &first[list][0]["name"],
            &client.name(&format!("{list}/{long}")),
        )?;
        let second = client
            .bare(&format!(
                "GET {list}?page_token={}",
                text(&first["nextPageToken"])
            ))
            .await?;
        same(
            second,
            json!({list: [client.bare(&format!("GET {list}/{last}")).await?]}),
        )?;
    }
    let retention = json!({"topic": {"messageRetentionDuration": "900s"}});
    client
        .call(
            "PATCH topics/top?updateMask=messageRetentionDuration",
            retention,
        )
        .await?;
    let updated = client
        .bare("PATCH subscriptions/sub?updateMask=ackDeadlineSeconds")
        .await?;
    same(
        json!([
            updated["ackDeadlineSeconds"],
            updated["labels"],
            updated["topicMessageRetentionDuration"]
        ]),
        json!([10, {"a": "b"}, "900s"]),
    )?;
    same(
        connect(cluster, 2, "lists")?
            .bare("GET subscriptions/sub")
            .await?,
        updated,
    )?;
    client.bare("POST subscriptions/sub:detach").await?;
    same(
        client.bare("GET topics/top/subscriptions").await?,
        json!({}),
    )?;
    fails(client.ready().await, "FAILED_PRECONDITION")
}

async fn subscriptions_outlive_their_topic(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 2, "orphans")?;
    client.bare("PUT topics/top").await?;
    client.publish("before").await?;
    client.subscribe("sub", "top", json!({})).await?;
    client.publish("during").await?;
    client.bare("DELETE topics/top").await?;
    fails(client.publish("after").await, "NOT_FOUND")?;
    same(client.bare("GET topics").await?, json!({}))?;
    client.bare("PUT topics/top").await?;
    client.publish("again").await?;
    same(
        &client.bare("GET subscriptions/sub").await?["topic"],
        "_deleted-topic_",
    )?;
    same(all_data(&client.ready().await?), "during")
}

async fn subscriptions_and_snapshots_cross_projects(cluster: &Cluster) -> Result<()> {
    let owner = connect(cluster, 1, "owner")?.create(json!({})).await?;
    let (reader, archive) = (
        connect(cluster, 2, "reader")?,
        connect(cluster, 3, "archive")?,
    );
    let (topic, subscription) = (owner.name("topics/top"), reader.name("subscriptions/sub"));
    let cycle = json!({"topic": topic, "deadLetterPolicy": {"deadLetterTopic": topic}});
    fails(reader.subscribe("sub", "", cycle).await, "own topic")?;
    reader.subscribe("sub", "", json!({"topic": topic})).await?;
    let updated = reader
        .bare("PATCH subscriptions/sub?updateMask=labels")
        .await?;
    same(&updated["topic"], &topic)?;
    let first = owner
        .bare("GET topics/top/subscriptions?pageSize=1")
        .await?;
    same(&first["subscriptions"][0], &owner.name("subscriptions/sub"))?;
    let next = format!(
        "GET topics/top/subscriptions?pageToken={}",
        text(&first["nextPageToken"])
    );
    same(
        owner.bare(&next).await?,
        json!({"subscriptions": [subscription]}),
    )?;
    owner.publish("a b").await?;
    reader.ack(&reader.take("sub", 1).await?).await?;
    let snapshot = archive
        .call("PUT snapshots/snap", json!({"subscription": subscription}))
        .await?;
    same(&snapshot["topic"], &topic)?;
    owner
        .call(
            "POST subscriptions/sub:seek",
            json!({"snapshot": snapshot["name"]}),
        )
        .await?;
    same(all_data(&owner.take("sub", 1).await?), "b")?;
    owner.bare("DELETE topics/top").await?;
    same(
        &reader.bare("GET subscriptions/sub").await?["topic"],
        "_deleted-topic_",
    )?;
    same(all_data(&reader.take("sub", 1).await?), "b")
}

async fn kafka_topics_are_in_the_default_project(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 3, "tidelog")?;
    command(cluster, "topic create top --partitions 3")?;
    let topic = wait::until("the topic", RECOVERY_TIMEOUT, async || {
        client.bare("GET topics/top").await.map(Some)
    })
    .await?;
    same(client.bare("GET topics").await?, json!({"topics": [topic]}))?;
    fails(client.bare("PUT topics/top").await, "ALREADY_EXISTS")?;
    fails(
        client.bare("DELETE topics/top").await,
        "FAILED_PRECONDITION",
    )?;
    client.subscribe("sub", "top", json!({})).await?;
    let too_large = vec![
        json!({"data": "AAAA"}),
        json!({"data": "AAAA".repeat(400_000)}),
    ];
    fails(
        client.publish_to("top", too_large).await,
        "INVALID_ARGUMENT",
    )?;
    client.publish("a b c d").await?;
    let (mut stream, mut all) = (client.stream(3, 0).await?, Vec::new());
    for _ in 0..4 {
        let one = stream.messages().await?;
        stream.ack(&one)?;
        all.push(all_data(&one));
    }
    all.sort();
    same(all, ["a", "b", "c", "d"])
}

async fn acknowledged_messages_leave_the_log(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 1, "trimmed")?.create(json!({})).await?;
    command(
        cluster,
        "topic alter trimmed.top --config retention.consumed.ms=0",
    )?;
    client.publish("a b").await?;
    client.ack(&client.take("sub", 1).await?).await?;
    let is_trimmed = async || {
        let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
        same(
            fetch(&mut wire, "trimmed.top", 0, 1)
                .await?
                .log_start_offset,
            1,
        )
        .map(Some)
    };
    wait::until("a trimmed log", RECOVERY_TIMEOUT, is_trimmed).await
}

async fn bad_input_is_refused(cluster: &Cluster) -> Result<()> {
    const INVALID: &str = "INVALID_ARGUMENT";
    let client = connect(cluster, 2, "refusals")?.create(json!({})).await?;
    for (line, body, status) in [
        ("PUT topics/top", "", "ALREADY_EXISTS"),
        ("PUT topics/ab", "", INVALID),
        ("PUT topics/google", "", INVALID),
        ("PUT topics/abc%ff", "", INVALID),
        ("PUT topics/new", "{", INVALID),
        ("PUT topics/new", r#"{"unknown":1}"#, INVALID),
        ("PUT topics/new", r#"{"labels":{"A":""}}"#, INVALID),
        (
            "PUT topics/new",
            r#"{"schemaSettings":{"schema":"s"}}"#,
            INVALID,
        ),
        ("POST topics/top:setIamPolicy", "", INVALID),
        (
            "POST topics/top:setIamPolicy",
            r#"{"policy":{"auditConfigs":[{}]}}"#,
            "UNIMPLEMENTED",
        ),
        ("DELETE topics/pubsub.sub", "", "NOT_FOUND"),
        ("DELETE subscriptions/none", "", "NOT_FOUND"),
        (
            "PATCH subscriptions/sub?updateMask=filter",
            r#"{"subscription":{"filter":"attributes:a"}}"#,
            INVALID,
        ),
        ("POST subscriptions/sub:pull", "", INVALID),
        ("POST subscriptions/sub:seek", "", INVALID),
        (
            "POST subscriptions/sub:acknowledge",
            r#"{"ackIds":["x"]}"#,
            INVALID,
        ),
    ] {
        fails(client.send(line, "", body).await, status).context(line)?;
    }
    fails(
        client.send("PUT topics/new", "origin: null\r\n", "").await,
        "PERMISSION_DENIED",
    )?;
    for (settings, status) in [
        (json!({"ackDeadlineSeconds": 601}), INVALID),
        (json!({"messageRetentionDuration": "599s"}), INVALID),
        (json!({"filter": "attributes"}), "position 11"),
        (json!({"retryPolicy": {"minimumBackoff": "-1s"}}), INVALID),
        (
            json!({"deadLetterPolicy": {"maxDeliveryAttempts": 4}}),
            "5 to 100",
        ),
        (
            json!({"deadLetterPolicy": {"deadLetterTopic": client.name("topics/none")}}),
            "NOT_FOUND",
        ),
        (json!({"bigqueryConfig": {"table": "t"}}), "UNIMPLEMENTED"),
        (json!({"pushConfig": {"oidcToken": {}}}), INVALID),
    ] {
        fails(client.subscribe("new", "top", settings).await, status)?;
    }
    client
        .bare("PATCH subscriptions/sub?updateMask=filter")
        .await?;
    let valid = message("a", "", json!({}));
    for other in [
        json!({}),
        message("a", "key", json!({})),
        message("a", "", json!({"a": "x".repeat(1025)})),
    ] {
        fails(
            client.publish_to("top", vec![valid.clone(), other]).await,
            INVALID,
        )?;
    }
    fails(client.publish_to("top", vec![valid; 1001]).await, INVALID)?;
    ensure!(client.ready().await?.is_empty());
    Ok(())
}
