//! Work in each messaging protocol that begins before a broker restarts, and ends afterwards.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_amqp091::codec::method::ConfirmSelect;
use tidelog_messaging::Value as Header;
use tidelog_tests::broker::BrokerId;
use tidelog_tests::{Cluster, topics, wait};

use crate::RECOVERY_TIMEOUT;
use crate::amqp::{client as amqp, same};
use crate::mqtt::client::{self as mqtt, Client as _};
use crate::pubsub::client as pubsub;
use crate::redis::client as redis;
use crate::registry::{Registry, avro};
use crate::rest::client::Rest;
use crate::rest::receiver::{Receiver, status};
use crate::sqs;

pub(super) const LISTENERS: &[&str] = &[
    "amqp.listeners",
    "mqtt.listeners",
    "pubsub.listeners",
    "redis.listeners",
    "sqs.listeners",
];
const AMQP_QUEUE: &str = "amqp-jobs";
const SQS_QUEUE: &str = "sqs-jobs";
const PROJECT: &str = "shop";
const WEBHOOK_TOPIC: &str = "invoices";

pub(super) struct Messaging {
    receiver: Receiver,
}

/// The unfinished work. Its messages have the name of the step as their body.
pub(super) struct Work<'a> {
    receiver: &'a Receiver,
    name: &'static str,
    /// The broker that restarts, and then serves the rest of the work.
    restarted: BrokerId,
    /// A connection to another broker, and the tag of its unacknowledged delivery.
    amqp: (amqp::Client, u64),
    sqs_message: Value,
    redis_id: Value,
    schema_id: i64,
}

async fn amqp_client(cluster: &Cluster, broker: BrokerId) -> Result<amqp::Client> {
    amqp::Client::connect(cluster.broker(broker).listener("amqp.listeners")?).await
}

impl Messaging {
    pub(super) async fn new() -> Result<Self> {
        let receiver = Receiver::start(|_| status(200)).await?;
        Ok(Self { receiver })
    }

    /// The brokers' settings, with TOML values.
    pub(super) fn settings(&self) -> Vec<(String, String)> {
        let targets = format!("'{}'", self.receiver.address);
        let settings = [
            ("rest.enable", "true"),
            ("schema.registry.enable", "true"),
            ("webhook.targets", &targets),
        ];
        Vec::from(settings.map(|(name, value)| (name.to_owned(), value.to_owned())))
    }

    /// Creates the queues, subscriptions and the webhook that all steps use.
    pub(super) async fn declare(&self, cluster: &Cluster) -> Result<()> {
        let mut client = amqp_client(cluster, 1).await?;
        let quorum = [("x-queue-type", "quorum")];
        client.declare(AMQP_QUEUE, &quorum).await?;
        client.bind(AMQP_QUEUE, "amq.topic", "job.*", &[]).await?;
        client.close().await?;
        sqs::connect(cluster, 1)?
            .create(SQS_QUEUE, json!({}))
            .await?;
        let session = mqtt::persistent("reader");
        let mut reader = mqtt::subscriber(cluster, 1, session, "alerts", 1).await?;
        reader.disconnect().await?;
        let mut client = redis::connect(cluster, 1).await?;
        client.call("XGROUP CREATE stream group $ MKSTREAM").await?;
        pubsub::connect(cluster, 1, PROJECT)?
            .create(json!({}))
            .await?;
        topics::create(cluster, WEBHOOK_TOPIC, 1, 3).await?;
        let rest = Rest::of(cluster, 1);
        let webhook = self
            .receiver
            .subscribe(&rest, "hook", WEBHOOK_TOPIC, json!({}));
        webhook.await.map(drop)
    }

    /// Begins the work through a broker other than `restarted`.
    pub(super) async fn begin(
        &self,
        cluster: &Cluster,
        name: &'static str,
        restarted: BrokerId,
    ) -> Result<Work<'_>> {
        let broker = restarted % 3 + 1;
        let mut amqp = amqp_client(cluster, broker).await?;
        amqp.call(ConfirmSelect::default()).await?;
        for body in ["held", name] {
            amqp.publish_to("amq.topic", "job.new", &amqp::headers(&[]), body)
                .await?;
        }
        same(amqp.confirms(2).await?, [0; 0])?;
        let held = amqp.get(AMQP_QUEUE).await?.context("the first message")?;
        let returned = amqp.get(AMQP_QUEUE).await?.context("the second message")?;
        amqp.reject(returned.tag, true).await?;
        amqp.until_count(AMQP_QUEUE, 1).await?;

        let sqs = sqs::connect(cluster, broker)?;
        sqs.send(SQS_QUEUE, name).await?;
        let sqs_message = sqs.next(SQS_QUEUE).await?;

        let mut writer = mqtt::connect(cluster, broker, mqtt::clean("")).await?;
        writer.publish(mqtt::retained("alerts", name)).await?;

        let mut redis = redis::connect(cluster, broker).await?;
        let redis_id = redis.call(&format!("XADD stream * value {name}")).await?;
        redis
            .call("XREADGROUP GROUP group ann STREAMS stream >")
            .await?;

        let pubsub = pubsub::connect(cluster, broker, PROJECT)?;
        pubsub.publish(name).await?;
        let snapshot = json!({"subscription": pubsub.name("subscriptions/sub")});
        pubsub
            .call(&format!("PUT snapshots/{name}"), snapshot)
            .await?;
        pubsub.ack(&pubsub.take("sub", 1).await?).await?;

        let rest = Rest::of(cluster, broker);
        rest.post("/webhooks/hook/pause", json!({})).await?;
        rest.produce(WEBHOOK_TOPIC, json!([{"value": name}]))
            .await?;

        let schema = avro(&name.replace('-', "_"), &[]);
        Ok(Work {
            receiver: &self.receiver,
            name,
            restarted,
            amqp: (amqp, held.tag),
            sqs_message,
            redis_id,
            schema_id: Registry::of(cluster, broker)
                .register(name, &schema)
                .await?,
        })
    }
}

impl Work<'_> {
    /// Checks that the work is as it was left, and finishes it.
    pub(super) async fn finish(self, cluster: &Cluster) -> Result<()> {
        let (name, broker) = (self.name, self.restarted);
        let (mut holder, held_tag) = self.amqp;
        let mut amqp = amqp_client(cluster, broker).await?;
        same(amqp.count(AMQP_QUEUE).await?, 1)?;
        let returned = amqp
            .get(AMQP_QUEUE)
            .await?
            .context("the returned message")?;
        same(&*returned.body, name)?;
        same(returned.header("x-delivery-count"), Some(&Header::I64(1)))?;
        amqp.ack(returned.tag, false).await?;
        amqp.close().await?;
        holder.ack(held_tag, false).await?;
        holder.close().await?;
        same(
            amqp_client(cluster, broker)
                .await?
                .count(AMQP_QUEUE)
                .await?,
            0,
        )?;

        let sqs = sqs::connect(cluster, broker)?;
        sqs.until_counts(SQS_QUEUE, [0, 1, 0]).await?;
        sqs.delete(SQS_QUEUE, &self.sqs_message).await?;
        sqs.until_counts(SQS_QUEUE, [0, 0, 0]).await?;

        let mut reader = mqtt::connect(cluster, broker, mqtt::persistent("reader")).await?;
        ensure!(reader.has_session, "the MQTT session is lost");
        same(reader.payloads(1).await?, [name])?;
        reader.disconnect().await?;
        let mut newcomer = mqtt::subscriber(cluster, broker, mqtt::clean(""), "alerts", 1).await?;
        same(newcomer.payloads(1).await?, [name])?;

        let mut redis = redis::connect(cluster, broker).await?;
        let pending = redis.call("XPENDING stream group - + 9 ann").await?;
        same(redis::column(&pending, 0), json!([self.redis_id]))?;
        let id = self.redis_id.as_str().context("an id")?;
        redis.call(&format!("XACK stream group {id}")).await?;

        let pubsub = pubsub::connect(cluster, broker, PROJECT)?;
        same(pubsub::all_data(&pubsub.ready().await?), "")?;
        let snapshot = json!({"snapshot": pubsub.name(&format!("snapshots/{name}"))});
        pubsub.call("POST subscriptions/sub:seek", snapshot).await?;
        let replayed = pubsub.take("sub", 1).await?;
        same(pubsub::all_data(&replayed), name)?;
        pubsub.ack(&replayed).await?;

        let rest = Rest::of(cluster, broker);
        rest.post("/webhooks/hook/resume", json!({})).await?;
        wait::until("the webhook's request", RECOVERY_TIMEOUT, async || {
            let requests = self.receiver.answered(200, 0).await?;
            Ok(requests
                .iter()
                .any(|sent| sent["body"] == name)
                .then_some(()))
        })
        .await?;

        let latest = format!("/subjects/{name}/versions/latest");
        same(
            &Registry::of(cluster, broker).get(&latest).await?["id"],
            &json!(self.schema_id),
        )
    }
}
