//! A preview names what its change then destroys, and a confirmation is bound to that preview.

use crate::RECOVERY_TIMEOUT;
use crate::access_commands::SecuredBroker;
use crate::access_plans::{log_in, run};
use crate::console_stats::wait_for_page;
use anyhow::{Result, ensure};
use tidelog_client::GroupConfig;
use tidelog_tests::browser::Browser;
use tidelog_tests::client_suite::ground::member;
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

    /// Checks that the console's preview and the command's dry run both have the clauses.
    async fn both_say(&mut self, (path, command): (&str, &str), clauses: &[&str]) -> Result<()> {
        wait_for_page(&mut self.browser, path, clauses).await?;
        let printed = self.run(&format!("{command} --dry-run"))?;
        ensure!(clauses.iter().all(|it| printed.contains(it)), "{printed}");
        Ok(())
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
    let keyless = ["Up to 3 records will be deleted", "all without a key"];
    site.preview(&format!("{path}?value=compact"), &keyless)
        .await?;
    let (query, finished) = (
        format!("{path}?value=consumed"),
        ["Up to 3 records", "finished"],
    );
    let stale = site.preview(&query, &finished).await?;
    let printed = site.run("topic alter jobs -c cleanup.policy=consumed --dry-run")?;
    ensure!(printed.contains("up to 3 records"), "{printed}");

    site.run(&format!("topic delete jobs; {create}"))?;
    let form = |plan: &str| format!("value=consumed&name=jobs&plan={plan}");
    let refused = site.browser.post(path, &form(&stale)).await?;
    refused.has(&["Nothing was changed", "Up to 3 records"])?;

    let plan = site.preview(&query, &finished).await?;
    site.run("produce jobs d")?;
    let changed = site.browser.post(path, &form(&plan)).await?;
    changed.has(&["cleanup.policy is now consumed", "after all share groups"])?;

    site.run("topic create _schemas -p 1 -c cleanup.policy=compact")?;
    let schemas = ["he schema registry loses its schemas"];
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
    (site.browser.post(path, &form(&stale)).await?).has(&["log was recreated"])?;
    ensure!(site.run("consume log")? == "a\nb\nc\n");

    site.run("group reset-offsets g --topic log --to 2 --execute")?;
    let stale = site.preview(&query, &["has not read up to 1"]).await?;
    site.run("group reset-offsets g --topic log --to 0 --execute")?;
    (site.browser.post(path, &form(&stale)).await?).has(&["Nothing was changed"])?;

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
    site.preview(&query, &["Up to 3 records will be skipped"])
        .await?;
    let preview = site.browser.get(&query).await?;
    site.run("group reset-offsets g --topic log:0 --to 0 --execute")?;
    let refused = site.browser.confirm(&preview, "").await?;
    refused.has(&["Nothing was changed", "Up to 5 records will be skipped"])?;
    site.run("group reset-offsets g --topic log:0 --to 2 --execute; produce log f -p 0")?;
    (site.browser.confirm(&preview, "").await?).has(&["Reset the offsets"])?;
    let deletion = site.browser.get("/ui/groups/g/delete").await?;
    ensure!(site.run("consume log --group g")? == "f\n");
    (site.browser.confirm(&deletion, "name=g").await?).has(&["Nothing was changed"])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_deletion_of_a_queue_names_everything_that_goes_with_it() -> Result<()> {
    let mut site = Site::start().await?;
    site.run(
        "queue create failed; queue create mail --dead-letter-queue failed; queue send mail a b c;
         group alter audit -c share.auto.offset.reset=earliest; queue take audit --topic mail;
         group reset-offsets billing --topic mail --to earliest --execute; queue purge mail",
    )?;
    let deletion = ("/ui/queues/mail/delete", "queue delete mail");
    let readers = [
        "topic mail, which has up to 3 records, will be permanently deleted",
        "share group audit, which has up to 2 unread records",
        "group billing, which has up to 3 unread records",
    ];
    site.both_say(deletion, &readers).await?;
    let target = ["queue mail will lose the target of its dead letters, which will wait"];
    site.both_say(("/ui/queues/failed/delete", "queue delete failed"), &target)
        .await?;

    let preview = site.browser.get(deletion.0).await?;
    site.run("group reset-offsets late --topic mail --to earliest --execute")?;
    let refused = site.browser.confirm(&preview, "name=mail").await?;
    refused.has(&["Nothing was changed", "group late"])?;
    site.run("queue send mail d")?;
    (site.browser.confirm(&refused, "name=mail").await?).has(&["Deleted queue mail."])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_queue_says_where_its_failed_records_go() -> Result<()> {
    let mut site = Site::start().await?;
    site.run("queue create failed; queue create copy --topic failed")?;
    for (target, fate) in [
        ("failed", "will become dead letters"),
        ("typo", "will wait in the queue until a target exists"),
        ("copy", "is a subscription"),
        ("jobs", "will come straight back"),
    ] {
        let path = format!("/ui/new/queue?preview=yes&name=jobs&target={target}");
        let command = format!("queue create jobs --dead-letter-queue {target}");
        site.both_say((&path, &command), &[fate]).await?;
    }
    let path = "/ui/new/queue?preview=yes&name=jobs&partitions=3&settings=max.length=5";
    (site.browser.get(path).await?).has(&["Not possible", "partition"])?;
    ensure!(!site.run("queue list")?.contains("jobs"));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_takes_only_the_dead_letters_of_its_preview() -> Result<()> {
    let mut site = Site::start().await?;
    site.run("queue create jobs; queue send jobs a b c d e; queue take jobs -n 2 --reject")?;
    let path = "/ui/queues/jobs/letters/back?all=yes";
    site.preview(path, &["Redrive 2 records?"]).await?;
    let preview = site.browser.get(path).await?;
    site.run("queue take jobs -n 3 --reject")?;
    site.preview(path, &["Redrive 5 records?"]).await?;
    (site.browser.confirm(&preview, "").await?).has(&["Redrove 2 records."])?;
    site.preview(path, &["Redrive 3 records?"]).await?;
    let preview = site.browser.get(path).await?;
    site.run("queue delete jobs; queue create jobs")?;
    site.preview(path, &["Redrive 3 records?"]).await?;
    (site.browser.confirm(&preview, "").await?).has(&["Nothing was changed"])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn no_offsets_are_deleted_if_a_member_reads_one_of_the_topics() -> Result<()> {
    let mut site = Site::start().await?;
    site.run(
        "topic create a -p 1; topic create b -p 1;
         group reset-offsets g --topic a --topic b --to earliest --execute",
    )?;
    let preview = site
        .browser
        .get("/ui/groups/g/forget?topic=a&topic=b")
        .await?;
    let mut member = member(&site.cluster.bootstrap(), GroupConfig::new("g")).await?;
    member.subscribe(["b"]).await?;
    site.run("produce b x")?;
    member.next_record().await?;
    wait_for_page(&mut site.browser, &preview.path, &["its members read b"]).await?;
    (site.browser.confirm(&preview, "").await?).has(&["Nothing was changed"])?;
    let command = [
        "group",
        "delete-offsets",
        "g",
        "--topic",
        "a",
        "--topic",
        "b",
    ];
    site.cluster.failing_command(&command)?;
    ensure!(
        site.run("group describe g --json")?
            .contains(r#""topic":"a""#)
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_lower_default_retention_names_the_topics_that_inherit_it() -> Result<()> {
    let mut site = Site::start().await?;
    site.run("topic create log -p 1; produce log a; topic create own -p 1 -c retention.ms=1d; produce own b")?;
    let path = "/ui/brokers/1/settings/log.retention.ms";
    (site.browser.post(path, "value=30d&all=yes").await?).has(&["is now"])?;
    let preview = site.browser.post(path, "value=1h&all=yes").await?;
    preview.has(&[
        "Nothing was changed",
        "Up to 1 record can be deleted from 1 topic",
        "own: log.",
    ])?;
    site.run("topic delete log; topic create log -p 1; produce log a")?;
    let name = "name=log.retention.ms";
    let preview = site.browser.confirm(&preview, name).await?;
    preview.has(&["was recreated"])?;
    site.browser
        .confirm(&preview, name)
        .await?
        .has(&["is now 3600000"])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restricted_user_gets_no_hidden_name_and_no_false_zero() -> Result<()> {
    let broker = SecuredBroker::start_with(&[]).await?;
    run(
        &broker,
        "user add ann; acl add --user ann --topic jobs --group jobs --all; queue create failed;
         queue create jobs --dead-letter-queue failed; queue create payroll --topic jobs;
         queue send jobs a; queue take jobs --reject",
    )?;
    let mut browser = log_in(&broker, "ann").await?;
    wait_for_page(
        &mut browser,
        "/ui/queues/jobs",
        &["Dead letters</a></dt><dd>unknown<"],
    )
    .await?;
    let preview = browser.get("/ui/topics/jobs/delete").await?;
    preview.has(&["The queue jobs", "that you may not see"])?;
    ensure!(!preview.text.contains("payroll"), "{}", preview.text);
    Ok(())
}

const ROUTING: &str = "
[[exchange]]
name = 'failures'
type = 'direct'
[[queue]]
name = 'dead'
[[queue]]
name = 'work'
arguments = { x-dead-letter-exchange = 'failures' }
[[queue]]
name = 'events'
arguments = { x-queue-type = 'stream' }
[[binding]]
source = 'failures'
destination = 'dead'
routing_key = 'other'
";

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_plan_promises_no_uncertain_dead_letter_and_no_refused_change() -> Result<()> {
    let (site, file) = (
        Site::start().await?,
        tempfile::NamedTempFile::with_suffix(".toml")?,
    );
    std::fs::write(&file, ROUTING)?;
    site.run(&format!(
        "apply {} --execute; queue create small -c max.length=2;
         queue create jobs --dead-letter-queue small;
         queue send work a b; queue send jobs a b; produce events a",
        file.path().display()
    ))?;
    for (command, refusal) in [
        ("queue alter work -c max.length=1", "be discarded otherwise"),
        (
            "queue alter jobs -c max.length=1",
            "target has a length limit",
        ),
        ("queue purge events", "cannot be purged"),
        ("queue delete events --if-empty", "not empty"),
    ] {
        for flag in ["--dry-run", ""] {
            let line = format!("{command} {flag}");
            let error = (site.cluster).failing_command(&Vec::from_iter(line.split_whitespace()))?;
            ensure!(error.contains(refusal), "{line}: {error}");
        }
    }
    site.run(
        "queue create held -c dead.letter.exchange=failures; queue send held a;
         queue take held -n 1 --reject; queue create copy --topic jobs",
    )?;
    let discard = ["queue", "alter", "held", "-c", "dead.letter.discard=true"];
    wait::until("the waiting dead letter", RECOVERY_TIMEOUT, async || {
        Ok((site.run("queue describe held")?.contains("pending")).then_some(()))
    })
    .await?;
    ensure!((site.cluster.failing_command(&discard)?).contains("1 waiting dead letter"));
    let planned = site.run("queue delete copy --dry-run")?;
    ensure!(planned.contains("other readers have finished"), "{planned}");
    // Only some dead letters lose their route.
    std::fs::write(
        &file,
        format!("scope.binding = ['*']\n{}", ROUTING.replace("other", "new")),
    )?;
    let path = file.path().display().to_string();
    let error = (site.cluster).failing_command(&["apply", &path, "--prune", "--execute"])?;
    ensure!(error.contains("will lose a binding"), "{error}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_last_broker_to_get_a_lower_retention_has_a_plan_too() -> Result<()> {
    let cluster = Cluster::start().await?;
    let browser = Browser::new(cluster.broker(1).http);
    let mut site = Site { cluster, browser };
    site.run(
        "topic create log -p 1; produce log a; broker alter 1 -c log.retention.ms=1h;
         broker alter 2 -c log.retention.ms=1h",
    )?;
    let path = "/ui/brokers/3/settings/log.retention.ms";
    (site.browser.post(path, "value=1h").await?).has(&["Nothing was changed", "own: log."])
}
