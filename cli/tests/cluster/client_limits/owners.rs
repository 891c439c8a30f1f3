//! What acts for a user later stops with the user's rights, and keeps the user's secrets.

use super::site::{ADMIN, Login, Plan, Site};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::{same, scenarios};
use crate::mqtt::client::{self as mqtt, Client as _, assert_fails};
use crate::rest::receiver::{Receiver, status};
use crate::sqs::client::{arn, element, redrive_to, text};
use crate::stomp::Client as Stomp;
use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value as Json, json};
use std::path::Path;
use tidelog_amqp091::codec::Properties;
use tidelog_amqp091::codec::method::ConfirmSelect;
use tidelog_tests::wait;

pub const TOKEN: &str = "token=hidden-0123456789";

/// A webhook, a push subscription and an SNS subscription, which post to one receiver.
pub struct Forwarders {
    receiver: Receiver,
    pub secret: String,
    topic_arn: String,
    url: String,
}

impl Forwarders {
    pub async fn create(site: &Site, owner: &Login) -> Result<Forwarders> {
        let mut receiver = Receiver::start(|_| status(200)).await?;
        receiver.url += &format!("?{TOKEN}");
        let url = receiver.url.clone();
        site.run("topic create events")?;
        let webhook = receiver
            .subscribe(&site.rest(owner), "hook", "events", json!({}))
            .await?;
        site.pubsub(owner)?
            .create(json!({"pushConfig": {"pushEndpoint": url}}))
            .await?;
        let sqs = site.sqs(owner)?;
        let topic_arn = sqs.create_topic("news").await?;
        sqs.subscribe(&topic_arn, &url, &[]).await?;
        let confirmation = receiver.answered(200, 1).await?.remove(0);
        let token = text(&confirmation["body"]["Token"]);
        sqs.query(
            "ConfirmSubscription",
            &[("TopicArn", &topic_arn), ("Token", token)],
        )
        .await?;
        Ok(Forwarders {
            secret: text(&webhook["secret"]).to_owned(),
            receiver,
            topic_arn,
            url,
        })
    }

    async fn publish(&self, site: &Site, login: &Login) -> Result<()> {
        site.rest(login)
            .produce("events", json!([{"value": 1}]))
            .await?;
        site.pubsub(login)?.publish("a").await?;
        site.sqs(login)?
            .publish(&self.topic_arn, "a")
            .await
            .map(drop)
    }

    /// The URLs of the push subscription and of the SNS subscription, as a user sees them.
    async fn shown(&self, site: &Site, login: &Login) -> Result<[String; 2]> {
        let push = site.pubsub(login)?.bare("GET subscriptions/sub").await?;
        let listed = site.sqs(login)?.query("ListSubscriptions", &[]).await?;
        Ok([
            text(&push["pushConfig"]["pushEndpoint"]).to_owned(),
            element(&listed, "Endpoint")?,
        ])
    }
}

fn contains(path: &Path, secret: &str) -> Result<bool> {
    if path.is_file() {
        let bytes = std::fs::read(path)?;
        return Ok(bytes
            .windows(secret.len())
            .any(|window| window == secret.as_bytes()));
    }
    let mut found = false;
    for entry in std::fs::read_dir(path)? {
        found |= contains(&entry?.path(), secret).unwrap_or(false);
    }
    Ok(found)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn forwarders_stop_with_their_owner_and_keep_their_secrets() -> Result<()> {
    let mut site = Site::start(Plan {
        brokers: 3,
        ..Plan::default()
    })
    .await?;
    let (owner, heir) = (site.user("owner").await?, site.user("heir").await?);
    let all = Forwarders::create(&site, &owner).await?;
    all.publish(&site, &heir).await?;
    all.receiver.answered(200, 4).await?;

    site.run("acl add --user monitor --topic * --group * --describe --describe-configs")?;
    let masked = all.url.replace(TOKEN, "…");
    same(
        all.shown(&site, &site.guest("monitor").await?).await?,
        [&*masked; 2],
    )?;
    same(all.shown(&site, &heir).await?, [&*all.url; 2])?;
    let broker = site.cluster.broker(1);
    let log = broker.log_of_all_runs()?;
    for protocol in ["pubsub", "sqs"] {
        let is_audited = |line: &str| {
            line.contains(&format!("\"protocol\":\"{protocol}\"")) && line.contains(&masked)
        };
        ensure!(
            log.lines().any(is_audited),
            "the target of {protocol} is not in the audit log"
        );
    }
    for secret in [TOKEN, &all.secret] {
        ensure!(
            !log.contains(secret) && !contains(&broker.data_dir, secret)?,
            "{secret} is stored"
        );
    }

    let removed: Json = serde_json::from_str(&site.run("user remove owner --json")?)?;
    same(removed["paused"].as_array().map(Vec::len), Some(3))?;
    site.cluster.broker_mut(3).kill()?;
    let rest = site.rest(&heir);
    rest.until("/webhooks/hook", "/state", json!("paused"))
        .await?;
    wait::until("new leaders", RECOVERY_TIMEOUT, async || {
        all.publish(&site, &heir).await.map(Some)
    })
    .await?;
    rest.until("/webhooks/hook", "/in_flight", json!(0)).await?;
    let pubsub = site.pubsub(&heir)?;
    let relabel = json!({"subscription": {"labels": {"a": "b"}}, "updateMask": "labels"});
    pubsub.call("PATCH subscriptions/sub", relabel).await?;
    same(site.admin.list_paused_forwarders().await?.len(), 3)?;
    same(all.receiver.answered(200, 4).await?.len(), 4)?;

    // The user who resumes a forwarder becomes its owner, and the waiting messages are delivered.
    same(
        &rest.post("/webhooks/hook/resume", "").await?["owner"],
        "heir",
    )?;
    let push = json!({"pushConfig": {"pushEndpoint": all.url}});
    pubsub
        .call("POST subscriptions/sub:modifyPushConfig", push)
        .await?;
    site.sqs(&heir)?
        .subscribe(&all.topic_arn, &all.url, &[])
        .await?;
    all.receiver.answered(200, 7).await.map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_another_key_restores_forwarders_paused() -> Result<()> {
    let backup = tempfile::TempDir::new()?;
    let to = backup.path().join("backup").display().to_string();
    let site = Site::start(Plan::default()).await?;
    let all = Forwarders::create(&site, &site.user("owner").await?).await?;
    site.run(&format!("cluster backup {to}"))?;
    drop(site);
    let manifest: Json = serde_json::from_slice(&std::fs::read(format!("{to}/manifest.json"))?)?;
    for part in manifest["catalog"].as_array().context("a catalog")? {
        let part = String::from_utf8_lossy(&BASE64_STANDARD.decode(text(part))?).into_owned();
        ensure!(
            !part.contains(TOKEN) && !part.contains(&all.secret),
            "the backup has a secret"
        );
    }

    let settings = &[("delegation.token.secret.key", "'another secret'")];
    let site = Site::start(Plan {
        settings,
        ..Plan::default()
    })
    .await?;
    site.run(&format!("cluster restore {to}"))?;
    let paused = site.admin.list_paused_forwarders().await?;
    same(paused.len(), 3)?;
    ensure!(
        paused
            .iter()
            .all(|queue| queue.settings["pause"].contains("delegation.token.secret.key"))
    );
    let heir = site.user("heir").await?;
    let rest = site.rest(&heir);
    rest.fails("POST /webhooks/hook/resume", "", 409).await?;
    rest.post("/webhooks/hook", json!({"url": all.url})).await?;
    rest.post("/webhooks/hook/secret", json!({"secret": all.secret}))
        .await?;
    rest.post("/webhooks/hook/resume", "").await?;
    rest.produce("events", json!([{"value": 1}])).await?;
    all.receiver.answered(200, 2).await.map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn sessions_bindings_and_moves_follow_the_rights_of_their_users() -> Result<()> {
    let site = Site::start(Plan {
        brokers: 3,
        ..Plan::default()
    })
    .await?;
    scenarios!(
        &site;
        a_removed_user_has_no_will_and_no_session,
        an_administrator_frees_a_client_id,
        a_subscriber_needs_read_on_its_exchange,
        a_forged_history_moves_nothing,
    )
}

async fn a_removed_user_has_no_will_and_no_session(site: &Site) -> Result<()> {
    let (leaving, staying) = (site.user("leaving").await?, site.user("staying").await?);
    let cluster = &site.cluster;
    let mut watcher = mqtt::subscriber(
        cluster,
        2,
        staying.mqtt(mqtt::clean("watcher")),
        "wills/#",
        1,
    )
    .await?;
    let with_will = |id| mqtt::with_will(mqtt::persistent(id), "wills/all", 0);
    let _open = mqtt::connect(cluster, 1, leaving.mqtt(with_will("sensor"))).await?;
    assert_fails(
        mqtt::connect(cluster, 3, staying.mqtt(mqtt::clean("sensor"))).await,
        "0x87",
    );
    site.run("user remove leaving")?;
    let take_over = async || {
        mqtt::connect(cluster, 3, staying.mqtt(mqtt::persistent("sensor")))
            .await
            .map(Some)
    };
    same(
        wait::until("the client id", RECOVERY_TIMEOUT, take_over)
            .await?
            .has_session,
        false,
    )?;
    drop(mqtt::connect(cluster, 1, staying.mqtt(with_will("later"))).await?);
    same(watcher.payloads(1).await?, ["later"])
}

async fn an_administrator_frees_a_client_id(site: &Site) -> Result<()> {
    let (squatter, rightful) = (site.guest("squatter").await?, site.user("rightful").await?);
    let mut open = mqtt::connect(&site.cluster, 1, squatter.mqtt(mqtt::persistent("pump"))).await?;
    site.run("mqtt delete-session pump")?;
    while open.receive().await.is_ok() {}
    mqtt::connect(&site.cluster, 2, rightful.mqtt(mqtt::clean("pump"))).await?;
    assert_fails(site.run("mqtt delete-session nobody"), "has no session");
    Ok(())
}

async fn a_subscriber_needs_read_on_its_exchange(site: &Site) -> Result<()> {
    let (_, publisher) = (site.user("reader").await?, site.user("publisher").await?);
    let mut subscriber = Stomp::connect(
        site.address("stomp.listeners")?,
        "login:reader\npasscode:secret\n",
    )
    .await?;
    subscriber
        .call(
            "SUBSCRIBE\nid:1\ndestination:/topic/news\nreceipt:r\n\n\0",
            "RECEIPT",
        )
        .await?;
    let mut amqp = site.amqp(&publisher).await?;
    amqp.call(ConfirmSelect::default()).await?;
    amqp.publish_to("amq.topic", "news", &Properties::default(), "allowed")
        .await?;
    subscriber.call("", "MESSAGE").await?;
    site.run("acl add --user reader --topic amq.topic --read --deny")?;
    // Broker 1 has applied the ACL once it has applied a later change.
    site.guest("after-the-denial").await?;
    amqp.publish_to("amq.topic", "news", &Properties::default(), "denied")
        .await?;
    subscriber.fails("", "amq.topic").await
}

async fn a_forged_history_moves_nothing(site: &Site) -> Result<()> {
    let admin = site.sqs(&site.guest(ADMIN).await?)?;
    for queue in ["annpay", "bobdead"] {
        admin.create(queue, json!({})).await?;
    }
    admin
        .create(
            "bobjobs",
            json!({"RedrivePolicy": redrive_to("bobdead", 1)}),
        )
        .await?;
    // A real history that names Ann's queue, although its dead letters go elsewhere by now.
    let set = |policy: String| json!({"Attributes": {"RedrivePolicy": policy}});
    admin
        .call(
            "SetQueueAttributes",
            "annpay",
            set(redrive_to("bobdead", 1)),
        )
        .await?;
    admin.send("annpay", "forged").await?;
    admin
        .hide("annpay", &admin.next("annpay").await?, 0)
        .await?;
    admin.until_counts("bobdead", [1, 0, 0]).await?;
    admin
        .call("SetQueueAttributes", "annpay", set(String::new()))
        .await?;

    let source = json!({"SourceArn": arn("bobdead")});
    admin
        .call("StartMessageMoveTask", "", source.clone())
        .await?;
    let task = wait::until("the end of the task", RECOVERY_TIMEOUT, async || {
        let task = admin
            .call("ListMessageMoveTasks", "", source.clone())
            .await?["Results"][0]
            .take();
        Ok((task["Status"] != "RUNNING").then_some(task))
    });
    same(
        &task.await?["FailureReason"],
        "CouldNotDetermineMessageSource",
    )?;
    admin.until_counts("annpay", [0, 0, 0]).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn acls_can_restrict_client_ids() -> Result<()> {
    let site = Site::start(Plan {
        settings: &[("mqtt.client.id.acls", "true")],
        ..Plan::default()
    })
    .await?;
    site.run("acl add --user ann --group mqtt-client.ann-* --read")?;
    let ann = site.guest("ann").await?;
    mqtt::connect(&site.cluster, 1, ann.mqtt(mqtt::clean("ann-1"))).await?;
    assert_fails(
        mqtt::connect(&site.cluster, 1, ann.mqtt(mqtt::clean("bob-1"))).await,
        "0x87",
    );
    Ok(())
}
