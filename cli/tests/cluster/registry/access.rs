//! Passwords, ACLs, quotas and the audit log of a secured registry.

use super::{Registry, avro, referencing, with};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use tempfile::TempDir;
use tidelog_tests::broker::http_get;
use tidelog_tests::cluster::binary;
use tidelog_tests::dev::{Dev, free_base_port, kafka};
use tidelog_tests::wait;

const NONE: &Value = &Value::Null;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_acls_of_a_topic_apply_to_its_subjects() -> Result<()> {
    let dir = TempDir::new()?;
    let (data, port) = (dir.path().join("data"), free_base_port()?);
    let audit = dir.path().join("audit.log");
    let args = format!(
        "--secure --brokers 1 --enable all --set audit.log.file={} --data {} --base-port {port}",
        audit.display(),
        data.display()
    );
    let args: Vec<&str> = args.split(' ').collect();
    let mut dev = Dev::start(&args, &dir.path().join("out"))?;
    dev.wait_for_output("Ctrl-C stops all", RECOVERY_TIMEOUT)
        .await?;
    let address = kafka(port + 200, 0);
    ensure!(
        dev.printed()
            .contains(&format!("schema.registry.url=http://{address}\n"))
    );
    let clients = data.join("clients");
    let tidelog = |args: &str| -> Result<()> {
        let mut command = Command::new(binary()?);
        command.args(args.split(' ')).args(["--profile", "admin"]);
        let output = command
            .env("TIDELOG_PROFILES", clients.join("profiles.toml"))
            .output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    };
    let anonymous = Registry::at(address);
    let with_password = |name: &str, password: &str| {
        let pair = STANDARD.encode(format!("{name}:{}", password.trim()));
        anonymous.with_header("Authorization", &format!("Basic {pair}"))
    };
    let log_in = |name: &str| -> Result<Registry> {
        let password = fs::read_to_string(clients.join(format!("{name}.password")))?;
        Ok(with_password(name, &password))
    };
    let (admin, user) = (log_in("admin")?, log_in("user")?);

    let secret = admin
        .register("payments-value", &avro("Payment", &[]))
        .await?;
    let shared = admin.register("money", &avro("Money", &[])).await?;
    let order = admin
        .register("orders-value", &referencing("Money", "money"))
        .await?;
    let forged = anonymous.with_header("Authorization", "Bearer forged");
    for stranger in [&anonymous, &with_password("admin", "wrong"), &forged] {
        stranger.fails("GET /subjects", NONE, 40101).await?;
    }
    assert_eq!(user.get("/subjects").await?, json!([]));
    tidelog("acl add --user user --producer --topic orders")?;
    assert_eq!(user.get("/subjects").await?, json!(["orders-value"]));
    for id in [order, shared] {
        user.get(&format!("/schemas/ids/{id}")).await?;
    }
    user.get("/subjects/money/versions/1").await?;
    user.register("orders-key", &referencing("Money", "money"))
        .await?;
    let by_id = format!("GET /schemas/ids/{secret}");
    let message = user.fails(&by_id, NONE, 40301).await?;
    ensure!(!message.contains("payments"), "{message}");
    let (level, import) = (json!({"compatibility": "NONE"}), json!({"mode": "IMPORT"}));
    for (line, body) in [
        ("GET /subjects/money/versions/latest", NONE),
        ("GET /subjects/payments-value/versions/1", NONE),
        ("GET /subjects/unknown/versions", NONE),
        (
            "POST /subjects/payments-value/versions",
            &avro("Payment", &[]),
        ),
        (
            "POST /subjects/orders-key/versions",
            &referencing("Payment", "payments-value"),
        ),
        (
            "POST /compatibility/subjects/payments-value/versions",
            &avro("Payment", &[]),
        ),
        ("DELETE /subjects/orders-key", NONE),
        ("PUT /config/orders-key", &level),
    ] {
        user.fails(line, body, 40301).await?;
    }
    tidelog("acl add --user user --all --topic orders")?;
    user.call("PUT /config/orders-key", &level).await?;
    user.delete("/subjects/orders-key").await?;
    user.fails("PUT /config", &level, 40301).await?;
    user.fails("PUT /mode/orders-key", &import, 40301).await?;
    admin.call("PUT /mode/orders", &import).await?;
    let chosen = with(avro("Chosen", &[]), "id", json!(900));
    user.fails("POST /subjects/orders/versions", &chosen, 40301)
        .await?;
    assert_eq!(admin.register("orders", &chosen).await?, 900);
    // The profile names the registry.
    tidelog("schema get orders")?;

    tidelog("quota set --user user --requests 0.1")?;
    wait::until("a throttled request", RECOVERY_TIMEOUT, async || {
        user.get("/subjects").await?;
        let (_, metrics) = http_get(address, "/metrics").await?;
        let mut lines = metrics
            .lines()
            .filter(|line| line.starts_with("tidelog_quota_throttles_total{"));
        Ok(lines.any(|line| !line.ends_with(" 0")).then_some(()))
    })
    .await?;

    // A remembered password ends with its user.
    tidelog("user remove user")?;
    user.fails("GET /subjects", NONE, 40101).await?;

    dev.stop().await?;
    let events = fs::read_to_string(audit)?;
    for parts in [
        [
            "RegisterSchema",
            "orders-value",
            "register version 1 with id 3",
        ],
        ["GetSchema", "payments", "denied"],
        ["DeleteSubject", "orders-key", "soft-delete"],
    ] {
        let is_logged = events
            .lines()
            .any(|line| parts.iter().all(|part| line.contains(part)));
        ensure!(is_logged, "{parts:?} is not in {events}");
    }
    Ok(())
}
