//! The console shows schemas and decodes records, with the viewer's permissions.

use super::RECOVERY_TIMEOUT;
use crate::registry::{Registry, avro};
use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tidelog_tests::browser::Browser;
use tidelog_tests::cluster::binary;
use tidelog_tests::dev::{Dev, free_base_port, kafka};
use tidelog_tests::wait;
use tokio::io::AsyncReadExt as _;

/// A subject that no topic owns, encoded for a URL: `a/../b <i>`.
const SUBJECT: &str = "a%2F..%2Fb%20%3Ci%3E";
/// `{"total":7}` as a page shows it.
const DECODED: &str = "{&#34;total&#34;:7}";
const PRODUCE: &str = "/ui/topics/orders/produce";

/// The command line of the cluster's administrator.
struct Commands(PathBuf);

impl Commands {
    fn run(&self, args: &str) -> Result<()> {
        let mut command = Command::new(binary()?);
        command.args(args.split(' ')).args(["--profile", "admin"]);
        let output = command.env("TIDELOG_PROFILES", &self.0).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn schemas_and_decoded_records_follow_the_viewers_permissions() -> Result<()> {
    let dir = TempDir::with_prefix("tidelog-console-")?;
    let (data, port) = (dir.path().join("data"), free_base_port()?);
    let (data_arg, port_arg) = (data.display().to_string(), port.to_string());
    let options = ["--secure", "--brokers", "1", "--enable", "registry"];
    let args = [
        &options[..],
        &["--data", &data_arg, "--base-port", &port_arg],
    ]
    .concat();
    let mut dev = Dev::start(&args, &dir.path().join("out"))?;
    dev.wait_for_output("Ctrl-C stops all", RECOVERY_TIMEOUT)
        .await?;
    let address = kafka(port + 200, 0);
    let commands = Commands(data.join("clients/profiles.toml"));
    let password = |name| fs::read_to_string(data.join(format!("clients/{name}.password")));
    let (mut admin, mut user) = (Browser::new(address), Browser::new(address));
    for (name, browser) in [("admin", &mut admin), ("user", &mut user)] {
        let login = format!("name={name}&password={}", password(name)?.trim());
        browser.post("/ui/login", &login).await?;
    }
    let basic = STANDARD.encode(format!("admin:{}", password("admin")?.trim()));
    let registry = Registry::at(address).with_header("Authorization", &format!("Basic {basic}"));
    registry.register(SUBJECT, &avro("Order", &[])).await?;
    for subject in [SUBJECT, "shared-value"] {
        let id = registry
            .register(subject, &avro("Order", &["total"]))
            .await?;
        assert_eq!(id, 2);
    }
    let key = avro("Key", &["user"]);
    registry.register("orders-key", &key).await?;
    commands.run("topic create orders --partitions 1")?;

    browse_subjects(&mut admin).await?;
    write_and_read(&mut admin).await?;
    read_queue(&mut admin, &commands).await?;
    restrict(&mut admin, &mut user, &commands).await
}

async fn browse_subjects(admin: &mut Browser) -> Result<()> {
    let escaped = "a/../b &#60;i&#62;";
    let list = admin.get("/ui/schemas?find=%3CI").await?;
    list.has(&[escaped, "1 subject", ">Schemas</a>"])?;
    let found = admin.get("/ui/jump?find=shared").await?;
    found.has(&["/ui/schemas/subject?name=shared-value"])?;
    let url = |page| format!("/ui/schemas/{page}?name={SUBJECT}");
    let subject = admin.get(&url("subject")).await?;
    subject.has(&[escaped, "Version 2 · Avro", "BACKWARD", "READWRITE"])?;
    let by_id = admin.get("/ui/schemas/ids/2").await?;
    by_id.has(&[escaped, "shared-value", "\n  &#34;fields&#34;: ["])?;
    let diff = admin.get(&(url("diff") + "&from=1&to=2")).await?;
    diff.has(&["<del>-   &#34;fields&#34;: []", "<ins>+"])?;
    for missing in [
        "ids/9",
        "ids/x",
        "subject?name=none",
        "subject?name=..",
        "subject?name=shared-value&version=0",
        "subject?name=:.x:y",
    ] {
        let page = admin.get(&format!("/ui/schemas/{missing}")).await?;
        assert_eq!(page.status, 404, "{missing}");
    }
    let form = format!("format=AVRO&schema={}", order_schema("long"));
    let checked = admin.post(&url("check"), &form).await?;
    checked.has(&["The schema is compatible"])?;
    let form = format!("format=AVRO&schema={}", order_schema("string"));
    let checked = admin.post(&url("check"), &form).await?;
    checked.has(&["would reject", "Order.total"])
}

fn order_schema(total: &str) -> String {
    format!(r#"{{"type":"record","name":"Order","fields":[{{"name":"total","type":"{total}"}}]}}"#)
}

/// The produce form for an order.
fn order(total: &str) -> String {
    let key = r#"key_kind=schema&key={"user":3}"#;
    format!(r#"{key}&value_kind=schema&value_subject={SUBJECT}&value={{"total":{total}}}"#)
}

async fn write_and_read(admin: &mut Browser) -> Result<()> {
    let rejected = admin.post(PRODUCE, &order("true")).await?;
    rejected.has(&["Nothing was written: the value cannot be encoded", "total"])?;
    let written = admin.post(PRODUCE, &order("7")).await?;
    written.has(&["&#34;total&#34;: 7", "&#34;user&#34;: 3", "/schemas/ids/2"])?;
    let position = "partition=0&offset=0";
    let message = "/ui/topics/orders/message";
    let raw = admin.get(&format!("{message}/value?{position}")).await?;
    assert_eq!(raw.text, "\0\0\0\0\x02\x0e");
    let hex = admin
        .get(&format!("{message}?{position}&values=hex"))
        .await?;
    hex.has(&["00 00 00 00 02 0e"])?;
    let again = admin.get(&format!("{PRODUCE}?{position}")).await?;
    again.has(&["\n00000000020e</textarea>"])?;

    let header = "value_kind=hex&value=10&headers=__value_schema_id+(hex):0000000002";
    let by_header = admin.post(PRODUCE, header).await?;
    by_header.has(&["&#34;total&#34;: 8"])?;
    let unknown = admin.post(PRODUCE, "value_kind=hex&value=0000000063ff");
    let reason = "Not decoded: schema 99 is not in the registry";
    unknown.await?.has(&[reason])?;
    for list in ["/ui/topics/orders", "/ui/topics/orders/tail"] {
        admin.get(list).await?.has(&[DECODED, reason])?;
    }
    wait::until("the link to a subject", RECOVERY_TIMEOUT, async || {
        let page = admin.get("/ui/topics/orders/settings").await?;
        ensure!(!page.text.contains("Value schema"), "{}", page.text);
        Ok(page.text.contains("orders-key\">Key schema").then_some(()))
    })
    .await?;
    let found = admin.get("/ui/topics/orders/search?kind=json&find=total%3D7");
    let summary = ["Done: 1 hit", "decoding failed: 1 message", DECODED];
    found.await?.has(&summary)
}

async fn read_queue(admin: &mut Browser, commands: &Commands) -> Result<()> {
    commands.run("topic create dlq.orders --config errors.deadletterqueue.group.enable=true")?;
    commands.run(
        "group alter workers --config share.auto.offset.reset=earliest \
         --config errors.deadletterqueue.topic.name=dlq.orders \
         --config errors.deadletterqueue.copy.record.enable=true",
    )?;
    commands.run("queue take workers --topic orders --reject")?;
    for (tab, text) in [("letters", DECODED), ("next", "{&#34;total&#34;:8}")] {
        wait::until(tab, RECOVERY_TIMEOUT, async || {
            let page = admin.get(&format!("/ui/queues/workers/{tab}")).await?;
            Ok(page.text.contains(text).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// The user may read the topic, but its values' schema only while it may describe `shared`.
async fn restrict(admin: &mut Browser, user: &mut Browser, commands: &Commands) -> Result<()> {
    let denied = "you are not authorized to read schema 2";
    commands.run("acl add --user user --read --topic orders")?;
    let list = user.get("/ui/topics/orders").await?;
    list.has(&[denied, "{&#34;user&#34;:3}"])?;
    ensure!(!list.text.contains("total"), "{}", list.text);
    assert_eq!(user.get("/ui/schemas/ids/2").await?.status, 403);
    user.get("/ui/schemas").await?.has(&["1 subject"])?;

    let mut stream = user.stream("/ui/topics/orders/tail/events").await?;
    for (change, expected) in [("add", r#"{\"total\":7}"#), ("remove", denied)] {
        commands.run(&format!("acl {change} --user user --read --topic shared"))?;
        let mut received = Vec::new();
        wait::until(expected, RECOVERY_TIMEOUT, async || {
            admin.post(PRODUCE, &order("7")).await?;
            let read = stream.read_buf(&mut received);
            let _ = tokio::time::timeout(Duration::from_millis(300), read).await;
            let text = String::from_utf8_lossy(&received);
            Ok(text.contains(expected).then_some(()))
        })
        .await?;
    }
    Ok(())
}
