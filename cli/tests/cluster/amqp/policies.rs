//! Policies respect the types of queues, and their changes disturb no consumer.

use super::client::{Client, headers, refused};
use super::management::Api;
use super::{cluster, connect, same, scenarios};
use anyhow::{Context, Result, ensure};
use serde_json::{Value as Json, json};
use tidelog_amqp091::codec::Properties;
use tidelog_amqp091::codec::method::*;
use tidelog_messaging::Value;
use tidelog_tests::Cluster;

const QUORUM: (&str, &str) = ("x-queue-type", "quorum");

/// Sets a policy for the queues whose names begin with its name, up to a hyphen.
async fn set_policy(
    cluster: &Cluster,
    (status, name): (u16, &str),
    apply_to: &str,
    definition: Json,
) -> Result<()> {
    let pattern = format!("^{}", name.split('-').next().unwrap_or(name));
    let body = json!({"pattern": pattern, "apply-to": apply_to, "definition": definition});
    let request = format!("PUT policies/%2F/{name}");
    Api::of(cluster)?
        .expect(status, &request, body)
        .await
        .map(drop)
}

/// Returns one message with `basic.nack` until it is gone, and counts its deliveries up to 60.
async fn deliveries(client: &mut Client, queue: &str) -> Result<i64> {
    client.publish(queue, &[""]).await?;
    for count in 0..60 {
        let Some(message) = client.get(queue).await? else {
            return Ok(count);
        };
        let counted = message.header("x-delivery-count");
        ensure!(
            counted.is_none_or(|value| *value == Value::I64(count)),
            "{counted:?} after {count}"
        );
        let nack = BasicNack {
            delivery_tag: message.tag,
            multiple: false,
            requeue: true,
        };
        client.send(nack).await?;
    }
    Ok(60)
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn queues_follow_their_types_and_keep_their_consumers() -> Result<()> {
    scenarios!(&cluster(1).await?;
        a_policy_replaces_the_default_delivery_limit,
        a_policy_applies_only_to_its_type_of_queue,
        a_policy_with_an_unsupported_key_is_skipped,
        a_message_keeps_the_time_to_live_of_its_arrival,
        a_waiting_consumer_makes_room_for_a_burst,
        a_quorum_queue_has_two_priorities,
        the_active_consumer_keeps_its_role,
        an_auto_delete_queue_ends_with_its_consumer,
        a_hash_exchange_places_queues_by_name,
        a_hash_exchange_can_hash_a_header,
        a_policy_sets_the_retention_of_a_stream,
        a_stream_filter_skips_other_messages,
        a_virtual_host_has_a_default_type,
        partitions_are_not_added_beneath_ordered_queues,
    )
}

async fn a_policy_replaces_the_default_delivery_limit(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    for (name, limit) in [("raised", 30), ("lifted", -1), ("classic", 2)] {
        set_policy(
            cluster,
            (201, name),
            "queues",
            json!({"delivery-limit": limit}),
        )
        .await?;
    }
    for (queue, arguments, expected) in [
        ("default", &[QUORUM][..], 21),
        ("raised", &[QUORUM], 31),
        ("raised-in-vain", &[QUORUM, ("x-delivery-limit", "3")], 4),
        ("lifted", &[QUORUM], 60),
        ("classic", &[], 60),
    ] {
        client.declare(queue, arguments).await?;
        same(
            (queue, deliveries(&mut client, queue).await?),
            (queue, expected),
        )?;
    }
    Ok(())
}

async fn a_policy_applies_only_to_its_type_of_queue(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    set_policy(
        cluster,
        (201, "typed-z"),
        "classic_queues",
        json!({"message-ttl": 0}),
    )
    .await?;
    set_policy(
        cluster,
        (201, "typed-a"),
        "quorum_queues",
        json!({"max-length": 2}),
    )
    .await?;
    for (queue, arguments, expected) in [("typed1", &[][..], 0), ("typed2", &[QUORUM], 2)] {
        client.declare(queue, arguments).await?;
        client.publish(queue, &["1", "2", "3"]).await?;
        same(client.count(queue).await?, expected)?;
    }
    Ok(())
}

async fn a_policy_with_an_unsupported_key_is_skipped(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    let definition = json!({"max-length": 1, "delivery-limit": 3, "overflow": "reject-publish"});
    set_policy(cluster, (201, "keys"), "queues", definition).await?;
    let quorum = [QUORUM, ("x-overflow", "drop-head")];
    // The policy's overflow takes precedence in a quorum queue.
    for (queue, arguments, expected) in [
        ("keys1", &[][..], &["1", "2"][..]),
        ("keys2", &quorum, &["1"]),
    ] {
        client.declare(queue, arguments).await?;
        client.publish(queue, &["1", "2"]).await?;
        client.count(queue).await?;
        same(client.drain(queue).await?, expected)?;
    }
    Ok(())
}

async fn a_message_keeps_the_time_to_live_of_its_arrival(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    client.declare("aged", &[]).await?;
    client.publish("aged", &["before"]).await?;
    client.until_count("aged", 1).await?;
    set_policy(cluster, (201, "aged"), "queues", json!({"message-ttl": 1})).await?;
    client.publish("aged", &["during"]).await?;
    client.until_count("aged", 2).await?;
    set_policy(cluster, (204, "aged"), "queues", json!({"max-length": 9})).await?;
    client.publish("aged", &["after"]).await?;
    client.until_count("aged", 3).await?;
    same(client.drain("aged").await?, ["before", "after"])
}

async fn a_waiting_consumer_makes_room_for_a_burst(cluster: &Cluster) -> Result<()> {
    let (mut consumer, mut client) = (connect(cluster, 1).await?, connect(cluster, 1).await?);
    let limit = [("x-max-length", "1"), ("x-overflow", "reject-publish")];
    consumer.declare("burst", &limit).await?;
    consumer.consume("burst", &[]).await?;
    client.publish("burst", &["0"]).await?;
    same(consumer.bodies(1).await?, ["0"])?;
    client.publish("burst", &["1", "2", "3"]).await?;
    same(consumer.bodies(3).await?, ["1", "2", "3"])
}

async fn a_quorum_queue_has_two_priorities(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    client.declare("ranked", &[QUORUM]).await?;
    for priority in [1, 0, 4, 3, 5] {
        let properties = Properties {
            priority: Some(priority),
            ..Properties::default()
        };
        client
            .publish_to("", "ranked", &properties, &priority.to_string())
            .await?;
    }
    same(client.drain("ranked").await?, ["5", "1", "0", "4", "3"])
}

async fn the_active_consumer_keeps_its_role(cluster: &Cluster) -> Result<()> {
    let mut clients = Vec::new();
    for _ in 0..4 {
        let mut client = connect(cluster, 1).await?;
        client
            .declare("single", &[("x-single-active-consumer", "true")])
            .await?;
        client.consume("single", &[]).await?;
        clients.push(client);
    }
    for round in 0..8 {
        let status = if round == 0 { 201 } else { 204 };
        set_policy(
            cluster,
            (status, "single"),
            "queues",
            json!({"max-length": 100 + round}),
        )
        .await?;
        clients[1].publish("single", &[round.to_string()]).await?;
        let message = clients[0].delivery().await?;
        clients[0].ack(message.tag, false).await?;
        same(clients[0].count("single").await?, 0)?;
    }
    Ok(())
}

async fn an_auto_delete_queue_ends_with_its_consumer(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    let queue = "brief".to_owned();
    client
        .declare_as(QueueDeclare {
            queue,
            auto_delete: true,
            ..Default::default()
        })
        .await?;
    client.consume("brief", &[]).await?;
    set_policy(cluster, (201, "brief"), "queues", json!({"max-length": 9})).await?;
    client.cancel("brief").await?;
    refused(client.count("brief").await, "404")
}

/// Publishes 20 keys to a hash exchange, and returns those that its first queue gets.
async fn hashed_keys(client: &mut Client) -> Result<Vec<String>> {
    for key in (0..20).map(|key| key.to_string()) {
        client
            .publish_to("hashed", &key, &Properties::default(), &key)
            .await?;
    }
    client.drain("hashed1").await
}

async fn a_hash_exchange_places_queues_by_name(cluster: &Cluster) -> Result<()> {
    let (mut client, mut first) = (connect(cluster, 1).await?, None);
    client.exchange("hashed", "x-consistent-hash", &[]).await?;
    for _ in 0..2 {
        for name in ["hashed1", "hashed2", "hashed3"] {
            let queue = name.to_owned();
            client
                .call(QueueDelete {
                    queue,
                    ..Default::default()
                })
                .await?;
            client.declare(name, &[]).await?;
            client.bind(name, "hashed", "1", &[]).await?;
        }
        let keys = hashed_keys(&mut client).await?;
        keys.first().context("a key")?;
        same(&*first.get_or_insert(keys.clone()), &keys)?;
    }
    Ok(())
}

async fn a_hash_exchange_can_hash_a_header(cluster: &Cluster) -> Result<()> {
    let (mut client, queues) = (connect(cluster, 1).await?, ["tenants1", "tenants2"]);
    let both = [("hash-header", "tenant"), ("hash-property", "message_id")];
    refused(
        client.exchange("tenants", "x-consistent-hash", &both).await,
        "406",
    )?;
    client
        .exchange("tenants", "x-consistent-hash", &both[..1])
        .await?;
    for queue in queues {
        client.declare(queue, &[]).await?;
        client.bind(queue, "tenants", "1", &[]).await?;
    }
    for number in 0..40 {
        let (key, tenant) = (number.to_string(), (number % 10).to_string());
        client
            .publish_to("tenants", &key, &headers(&[("tenant", &tenant)]), &tenant)
            .await?;
    }
    let (one, other) = (
        client.drain(queues[0]).await?,
        client.drain(queues[1]).await?,
    );
    same(one.len() + other.len(), 40)?;
    ensure!(!one.is_empty() && !other.is_empty() && !one.iter().any(|it| other.contains(it)));
    Ok(())
}

async fn a_policy_sets_the_retention_of_a_stream(cluster: &Cluster) -> Result<()> {
    let (api, mut client) = (Api::of(cluster)?, connect(cluster, 1).await?);
    let retention = |topic: &str| -> Result<[String; 2]> {
        let described = cluster.command(&["topic", "describe", topic, "--json"])?;
        let described: Json = serde_json::from_str(&described)?;
        let configs = described["configs"].as_array().context("the settings")?;
        Ok(["retention.ms", "retention.bytes"].map(|name| {
            let config = configs.iter().find(|config| config["name"] == name);
            config
                .and_then(|config| config["value"].as_str())
                .unwrap_or("not set")
                .to_owned()
        }))
    };
    let stream = [("x-queue-type", "stream"), ("x-max-age", "1h")];
    cluster.command(&[
        "topic",
        "create",
        "history3",
        "--config",
        "retention.ms=5000",
    ])?;
    client.declare("history1", &stream).await?;
    let definition = json!({"max-age": "1D", "max-length-bytes": 9000});
    set_policy(cluster, (201, "history"), "streams", definition).await?;
    for name in ["history2", "history3"] {
        client.declare(name, &stream).await?;
    }
    same(retention("history1")?, ["86400000", "9000"])?;
    same(retention("history2")?, ["86400000", "9000"])?;
    same(&retention("history3")?[0], "5000")?;
    let cap = json!({"pattern": "^history", "definition": {"max-length-bytes": 700}});
    api.expect(201, "PUT operator-policies/%2F/history", cap)
        .await?;
    same(retention("history1")?, ["86400000", "700"])?;
    api.status(204, "DELETE policies/%2F/history").await?;
    same(retention("history1")?, ["3600000", "700"])?;
    api.status(204, "DELETE operator-policies/%2F/history")
        .await?;
    same(retention("history2")?, ["3600000", "-1"])
}

async fn a_stream_filter_skips_other_messages(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    client
        .declare("regions", &[("x-queue-type", "stream")])
        .await?;
    client.publish("regions", &["none"]).await?;
    for (number, value) in ["us", "eu", "us", "us", "eu"].into_iter().enumerate() {
        let properties = headers(&[("x-stream-filter-value", value)]);
        client
            .publish_to("", "regions", &properties, &number.to_string())
            .await?;
    }
    for (unfiltered, expected) in [("false", &["1", "4"][..]), ("true", &["none", "1", "4"])] {
        let mut reader = connect(cluster, 1).await?;
        let arguments = [
            ("x-stream-offset", "first"),
            ("x-stream-filter", "eu"),
            ("x-stream-match-unfiltered", unfiltered),
        ];
        reader.consume("regions", &arguments).await?;
        same(reader.bodies(expected.len()).await?, expected)?;
    }
    refused(
        client.consume("regions", &[("x-stream-filter", "7")]).await,
        "406",
    )
}

async fn a_virtual_host_has_a_default_type(cluster: &Cluster) -> Result<()> {
    let api = Api::of(cluster)?;
    api.status(201, "PUT vhosts/typed").await?;
    api.status(201, "PUT queues/typed/older").await?;
    api.expect(
        400,
        "PUT vhosts/typed",
        json!({"default_queue_type": "heap"}),
    )
    .await?;
    api.expect(
        204,
        "PUT vhosts/typed",
        json!({"default_queue_type": "stream"}),
    )
    .await?;
    api.status(204, "PUT vhosts/typed").await?;
    api.status(204, "PUT queues/typed/older").await?;
    api.status(201, "PUT queues/typed/newer").await?;
    api.status(204, "PUT queues/typed/newer").await?;
    api.expect(
        201,
        "PUT queues/typed/passing",
        json!({"auto_delete": true}),
    )
    .await?;
    let types = json!([{"type": "stream"}, {"type": "classic"}, {"type": "classic"}]);
    same(api.get("queues/typed?columns=type").await?, types)?;
    let exported = api.get("definitions/typed").await?;
    same(
        &exported["queues"][1]["arguments"],
        &json!({"x-queue-type": "classic"}),
    )
}

async fn partitions_are_not_added_beneath_ordered_queues(cluster: &Cluster) -> Result<()> {
    cluster.command(&["queue", "create", "keyed", "--config", "ordered=true"])?;
    let error = cluster.failing_command(&["topic", "alter", "keyed", "--partitions", "2"])?;
    ensure!(error.contains("keeps the order of each key"), "{error}");
    cluster.command(&["queue", "create", "plain"])?;
    cluster
        .command(&["topic", "alter", "plain", "--partitions", "2"])
        .map(drop)
}
