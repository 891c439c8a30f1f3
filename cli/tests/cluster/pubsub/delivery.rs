//! How messages reach subscribers.

use super::client::{ack_ids, all_data, connect, data, message};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::{same, scenarios};
use crate::sqs::client::fails;
use crate::sqs::topics::Endpoint;
use anyhow::{Context, Result, ensure};
use prost::Message as _;
use serde_json::{Value as Json, json};
use std::time::{Duration, Instant};
use tidelog_pubsub::wire::{StreamingPullRequest, framing};
use tidelog_tests::Cluster;
use tidelog_values::date_time::parse_ms;
use tokio::net::TcpStream;
use tokio::time::timeout;

pub async fn run(cluster: &Cluster) -> Result<()> {
    scenarios!(cluster; keys_are_ordered, streams_have_credit, a_burst_of_acks_is_served,
        responses_stay_below_four_mebibytes,
        stale_ack_ids_fail_only_with_exactly_once, failed_messages_back_off_and_become_dead_letters,
        seeks_reach_open_streams, a_seek_returns_only_what_was_retained, endpoints_get_pushes)
}

async fn keys_are_ordered(cluster: &Cluster) -> Result<()> {
    let settings = json!({"enableMessageOrdering": true, "filter": "attributes.key != \"x\""});
    let client = connect(cluster, 1, "ordered")?.create(settings).await?;
    client.publish("a1 x1 a2 a3").await?;
    let batch = client.ready().await?;
    same(all_data(&batch), "a1 a2 a3")?;
    client.publish("a4 b1").await?;
    client.ack(&batch[..1]).await?;
    client.extend(&batch[1..2], 0).await?;
    same(all_data(&client.ready().await?), "b1")?;
    client.extend(&batch[2..], 1).await?;
    same(all_data(&client.take("sub", 3).await?), "a2 a3 a4")?;
    let pull = client.send(
        "POST subscriptions/sub:pull",
        "x-server-timeout: 0.2\r\n",
        r#"{"maxMessages":1}"#,
    );
    same(pull.await?, json!({}))
}

async fn streams_have_credit(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 1, "credit")?.create(json!({})).await?;
    client.publish("a b c d e f g").await?;
    let mut by_count = client.stream(2, 0).await?;
    let held = by_count.messages().await?;
    same(all_data(&held), "a b")?;
    let mut by_bytes = client.stream(0, 3).await?;
    let others = by_bytes.messages().await?;
    same(all_data(&others), "c d e")?;
    by_bytes.ack(&others[..1])?;
    same(all_data(&by_bytes.messages().await?), "f")?;
    connect(cluster, 2, "credit")?.ack(&held[..1]).await?;
    same(all_data(&by_count.messages().await?), "g")?;
    by_count.requests.send(Default::default())?;
    ensure!(by_count.next().await?.subscription_properties.is_some());
    drop(by_count);
    client.publish("h").await?;
    same(all_data(&client.ready().await?), "h")?;
    client.bare("DELETE subscriptions/sub").await?;
    fails(by_bytes.messages().await, "NotFound")
}

/// tonic rejects a larger response.
/// Each request is a frame of its own, as Python's gRPC sends it. The client of tonic would join them.
async fn a_burst_of_acks_is_served(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 1, "burst")?.create(json!({})).await?;
    client.publish("a").await?;
    let ack = StreamingPullRequest {
        ack_ids: ack_ids(&client.take("sub", 1).await?),
        ..Default::default()
    };
    let first = StreamingPullRequest {
        subscription: client.name("subscriptions/sub"),
        stream_ack_deadline_seconds: 600,
        ..Default::default()
    };
    let socket = TcpStream::connect(client.address).await?;
    let (mut calls, connection) = h2::client::handshake(socket).await?;
    tokio::spawn(connection);
    let path = "google.pubsub.v1.Subscriber/StreamingPull";
    let head = http::Request::post(format!("http://{}/{path}", client.address))
        .header("content-type", "application/grpc");
    let (response, mut requests) = calls.send_request(head.body(())?, false)?;
    requests.send_data(framing::frame(&first.encode_to_vec()), false)?;
    let mut responses = response.await?.into_body();
    let ack = framing::frame(&ack.encode_to_vec());
    for left in (0..8000).rev() {
        requests.send_data(ack.clone(), left == 0)?;
    }
    let trailers = timeout(RECOVERY_TIMEOUT, responses.trailers()).await??;
    same(trailers.context("no status")?["grpc-status"].to_str()?, "0")
}

async fn responses_stay_below_four_mebibytes(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 2, "large")?.create(json!({})).await?;
    client
        .publish_to("top", vec![json!({"data": "AAAA".repeat(700_000)}); 2])
        .await?;
    let mut stream = client.stream(0, 0).await?;
    same(
        [
            stream.messages().await?.len(),
            stream.messages().await?.len(),
        ],
        [1, 1],
    )
}

async fn stale_ack_ids_fail_only_with_exactly_once(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 3, "stale")?.create(json!({})).await?;
    client.publish("a b").await?;
    let first = client.ready().await?;
    same(&first[0]["deliveryAttempt"], &Json::Null)?;
    client.extend(&first[..1], 0).await?;
    client.extend(&first[..1], 60).await?;
    let update = json!({"subscription": {"enableExactlyOnceDelivery": true}, "updateMask": "enableExactlyOnceDelivery"});
    client.call("PATCH subscriptions/sub", update).await?;
    let failure = format!(
        r#""metadata":{{{}:"PERMANENT_FAILURE_INVALID_ACK_ID"}}"#,
        first[0]["ackId"]
    );
    fails(client.ack(&first).await, &failure)?;
    let mut stream = client.stream(0, 0).await?;
    same(all_data(&stream.messages().await?), "a")?;
    stream.ack(&first)?;
    loop {
        if let Some(confirmed) = stream.next().await?.acknowledge_confirmation {
            return same(
                [confirmed.invalid_ack_ids, confirmed.ack_ids],
                [ack_ids(&first[..1]), ack_ids(&first[1..])],
            );
        }
    }
}

async fn failed_messages_back_off_and_become_dead_letters(cluster: &Cluster) -> Result<()> {
    let dead = connect(cluster, 1, "dead")?;
    dead.bare("PUT topics/top").await?;
    let settings = json!({
        "enableMessageOrdering": true,
        "retryPolicy": {"minimumBackoff": "0.1s"},
        "deadLetterPolicy": {"deadLetterTopic": dead.name("topics/top")},
    });
    let client = connect(cluster, 2, "retried")?.create(settings).await?;
    dead.bare("DELETE topics/top").await?;
    client.publish("a1 a2").await?;
    let (began, mut held) = (Instant::now(), Vec::new());
    for attempt in 1..=5 {
        held = client.take("sub", 1).await?;
        same(
            (&*all_data(&held), &held[0]["deliveryAttempt"]),
            ("a1", &attempt.into()),
        )?;
        client.extend(&held, 0).await?;
    }
    ensure!(began.elapsed() >= Duration::from_millis(1490));
    same(all_data(&client.take("sub", 1).await?), "a2")?;
    // The dead letter has waited for its topic.
    let retention = json!({"messageRetentionDuration": "3600s"});
    dead.call("PUT topics/top", retention).await?;
    let filter = json!({"filter": "attributes:CloudPubSubDeadLetterSourceSubscription"});
    dead.subscribe("sub", "top", filter).await?;
    dead.call(
        "POST subscriptions/sub:seek",
        json!({"time": "2000-01-01T00:00:00Z"}),
    )
    .await?;
    let attributes = &dead.take("sub", 1).await?[0]["message"]["attributes"];
    let source = |name| {
        attributes[format!("CloudPubSubDeadLetterSource{name}")]
            .as_str()
            .unwrap_or_default()
    };
    same(
        ["DeliveryCount", "Subscription", "SubscriptionProject"].map(source),
        ["5", "sub", "retried"],
    )?;
    same(
        parse_ms(source("TopicPublishTime")),
        parse_ms(
            held[0]["message"]["publishTime"]
                .as_str()
                .context("a time")?,
        ),
    )?;
    same(&attributes["key"], "a")
}

async fn a_seek_returns_only_what_was_retained(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 1, "retained")?.create(json!({})).await?;
    // This subscription keeps all messages in the topic.
    client.subscribe("slow", "top", json!({})).await?;
    client.publish("a").await?;
    client
        .subscribe("late", "top", json!({"retainAckedMessages": true}))
        .await?;
    client.publish("b c").await?;
    client.ack(&client.take("sub", 3).await?[1..2]).await?;
    for (id, expected) in [("sub", "a c"), ("late", "b c")] {
        let seek = format!("POST subscriptions/{id}:seek");
        client
            .call(&seek, json!({"time": "2000-01-01T00:00:00Z"}))
            .await?;
        same(all_data(&client.take(id, 2).await?), expected)?;
    }
    Ok(())
}

async fn seeks_reach_open_streams(cluster: &Cluster) -> Result<()> {
    let client = connect(cluster, 3, "seeks")?
        .create(json!({"retainAckedMessages": true}))
        .await?;
    let seek = |target| client.call("POST subscriptions/sub:seek", target);
    let snapshot = || {
        client.call(
            "PUT snapshots/snap",
            json!({"subscription": client.name("subscriptions/sub")}),
        )
    };
    client.publish("a b c").await?;
    let held = client.ready().await?;
    client.ack(&held[1..2]).await?;
    let created = snapshot().await?;
    fails(snapshot().await, "ALREADY_EXISTS")?;
    same(
        client.bare("GET snapshots").await?,
        json!({"snapshots": [created]}),
    )?;
    same(
        client.bare("GET topics/top/snapshots").await?,
        json!({"snapshots": [created["name"]]}),
    )?;
    client.publish("d").await?;
    seek(json!({"time": "2999-01-01T00:00:00Z"})).await?;
    same(client.ready().await?.len(), 0)?;
    let mut stream = client.stream(4, 0).await?;
    seek(json!({"snapshot": created["name"]})).await?;
    same(all_data(&stream.messages().await?), "a c d")?;
    seek(json!({"time": held[0]["message"]["publishTime"]})).await?;
    same(all_data(&stream.messages().await?), "a b c d")?;
    let expired = json!({"snapshot": {"expireTime": "2000-01-01T00:00:00Z"}});
    client
        .call("PATCH snapshots/snap?updateMask=expire_time", expired)
        .await?;
    fails(
        seek(json!({"snapshot": created["name"]})).await,
        "NOT_FOUND",
    )?;
    snapshot().await?;
    client.bare("DELETE snapshots/snap").await?;
    fails(client.bare("GET snapshots/snap").await, "NOT_FOUND")
}

async fn endpoints_get_pushes(cluster: &Cluster) -> Result<()> {
    let (mut endpoint, mut raw) = (Endpoint::start().await?, Endpoint::start().await?);
    let unwrapped =
        json!({"pushConfig": {"pushEndpoint": raw.url, "noWrapper": {"writeMetadata": true}}});
    let client = connect(cluster, 1, "pushed")?.create(unwrapped).await?;
    client
        .subscribe(
            "wrapped",
            "top",
            json!({"pushConfig": {"pushEndpoint": endpoint.url}}),
        )
        .await?;
    fails(client.ready().await, "FAILED_PRECONDITION")?;
    let attributes = json!({"a": "b", "Content-Length": "1", "c": "d\r\ne: f"});
    let sent = client
        .publish_to("top", vec![message("203", "", attributes.clone())])
        .await?;
    let body: Json = serde_json::from_str(&endpoint.next().await?.1)?;
    same(data(&body), "203")?;
    same(&body["subscription"], &client.name("subscriptions/wrapped"))?;
    same(&body["message"]["attributes"], &attributes)?;
    same(
        [
            &body["message"]["messageId"],
            &body["message"]["message_id"],
        ],
        [&sent["messageIds"][0]; 2],
    )?;
    // The status 203 does not acknowledge.
    for _ in 0..2 {
        let (headers, body) = raw.next().await?;
        same(
            (&*body, headers["a"].to_str()?, headers.get("e")),
            ("203", "b", None),
        )?;
        same(
            &sent["messageIds"][0],
            headers["x-goog-pubsub-message-id"].to_str()?,
        )?;
    }
    client
        .call(
            "POST subscriptions/sub:modifyPushConfig",
            json!({"pushConfig": {}}),
        )
        .await?;
    same(all_data(&client.take("sub", 1).await?), "203")
}
