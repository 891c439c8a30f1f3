//! Passwords, access keys, ACLs, quotas and the audit log, on three secured brokers.

use super::event_grid::event;
use super::receiver::{Receiver, status};
use super::{Rest, consumers, text};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;
use tidelog_tests::cluster::binary;
use tidelog_tests::dev::{Dev, free_base_port, kafka};
use tidelog_tests::wait;

struct Secured {
    clients: PathBuf,
    port: u16,
}

impl Secured {
    fn run(&self, line: &str) -> Result<String> {
        let mut command = Command::new(binary()?);
        command.args(line.split(' ')).args(["--profile", "admin"]);
        let output = command
            .env("TIDELOG_PROFILES", self.clients.join("profiles.toml"))
            .output()?;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn anonymous(&self, broker: u16) -> Rest {
        Rest::at(kafka(self.port + 200, broker))
    }

    fn log_in(&self, name: &str, broker: u16) -> Result<Rest> {
        let password = fs::read_to_string(self.clients.join(format!("{name}.password")))?;
        let pair = STANDARD.encode(format!("{name}:{}", password.trim()));
        Ok(self
            .anonymous(broker)
            .with("authorization", &format!("Basic {pair}")))
    }
}

/// Repeats a request until the brokers have applied a change.
async fn until_status(rest: &Rest, line: &str, body: &Value, expected: u16) -> Result<()> {
    wait::until(
        &format!("{line}: {expected}"),
        RECOVERY_TIMEOUT,
        async || {
            let response = rest.send(line, body).await?;
            ensure!(response.0 == expected, "{response:?}");
            Ok(Some(()))
        },
    )
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_controls_of_kafka_clients_apply() -> Result<()> {
    let (dir, port) = (TempDir::new()?, free_base_port()?);
    let args = format!(
        "--secure --enable rest --base-port {port} --data {0}/data --set audit.log.file={0}/audit \
         --set webhook.targets=127.0.0.1:* --set delegation.token.secret.key=shared",
        dir.path().display()
    );
    let mut dev = Dev::start(
        &args.split(' ').collect::<Vec<_>>(),
        &dir.path().join("out"),
    )?;
    dev.wait_for_output("Ctrl-C stops all", RECOVERY_TIMEOUT)
        .await?;
    let secured = Secured {
        clients: dir.path().join("data/clients"),
        port,
    };
    secured.run("topic create t --partitions 1")?;
    let receiver = Receiver::start(|_| status(200)).await?;
    every_call_needs_permission(&secured, &receiver).await?;
    revocation_stops_readers(&secured, &receiver).await?;
    access_keys_publish_within_the_quota(&secured).await?;
    // An open stream does not keep its broker from stopping.
    let _stream = secured
        .log_in("admin", 0)?
        .follow("/topics/t/events")
        .await?;
    ensure!(dev.stop().await?.success());
    let audit = fs::read_to_string(dir.path().join("audit"))?;
    assert!(
        audit.contains(&receiver.url) && audit.contains("ACCESS-KEY") && !audit.contains("whsec_")
    );
    Ok(())
}

async fn every_call_needs_permission(secured: &Secured, receiver: &Receiver) -> Result<()> {
    let (user, url) = (secured.log_in("user", 0)?, secured.anonymous(0).address);
    secured.run(&format!(
        "webhook create own --topic t --to {} --event-types none --url http://{url}",
        receiver.url
    ))?;
    for (line, body) in [
        ("GET /topics/t", json!({})),
        ("POST /topics/t", json!({"records": [{}]})),
        ("GET /topics/t/partitions/0/records?offset=0", json!({})),
        ("GET /topics/t/events", json!({})),
        ("POST /topics/t/events/token", json!({})),
        ("POST /consumers/g", json!({})),
        (
            "POST /webhooks",
            receiver.definition("mine", "t", json!({})),
        ),
        ("GET /webhooks/own", json!({})),
        ("POST /webhooks/own/test", json!({})),
        ("POST /webhooks/own/secret", json!({})),
        ("DELETE /webhooks/own", json!({})),
    ] {
        secured.anonymous(0).fails(line, &body, 40101).await?;
        user.fails(line, &body, 40301).await?;
    }
    assert_eq!(
        [user.get("/topics").await?, user.get("/webhooks").await?],
        [json!([]), json!([])]
    );
    Ok(())
}

async fn revocation_stops_readers(secured: &Secured, receiver: &Receiver) -> Result<()> {
    let (user, admin) = (secured.log_in("user", 1)?, secured.log_in("admin", 2)?);
    for acl in [
        "--topic webhook.mine --create --alter-configs --delete",
        "--topic t.dlq --create --write",
        "--group webhook.mine --group g --read",
        "--topic t --write",
    ] {
        secured.run(&format!("acl add --user user {acl}"))?;
    }
    until_status(&user, "POST /topics/t", &json!({"records": [{}]}), 200).await?;
    let definition = receiver.definition("mine", "t", json!({}));
    user.fails("POST /webhooks", &definition, 40301).await?;
    let read = "--user user --topic t --read";
    secured.run(&format!("acl add {read}"))?;
    until_status(&user, "POST /webhooks", &definition, 201).await?;
    assert_eq!(user.get("/webhooks").await?[0]["name"], "mine");
    let instance = consumers::create(&admin, "g", json!({})).await?;
    user.fails(&format!("DELETE {instance}"), "", 40403).await?;
    let token = user.post("/topics/t/events/token", "").await?;
    let path = format!("/topics/t/events?token={}", text(&token["token"])?);
    let (mut stream, _) = secured.anonymous(0).follow(&path).await?;
    user.produce("t", json!([{"value": 1}])).await?;
    assert_eq!(stream.event().await?.1["value"], 1);
    receiver.answered(200, 1).await?;

    secured.run(&format!("acl remove {read}"))?;
    stream.after("event: failure").await?;
    user.produce("t", json!([{"value": 2}])).await?;
    let reason = json!("read access to queue 'webhook.mine' is refused for its owner User:user");
    admin
        .until("/webhooks/mine", "/last_failure/reason", reason)
        .await?;
    assert_eq!(receiver.answered(200, 1).await?.len(), 1);
    Ok(())
}

async fn access_keys_publish_within_the_quota(secured: &Secured) -> Result<()> {
    let key: Value = secured.run("user key create user --json")?.parse()?;
    let id = text(&key["id"])?;
    let with_secret = |secret: &str| {
        secured
            .anonymous(2)
            .plain_json()
            .with("aeg-sas-key", &STANDARD.encode(format!("{id}:{secret}")))
    };
    let (line, events) = (
        "POST /topics/t/api/events",
        &json!([event("a", json!("x".repeat(9000)))]),
    );
    let rest = with_secret(text(&key["secret"])?);
    until_status(&rest, line, events, 200).await?;
    assert_eq!(with_secret("wrong").send(line, events).await?.0, 401);
    secured.run("quota set --user user --produce 1KB")?;
    until_status(&rest, line, events, 429).await?;
    secured.run(&format!("user key delete {id}"))?;
    until_status(&rest, line, events, 401).await
}
