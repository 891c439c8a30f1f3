//! The guide, `tidelog webhook` and the console's pages.

use super::receiver::{Receiver, status};
use super::{Rest, run, text};
use crate::tour;
use anyhow::{Result, ensure};
use serde_json::json;
use tempfile::TempDir;
use tidelog_tests::browser::Browser;
use tidelog_tests::{Cluster, topics};

const GUIDE: &str = include_str!("../../../../docs/guides/rest.md");

pub async fn the_guide_matches_the_output(cluster: &Cluster) -> Result<()> {
    let (dir, receiver) = (TempDir::new()?, Receiver::start(|_| status(200)).await?);
    let url = format!("http://{}", cluster.broker(1).http);
    let guide = GUIDE.replace("http://127.0.0.1:9292", &url);
    let steps = tour::steps(&guide.replace("http://127.0.0.1:8080/hook", &receiver.url));
    ensure!(steps.len() >= 6);
    for step in steps {
        let command = format!(
            "export TIDELOG_REST={url} no_proxy=127.0.0.1; {}",
            step.command
        );
        let (_, printed) = tour::run(&command, dir.path(), &cluster.bootstrap())?;
        let is_same = step
            .expected
            .iter()
            .zip(&printed)
            .all(|(e, p)| tour::matches(e, p));
        ensure!(
            is_same && printed.len() == step.expected.len(),
            "{command}: {printed:?}"
        );
    }
    Ok(())
}

pub async fn the_command_manages_webhooks(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "typed", 1, 1).await?;
    let (rest, receiver) = (
        Rest::of(cluster, 1),
        Receiver::start(|_| status(500)).await?,
    );
    let webhook = |line: &str| {
        run(
            cluster,
            &format!("webhook {line} --url http://{}", rest.address),
        )
    };
    webhook(&format!(
        "create typed --topic typed --to {}?code=hidden --rate 5",
        receiver.url
    ))?;
    assert!(webhook("test typed").is_err());
    webhook("pause typed")?;
    webhook("alter typed --rate 0 --retry-delays 1s,1m")?;
    rest.produce("typed", json!([{"value": 1}])).await?;
    let described = webhook("describe typed")?;
    for expected in ["state: paused", "waiting: 1", "retry delays ms: 1000,60000"] {
        ensure!(
            described.lines().any(|line| tour::matches(expected, line)),
            "{described}"
        );
    }
    assert!(!described.contains("hidden") && !described.contains("rate:"));
    assert!(!run(cluster, "queue describe webhook.typed --json")?.contains("whsec_"));
    assert!(webhook("rotate typed")?.contains("secret: whsec_"));
    receiver.set(|_| status(200));
    webhook("resume typed")?;
    assert!(text(&receiver.answered(200, 1).await?[0]["webhook-signature"])?.contains(" v1,"));
    assert!(webhook("list")?.contains("typed"));
    webhook("delete typed")?;
    assert!(!webhook("list --json")?.contains("typed"));
    assert_eq!(rest.read("typed", 1).await?.len(), 1);
    Ok(())
}

pub async fn the_console_manages_webhooks(cluster: &Cluster) -> Result<()> {
    let (mut browser, receiver) = (
        Browser::new(cluster.broker(1).http),
        Receiver::start(|_| status(200)).await?,
    );
    let form = format!(
        "topic=typed&url={}&subject_prefix=%3Cb%3E&name=",
        receiver.url
    );
    let refused = browser.post("/ui/new/webhook", &form).await?;
    assert!(refused.text.contains("was not created") && refused.text.contains(&receiver.url));
    browser
        .post("/ui/new/webhook", &format!("{form}clicked"))
        .await?
        .has(&["whsec_", "active"])?;
    let page = browser.get("/ui/webhooks/clicked").await?;
    assert!(!page.text.contains("whsec_") && !page.text.contains("<b>"));
    browser.get("/ui/webhooks").await?.has(&[">clicked</a>"])?;
    browser
        .get("/ui/webhooks/jobs")
        .await?
        .has(&["Last failure"])?;
    for (action, form, expected) in [
        ("test", "", "was delivered: HTTP status 200"),
        ("pause", "", "is paused"),
        ("resume", "", "is active"),
    ] {
        browser
            .post(&format!("/ui/webhooks/clicked/{action}"), form)
            .await?
            .has(&[expected])?;
    }
    for (action, name, expected) in [
        ("secret", "name=clicked", "whsec_"),
        ("delete", "name=other", "Nothing was changed"),
        ("delete", "name=clicked", "Deleted webhook"),
    ] {
        let path = format!("/ui/webhooks/clicked/{action}");
        let preview = browser.get(&path).await?;
        browser.confirm(&preview, name).await?.has(&[expected])?;
    }
    assert_eq!(browser.get("/ui/webhooks/clicked").await?.status, 404);
    Ok(())
}
