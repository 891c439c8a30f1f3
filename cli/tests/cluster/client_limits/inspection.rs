//! Operators see the clients of every protocol and collect a debug bundle, also during an outage. Other
//! users see only their own clients, and no user sees a secret.

use super::owners::{Forwarders, TOKEN};
use super::site::{Login, Plan, Site};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::mqtt::client::{self as mqtt, Client as _, assert_fails};
use crate::stomp::Client as Stomp;
use anyhow::{Context, Result, ensure};
use serde_json::{Value as Json, json};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use tidelog_client::{Admin, ClientConfig, Sasl, ScramCredential, ScramHash};
use tidelog_tests::browser::Browser;
use tidelog_tests::wait;

/// Every secret and record that the test chooses has this text.
const PLANTED: &str = "planted";
const SETTINGS: [(&str, &str); 7] = [
    ("delegation.token.secret.key", "'planted key'"),
    ("http.password", "'planted-password'"),
    ("otel.exporter.otlp.headers", "'authorization=planted'"),
    ("remote.storage.secret.access.key", "'planted'"),
    ("link.source.far.bootstrap.servers", "'127.0.0.1:1'"),
    ("link.source.far.ssl.key.password", "'planted'"),
    (
        "link.source.far.sasl.oauthbearer.token.endpoint.url",
        "'https://ann:planted@127.0.0.1:1/planted?key=planted'",
    ),
];

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn operators_see_clients_and_diagnostics_but_no_secrets() -> Result<()> {
    let mut site = Site::start(Plan {
        brokers: 3,
        settings: &SETTINGS,
        ..Plan::default()
    })
    .await?;
    let ann = site.user("ann").await?;
    site.guest("bob").await?;
    connections_are_listed(&site, &ann).await?;
    let secrets = plant_secrets(&site, &ann).await?;
    site.run("acl add --user bob --cluster --describe --describe-configs")?;
    let denied = site.dir.path().join("denied.tar.gz");
    let command = format!("debug bundle {}", denied.display());
    assert_fails(run_as(&site, "bob", &command), "ClusterAuthorizationFailed");
    ensure!(!denied.exists());
    check_bundle(&site, &[1, 2, 3], &secrets)?;

    site.cluster.broker_mut(3).kill()?;
    wait::until("the lists without broker 3", RECOVERY_TIMEOUT, async || {
        site.run("connection list")?;
        let sessions = objects(&site.run("mqtt list-sessions --json")?)?;
        Ok((sessions.len() == 2).then_some(()))
    })
    .await?;
    site.cluster.broker_mut(2).kill()?;
    let text = check_bundle(&site, &[1], &secrets)?;
    ensure!(text.contains("\"broker 2: ") && text.contains("\"broker 3: "));
    Ok(())
}

fn run_as(site: &Site, user: &str, command: &str) -> Result<String> {
    let dir = site.dir.path().display();
    let line = format!(
        "{command} --sasl-mechanism PLAIN --sasl-user {user} --sasl-password-file {dir}/password"
    );
    site.cluster.command(&Vec::from_iter(line.split(' ')))
}

fn objects(lines: &str) -> Result<Vec<Json>> {
    Ok(lines
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<_, _>>()?)
}

async fn connections_are_listed(site: &Site, ann: &Login) -> Result<()> {
    let cluster = &site.cluster;
    same(&*site.run("mqtt list-sessions --json")?, "")?;
    let config = ClientConfig::new(&cluster.broker(2).kafka.to_string())
        .with_sasl(Sasl::plain("ann", &ann.password))
        .with_client_id("billing\n\u{1b}[2J<b>");
    let connect = async || Ok(Some(Admin::new(config.clone()).await?));
    let _kafka = wait::until("the user at broker 2", RECOVERY_TIMEOUT, connect).await?;
    let _amqp = site.amqp(ann).await?;
    let _stomp = Stomp::connect(
        site.address("stomp.listeners")?,
        "login:ann\npasscode:secret\n",
    )
    .await?;
    let _pump = mqtt::connect(cluster, 2, ann.mqtt(mqtt::persistent("pump"))).await?;
    let mut absent =
        mqtt::subscriber(cluster, 1, ann.mqtt(mqtt::persistent("absent")), "a/#", 1).await?;
    absent.disconnect().await?;

    let all = objects(&site.run("connection list ANN --json")?)?;
    for (protocol, broker) in [("Kafka", 2), ("AMQP 0-9-1", 1), ("STOMP", 1), ("MQTT", 2)] {
        let is_listed = all.iter().any(|one| {
            one["protocol"].to_string().contains(protocol)
                && one["broker"] == broker
                && one["sent_bytes"] != 0
        });
        ensure!(is_listed, "{protocol}: {all:?}");
    }
    ensure!(all.iter().all(|one| one["user"] == "ann"), "{all:?}");
    let text = site.run("connection list")?;
    ensure!(text.contains(r"billing\n\u{1b}[2J<b>"), "{text}");
    let own = objects(&run_as(site, "bob", "connection list --json")?)?;
    ensure!(!own.is_empty() && own.iter().all(|one| one["user"] == "bob"));

    let mut browser = Browser::new(cluster.broker(1).http);
    browser
        .post("/ui/login", "name=admin&password=secret&next=/ui/topics")
        .await?;
    let page = browser.get("/ui/connections").await?;
    page.has(&["billing", "Kafka", "pump", "AMQP 0-9-1"])?;
    ensure!(!page.text.contains("[2J<b>"));

    wait::until("both sessions", RECOVERY_TIMEOUT, async || {
        let sessions = objects(&site.run("mqtt list-sessions --json")?)?;
        let summary = |s: &Json| {
            json!([
                s["client_id"],
                s["broker"],
                s["subscriptions"],
                s["expires_ms"].is_i64()
            ])
        };
        let expected = json!([["absent", null, 1, true], ["pump", 2, 0, false]]);
        same(Json::from_iter(sessions.iter().map(summary)), expected).map(Some)
    })
    .await?;
    same(site.run("mqtt list-sessions p* --json")?.lines().count(), 1)?;
    same(&*run_as(site, "bob", "mqtt list-sessions --json")?, "")
}

/// Returns the texts that no bundle may have.
async fn plant_secrets(site: &Site, ann: &Login) -> Result<Vec<String>> {
    let credential = ScramCredential::new(ScramHash::Sha256);
    site.admin.set_password("cid", PLANTED, credential).await?;
    let forwarders = Forwarders::create(site, ann).await?;
    site.run("produce events planted-value --key planted-key --header planted=planted")?;
    // A user has typed the password in place of the name.
    let mistaken = Login {
        user: PLANTED.to_owned(),
        ..ann.clone()
    };
    ensure!(site.amqp(&mistaken).await.is_err());
    site.cluster.broker(1).wait_for_log(PLANTED).await?;
    let pem = std::fs::read_to_string(site.dir.path().join("broker.pem"))?;
    let key = pem
        .lines()
        .skip_while(|line| !line.contains("PRIVATE KEY"))
        .nth(1);
    let secrets = [
        PLANTED,
        "admin:secret",
        TOKEN,
        &forwarders.secret,
        &ann.key.1,
        key.context("a key")?,
    ];
    Ok(secrets.map(str::to_owned).into())
}

/// Returns the text of all files.
fn check_bundle(site: &Site, brokers: &[i32], secrets: &[String]) -> Result<String> {
    let path = site.dir.path().join(format!("{}.tar.gz", brokers.len()));
    let partial = if brokers.len() < 3 {
        " --allow-partial"
    } else {
        ""
    };
    let command = format!("debug bundle {} --json{partial}", path.display());
    same(
        &objects(&site.run(&command)?)?[0]["brokers"],
        &json!(brokers),
    )?;
    assert_fails(site.run(&command), "exists already");
    same(path.metadata()?.permissions().mode() & 0o777, 0o600)?;
    let extract = |name: &str| -> Result<String> {
        let member = format!("tidelog-debug/{name}");
        let output = Command::new("tar")
            .arg("-xzOf")
            .arg(&path)
            .arg(member)
            .output()?;
        ensure!(output.status.success(), "the archive has no {name}");
        Ok(String::from_utf8(output.stdout)?)
    };
    for id in brokers {
        for (name, part) in [
            ("settings.txt", "http.password = \"(hidden)\""),
            ("status.json", &*format!("\"broker\": {id}")),
            ("topics.jsonl", "\"events\""),
            ("metrics.txt", "tidelog_journal_sync_seconds"),
            ("log.txt", &*format!("broker {id} listens")),
        ] {
            ensure!(
                extract(&format!("broker-{id}/{name}"))?.contains(part),
                "{name} lacks {part}"
            );
        }
    }
    ensure!(objects(&extract("cluster/status.json")?)?[0]["problems"].is_array());
    let text = extract("")?;
    for secret in secrets {
        same(text.lines().find(|line| line.contains(secret)), None)?;
    }
    Ok(text)
}
