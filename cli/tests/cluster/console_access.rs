//! The console of a secured cluster: what each user can see, and who can grant permissions.

use super::RECOVERY_LIMIT;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::process::Command;
use tempfile::TempDir;
use tidelog_tests::browser::Browser;
use tidelog_tests::cluster::binary;
use tidelog_tests::dev::{Dev, free_base_port, kafka};
use tidelog_tests::wait;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread")]
async fn people_see_what_is_theirs_and_administrators_give_rights() -> Result<()> {
    let dir = TempDir::with_prefix("tidelog-console-")?;
    let (data, port) = (dir.path().join("data"), free_base_port()?);
    let audit = dir.path().join("audit.log");
    let args = [
        "--secure",
        "--set",
        &format!("audit.log.file={}", audit.display()),
        "--data",
        &data.display().to_string(),
        "--base-port",
        &port.to_string(),
    ];
    let mut dev = Dev::start(&args, &dir.path().join("out"))?;
    dev.prints("Ctrl-C stops all", RECOVERY_LIMIT).await?;
    let mut at = kafka(port, 0);
    at.set_port(port + 200);
    let told = dev.printed();
    ensure!(
        told.contains(&format!("http://{at}/ui/\nLog in as admin")),
        "{told}"
    );

    let clients = data.join("clients");
    let tidelog = |args: &[&str]| -> Result<()> {
        let mut command = Command::new(binary()?);
        let profiles = clients.join("profiles.toml");
        let command = command.args(args).args(["--profile", "admin"]);
        let output = command.env("TIDELOG_PROFILES", profiles).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    };
    // Three different brokers lead the topic's partitions.
    tidelog(&["topic", "create", "user-orders", "--partitions", "3"])?;
    tidelog(&["topic", "create", "payments"])?;
    for partition in ["0", "1", "2"] {
        let value = format!("in-{partition}");
        tidelog(&["produce", "user-orders", &value, "--partition", partition])?;
    }

    let log_in = async |name: &str| -> Result<Browser> {
        let password = fs::read_to_string(clients.join(format!("{name}.password")))?;
        let mut browser = Browser::new(at);
        let form = format!("name={name}&password={}&next=/ui/topics", password.trim());
        let page = browser.post("/ui/login", &form).await?;
        page.has(&["user-orders", "Log out"])?;
        Ok(browser)
    };
    let mut stranger = Browser::new(at);
    for place in ["/ui/topics", "/ui/topics/user-orders", "/ui/access/users"] {
        let page = stranger.get(place).await?;
        page.has(&["type=\"password\""])?;
        ensure!(!page.text.contains("in-0"), "{}", page.text);
    }

    let mut user = log_in("user").await?;
    let topics = user.get("/ui/topics").await?;
    ensure!(!topics.text.contains("payments"), "{}", topics.text);
    // Other brokers lead two of the partitions.
    let messages = user.get("/ui/topics/user-orders").await?;
    messages.has(&["in-0", "in-1", "in-2"])?;
    // An unauthorized user must not learn whether a topic exists.
    let mut told = Vec::new();
    for hidden in ["payments", "nothing"] {
        let page = user.get(&format!("/ui/topics/{hidden}")).await?;
        ensure!(page.status == 403, "{page:?}");
        told.push(page.text.replace(hidden, ""));
    }
    ensure!(told[0] == told[1], "{told:?}");
    let closed = user.get("/ui/access/users").await?;
    closed.has(&[
        "You are user",
        "tidelog acl add --user user --cluster --describe",
    ])?;
    let refused = user.post("/ui/access/users", "name=eve&password=x").await?;
    ensure!(refused.status == 403, "{refused:?}");

    let mut admin = log_in("admin").await?;
    admin.get("/ui/topics").await?.has(&["payments"])?;
    let added = admin
        .post("/ui/access/users", "name=ann&password=secret")
        .await?;
    added.has(&["ann can log in", "No rule names ann"])?;
    const RULE: &str = "user=ann&right=topic.read&names=pay*";
    let asked = format!("/ui/access/rules/new?{RULE}");
    let told = "ann may read topics that begin with pay";
    admin.get(&asked).await?.has(&[told, "1 topic: payments"])?;
    let added = admin.post("/ui/access/rules/new", RULE).await?;
    added.has(&[
        &format!("Added: {told}."),
        "may read topics that begin with pay</td>",
    ])?;
    let question = "/ui/access?user=ann&right=topic.describe&name=payments";
    let answer = admin.get(question).await?;
    answer.has(&[
        ">yes</span> ann may describe topic payments",
        "Because a rule says that",
    ])?;

    let mut ann = Browser::new(at);
    const LOGIN: &str = "name=ann&password=secret&next=/ui/topics";
    // The new user and the ACL take a moment to reach the broker.
    wait::until(
        "the topics that ann is authorized to see",
        RECOVERY_LIMIT,
        async || {
            let page = ann.post("/ui/login", LOGIN).await?;
            let is_there = page.text.contains("payments") && !page.text.contains("user-orders");
            Ok(is_there.then_some(()))
        },
    )
    .await?;
    let limits = "producer_byte_rate=10MB&consumer_byte_rate=&request_percentage=";
    let limited = admin.post("/ui/access/users/ann/limits", limits).await?;
    limited.has(&["value=\"10MB\""])?;
    let removed = admin
        .post("/ui/access/users/ann/remove", "with_rules=on")
        .await?;
    removed.has(&["ann cannot log in any more. 1 rule removed."])?;
    wait::until("the end of ann's session", RECOVERY_LIMIT, async || {
        let page = ann.get("/ui/topics").await?;
        Ok(page.place.starts_with("/ui/login").then_some(()))
    })
    .await?;
    dev.stop().await?;
    let logins = fs::read_to_string(audit)?;
    let mut logins = logins
        .lines()
        .filter(|line| line.contains("\"event\":\"login\""));
    let by = |mechanism: &str| format!("\"mechanism\":\"{mechanism}\"");
    ensure!(logins.clone().any(|line| line.contains(&by("PASSWORD"))));
    // Console requests are forwarded on behalf of a user. They must not be audited as certificate
    // logins.
    ensure!(!logins.any(|line| line.contains(&by("SSL"))));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_page_ends_with_its_login() -> Result<()> {
    let dir = TempDir::with_prefix("tidelog-console-")?;
    let (data, port) = (dir.path().join("data"), free_base_port()?);
    let (data_arg, port_arg) = (data.display().to_string(), port.to_string());
    let args = ["--secure", "--data", &data_arg, "--base-port", &port_arg];
    let mut dev = Dev::start(&args, &dir.path().join("out"))?;
    dev.prints("Ctrl-C stops all", RECOVERY_LIMIT).await?;
    let mut at = kafka(port, 0);
    at.set_port(port + 200);
    let password = fs::read_to_string(data.join("clients/admin.password"))?;
    let mut admin = Browser::new(at);
    let login = format!("name=admin&password={}", password.trim());
    admin.post("/ui/login", &login).await?;
    let topic = "name=events&partitions=1&replicas=3&cleanup=delete";
    admin.post("/ui/new/topic", topic).await?;
    let rule = "user=ann&right=topic.read&names=events";
    admin.post("/ui/access/rules/new", rule).await?;
    let user = "name=ann&password=secret";
    admin.post("/ui/access/users", user).await?;

    let mut password = "secret";
    for ending in ["logout", "another login", "new password", "removal"] {
        let mut ann = Browser::new(at);
        let login = format!("name=ann&password={password}&next=/ui/topics/events/tail");
        wait::until("ann's live page", RECOVERY_LIMIT, async || {
            let page = ann.post("/ui/login", &login).await?;
            Ok(page.text.contains("data-tail").then_some(()))
        })
        .await?;
        let mut stream = ann.stream("/ui/topics/events/tail/events").await?;
        let mut status = [0; 12];
        stream.read_exact(&mut status).await?;
        ensure!(&status == b"HTTP/1.1 200", "{ending}: {status:?}");
        match ending {
            "logout" => ann.post("/ui/logout", "").await?,
            "another login" => ann.post("/ui/login", &login).await?,
            "new password" => {
                password = "rotated";
                let place = "/ui/access/users/ann/password";
                admin.post(place, "password=rotated").await?
            }
            _ => admin.post("/ui/access/users/ann/remove", "").await?,
        };
        let ended = timeout(RECOVERY_LIMIT, stream.read_to_end(&mut Vec::new())).await;
        ended.with_context(|| format!("the stream is still open after: {ending}"))??;
    }
    dev.stop().await?;
    Ok(())
}
