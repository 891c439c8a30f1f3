//! A preview names what its change then destroys, and a confirmation is bound to that preview.

use crate::RECOVERY_TIMEOUT;
use crate::console_stats::wait_for_page;
use anyhow::{Result, ensure};
use tidelog_tests::browser::Browser;
use tidelog_tests::{Cluster, ClusterOptions, wait};

struct Site {
    cluster: Cluster,
    browser: Browser,
}

impl Site {
    async fn start() -> Result<Site> {
        let cluster = Cluster::start_with(ClusterOptions {
            brokers: 1,
            ..ClusterOptions::default()
        })
        .await?;
        let browser = Browser::new(cluster.broker(1).http);
        Ok(Site { cluster, browser })
    }

    fn run(&self, script: &str) -> Result<String> {
        script.split(';').try_fold(String::new(), |_, line| {
            (self.cluster).command(&Vec::from_iter(line.split_whitespace()))
        })
    }

    /// Returns the hidden field `plan` of a page that has these texts.
    async fn preview(&mut self, path: &str, texts: &[&str]) -> Result<String> {
        wait_for_page(&mut self.browser, path, texts).await?;
        self.browser.get(path).await?.field("plan")
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_cleanup_policy_names_the_records_that_it_deletes() -> Result<()> {
    let mut site = Site::start().await?;
    let create = "topic create jobs -p 1 -c retention.consumed.ms=0;
                  produce jobs a; produce jobs b; produce jobs c";
    site.run(create)?;
    let path = "/ui/topics/jobs/settings/cleanup.policy";
    let keyless = ["up to 3 records will be deleted", "all without a key"];
    site.preview(&format!("{path}?value=compact"), &keyless)
        .await?;
    let (query, finished) = (
        format!("{path}?value=consumed"),
        ["up to 3 records", "finished"],
    );
    let stale = site.preview(&query, &finished).await?;
    let printed = site.run("topic alter jobs -c cleanup.policy=consumed --dry-run")?;
    ensure!(printed.contains("up to 3 records"), "{printed}");

    site.run(&format!("topic delete jobs; {create}"))?;
    let form = |plan: &str| format!("value=consumed&name=jobs&plan={plan}");
    let refused = site.browser.post(path, &form(&stale)).await?;
    refused.has(&["Nothing was changed", "up to 3 records"])?;

    let plan = site.preview(&query, &finished).await?;
    site.run("produce jobs d")?;
    let changed = site.browser.post(path, &form(&plan)).await?;
    changed.has(&["cleanup.policy is now consumed", "after all share groups"])?;

    site.run("topic create _schemas -p 1 -c cleanup.policy=compact")?;
    let schemas = ["the schema registry loses its schemas"];
    let path = "/ui/topics/_schemas/settings/cleanup.policy?value=delete";
    site.preview(path, &schemas).await?;
    (site.browser.get("/ui/topics/_schemas/delete").await?).has(&schemas)?;
    ensure!(
        site.run("topic delete _schemas --dry-run")?
            .contains(schemas[0])
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_of_records_is_refused_before_its_confirmation() -> Result<()> {
    let mut site = Site::start().await?;
    let create = "topic create log -p 1; produce log a; produce log b; produce log c";
    site.run(&format!(
        "{create}; topic create state -p 1 -c cleanup.policy=compact; produce state a --key k"
    ))?;
    for (topic, before, refusal) in [
        ("state", "latest", "cleanup.policy"),
        ("log", "2026", "beyond the end"),
        ("log", "1700000000000", "write @1700000000000"),
    ] {
        let path = format!("/ui/topics/{topic}/partitions/delete-records?before={before}");
        let page = site.browser.get(&path).await?;
        page.has(&[refusal])?;
        ensure!(page.field("plan").is_err(), "{path} can be confirmed");
        let command = [
            "topic",
            "delete-records",
            topic,
            "--before",
            before,
            "--dry-run",
        ];
        let error = site.cluster.failing_command(&command)?;
        ensure!(error.contains(refusal), "{error}");
    }
    let path = "/ui/topics/log/partitions/delete-records";
    let query = format!("{path}?before=latest");
    let stale = site.preview(&query, &["Up to 3 records"]).await?;
    site.run(&format!("topic delete log; {create}"))?;
    let form = |plan: &str| format!("offsets=0:3&name=log&plan={plan}");
    (site.browser.post(path, &form(&stale)).await?).has(&["Nothing was deleted"])?;
    ensure!(site.run("consume log")? == "a\nb\nc\n");

    let plan = site.preview(&query, &["Up to 3 records"]).await?;
    site.run("produce log d")?;
    (site.browser.post(path, &form(&plan)).await?).has(&["Deleted records"])?;
    wait::until("the deletion", RECOVERY_TIMEOUT, async || {
        Ok((site.run("consume log")? == "d\n").then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_reset_counts_partitions_without_commits_and_notices_a_moved_group() -> Result<()> {
    let mut site = Site::start().await?;
    site.run(
        "topic create log -p 2; produce log a -p 0; produce log b -p 0; produce log c -p 0;
         produce log d -p 1; produce log e -p 1;
         group reset-offsets g --topic log:0 --to 2 --execute",
    )?;
    let path = "/ui/groups/g/reset";
    let query = format!("{path}?to=latest");
    let plan = site.preview(&query, &["Up to 3 records skipped"]).await?;
    let form = format!("plan={}", plan.replace(' ', "+").replace('\n', "%0A"));
    site.run("group reset-offsets g --topic log:0 --to 0 --execute")?;
    let refused = site.browser.post(path, &form).await?;
    refused.has(&["Nothing was changed", "Up to 5 records skipped"])?;
    site.run("group reset-offsets g --topic log:0 --to 2 --execute; produce log f -p 0")?;
    (site.browser.post(path, &form).await?).has(&["Reset the offsets"])?;
    ensure!(site.run("consume log --group g")? == "f\n");
    Ok(())
}
