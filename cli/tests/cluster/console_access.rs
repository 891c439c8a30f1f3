//! The console of a secured cluster: what each user can see, and who can grant permissions.

use super::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::process::Command;
use tempfile::TempDir;
use tidelog_tests::browser::{Browser, Page};
use tidelog_tests::cluster::binary;
use tidelog_tests::dev::{Dev, free_base_port, kafka};
use tidelog_tests::wait;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

async fn remove_ann(admin: &mut Browser, options: &str) -> Result<Page> {
    const PATH: &str = "/ui/access/users/ann/remove";
    let plan = admin
        .get(&format!("{PATH}?{options}"))
        .await?
        .field("plan")?;
    admin
        .post(PATH, &format!("name=ann&plan={plan}&{options}"))
        .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn users_see_only_authorized_resources_and_admins_grant_permissions() -> Result<()> {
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
    dev.wait_for_output("Ctrl-C stops all", RECOVERY_TIMEOUT)
        .await?;
    let mut address = kafka(port, 0);
    address.set_port(port + 200);
    let texts = dev.printed();
    ensure!(
        texts.contains(&format!("http://{address}/ui/\nLog in as admin")),
        "{texts}"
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
        let mut browser = Browser::new(address);
        let form = format!("name={name}&password={}&next=/ui/topics", password.trim());
        let page = browser.post("/ui/login", &form).await?;
        page.has(&["user-orders", "Log out"])?;
        Ok(browser)
    };
    let mut anonymous = Browser::new(address);
    for path in ["/ui/topics", "/ui/topics/user-orders", "/ui/access/users"] {
        let page = anonymous.get(path).await?;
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
    let mut texts = Vec::new();
    for hidden in ["payments", "nothing"] {
        let page = user.get(&format!("/ui/topics/{hidden}")).await?;
        ensure!(page.status == 403, "{page:?}");
        texts.push(page.text.replace(hidden, ""));
    }
    ensure!(texts[0] == texts[1], "{texts:?}");
    let restricted = user.get("/ui/access/users").await?;
    restricted.has(&[
        "You are logged in as user",
        "tidelog acl add --user user --cluster --describe",
    ])?;
    let denied = user.post("/ui/access/users", "name=eve&password=x").await?;
    ensure!(denied.status == 403, "{denied:?}");

    let mut admin = log_in("admin").await?;
    admin.get("/ui/topics").await?.has(&["payments"])?;
    let added = admin
        .post("/ui/access/users", "name=ann&password=secret")
        .await?;
    added.has(&["Added user ann.", "No ACL names ann"])?;
    const ACL_FORM: &str = "user=ann&right=topic.read&names=pay*";
    let preview_path = format!("/ui/access/rules/new?{ACL_FORM}");
    let texts = "ann may read topics that begin with pay";
    admin
        .get(&preview_path)
        .await?
        .has(&[texts, "1 topic: payments"])?;
    let added = admin.post("/ui/access/rules/new", ACL_FORM).await?;
    added.has(&[
        &format!("Added: {texts}."),
        "may read topics that begin with pay</td>",
    ])?;
    let test_path = "/ui/access?user=ann&right=topic.describe&name=payments";
    let test_result = admin.get(test_path).await?;
    test_result.has(&[
        ">allowed</span> ann may describe topic payments",
        "Reason: an ACL says that",
    ])?;

    let mut ann = Browser::new(address);
    const LOGIN: &str = "name=ann&password=secret&next=/ui/topics";
    // The new user and the ACL take a moment to reach the broker.
    wait::until(
        "the topics that ann is authorized to see",
        RECOVERY_TIMEOUT,
        async || {
            let page = ann.post("/ui/login", LOGIN).await?;
            let visible = page.text.contains("payments") && !page.text.contains("user-orders");
            Ok(visible.then_some(()))
        },
    )
    .await?;
    let limits = "producer_byte_rate=10MB&consumer_byte_rate=&request_percentage=";
    let limited = admin.post("/ui/access/users/ann/limits", limits).await?;
    limited.has(&["value=\"10MB\""])?;
    let removed = remove_ann(&mut admin, "with_rules=on").await?;
    removed.has(&["Deleted user ann. 1 ACL deleted."])?;
    wait::until("the end of ann's session", RECOVERY_TIMEOUT, async || {
        let page = ann.get("/ui/topics").await?;
        Ok(page.path.starts_with("/ui/login").then_some(()))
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

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_live_stream_ends_with_its_session() -> Result<()> {
    let dir = TempDir::with_prefix("tidelog-console-")?;
    let (data, port) = (dir.path().join("data"), free_base_port()?);
    let (data_arg, port_arg) = (data.display().to_string(), port.to_string());
    let args = ["--secure", "--data", &data_arg, "--base-port", &port_arg];
    let mut dev = Dev::start(&args, &dir.path().join("out"))?;
    dev.wait_for_output("Ctrl-C stops all", RECOVERY_TIMEOUT)
        .await?;
    let mut address = kafka(port, 0);
    address.set_port(port + 200);
    let password = fs::read_to_string(data.join("clients/admin.password"))?;
    let mut admin = Browser::new(address);
    let login = format!("name=admin&password={}", password.trim());
    admin.post("/ui/login", &login).await?;
    let topic = "name=events&partitions=1&replicas=3&cleanup=delete";
    admin.post("/ui/new/topic", topic).await?;
    let acl = "user=ann&right=topic.read&names=events";
    admin.post("/ui/access/rules/new", acl).await?;
    let user = "name=ann&password=secret";
    admin.post("/ui/access/users", user).await?;

    let mut password = "secret";
    for ending in ["logout", "another login", "new password", "removal"] {
        let mut ann = Browser::new(address);
        let login = format!("name=ann&password={password}&next=/ui/topics/events/tail");
        wait::until("ann's live page", RECOVERY_TIMEOUT, async || {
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
                let path = "/ui/access/users/ann/password";
                admin.post(path, "password=rotated").await?
            }
            _ => remove_ann(&mut admin, "").await?,
        };
        let ended = timeout(RECOVERY_TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
        ended.with_context(|| format!("the stream is still open after: {ending}"))??;
    }
    dev.stop().await?;
    Ok(())
}
