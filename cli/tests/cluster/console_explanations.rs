//! The console and the commands explain quotas, permissions and settings as the broker applies them.

use crate::access_commands::SecuredBroker;
use crate::access_plans::{has, log_in, run, words};
use crate::console_stats::wait_for_page;
use anyhow::{Result, ensure};
use serde_json::Value;
use tidelog_tests::Cluster;
use tidelog_tests::browser::Browser;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn limits_and_permissions_are_explained_to_those_who_may_see_them() -> Result<()> {
    let broker = SecuredBroker::start().await?;
    run(
        &broker,
        "quota set --user-defaults --produce 1MB; quota set --user ann --consume 2MB;
         quota set --client import --requests 30%; user add viewer;
         acl add --user viewer --cluster --describe; acl add --user ann --topic Orders --write;
         acl add --user ann --topic Orders --write --deny --host 10.0.0.7",
    )?;
    let mut limits = Vec::new();
    for line in run(&broker, "quota show --user ann --json")?.lines() {
        let row: Value = serde_json::from_str(line)?;
        limits.push((
            row["client"].as_str().map(str::to_owned),
            row["limit"].as_f64(),
        ));
    }
    let import = Some("import".to_owned());
    let expected = [
        (None, Some(1e6)),
        (None, Some(2e6)),
        (None, None),
        (import, Some(30.0)),
        (None, None),
    ];
    ensure!(limits == expected, "{limits:?}");

    let mut root = Browser::new(broker.cluster.broker(1).http);
    let added = root.post("/ui/access/users", "name=ann&password=x").await?;
    added.has(&["the existing quota of", "consumer_byte_rate 2MB/s"])?;
    added.has(&["1MB/s", "each user", "import", "30%"])?;
    let form = "producer_byte_rate=3MB&consumer_byte_rate=much";
    let invalid = root.post("/ui/access/users/ann/limits", form).await?;
    invalid.has(&[
        "Bytes consumed per second:",
        "value=\"3MB\"",
        "value=\"much\"",
    ])?;
    for (path, parts) in [
        ("/quotas", &["1MB/s", "2MB/s", "30%"][..]),
        ("/quotas?user=bob&client=import", &["no limit"]),
        ("/users?find=AN", &[">ann<"]),
        ("/rules?user=NN&name=order", &["may write to topic Orders"]),
        (
            "?user=ann&right=topic.all&name=Orders",
            &[
                ">allowed</span> ann may write to topic Orders",
                ">denied</span> ann may not write to topic Orders from 10.0.0.7",
                ">denied</span> ann may not read",
            ],
        ),
    ] {
        root.get(&format!("/ui/access{path}")).await?.has(parts)?;
    }

    let mut viewer = log_in(&broker, "viewer").await?;
    let page = viewer.get("/ui/access/users/ann").await?;
    page.has(&["the limits of ann are unknown"])?;
    ensure!(!page.text.contains("no limit"), "{}", page.text);
    for path in ["/ui/access", "/ui/access/quotas"] {
        viewer
            .get(path)
            .await?
            .has(&["--cluster --describe-configs"])?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_pages_of_brokers_claim_no_more_than_they_know() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let mut browser = Browser::new(cluster.broker(1).http);
    cluster.command(&words("topic create orders -p 6"))?;
    cluster.command(&words("broker alter 2 --config message.max.bytes=2000000"))?;
    let setting = "/ui/brokers/1/settings/message.max.bytes";
    let rejected = browser.post(setting, "value=much&all=yes").await?;
    rejected.has(&["value=\"much\"", "value=\"yes\" checked"])?;
    let changed = browser.post(setting, "value=3MB&all=yes").await?;
    changed.has(&["broker 2 keeps its override message.max.bytes=2000000"])?;
    let unset = browser
        .get("/ui/brokers/1/settings?find=LOG.RETENTION.MS")
        .await?;
    unset.has(&[">not set<"])?;

    for id in ["2", "3"] {
        cluster.command(&["broker", "maintenance", id, "on"])?;
    }
    let last = ["broker", "maintenance", "1", "on", "--force"];
    let refusal = cluster.failing_command(&last[..4])?;
    has(
        &refusal,
        &[
            "all other live brokers are in maintenance",
            "nothing was changed",
        ],
    )?;
    has(&cluster.failing_command(&last)?, &["keeps leading"])?;
    wait_for_page(&mut browser, "/ui/brokers/1", &["interrupts their clients"]).await?;
    for id in ["1", "2", "3"] {
        cluster.command(&["broker", "maintenance", id, "off"])?;
    }

    wait_for_page(&mut browser, "/ui/", &["<svg"]).await?;
    for id in [2, 3] {
        cluster.broker_mut(id).kill()?;
    }
    wait_for_page(&mut browser, "/ui/", &["cover only 1 of 3", "<b>at least "]).await?;
    (browser.get("/ui/brokers/1").await?).has(&["Do not stop this broker"])?;
    for id in [2, 3] {
        cluster.start_one(id)?;
    }
    let returned = [
        "The cluster is healthy",
        "Grey spans show only lower bounds",
    ];
    wait_for_page(&mut browser, "/ui/", &returned).await
}
