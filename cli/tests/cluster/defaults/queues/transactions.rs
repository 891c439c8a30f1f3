//! The commands neither break a transaction nor show its records before the commit.

use super::Site;
use crate::amqp::same;
use anyhow::{Result, ensure};
use tidelog_client::{AclBinding, NamePattern, Operation, ResourceType};
use tidelog_tests::browser::Browser;
use tidelog_tests::txn::TxnProducer;
use tidelog_tests::{ClusterOptions, dev, txn, wait};

const TIMEOUT_MS: i32 = 120_000;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_running_transaction_is_not_aborted_in_one_partition() -> Result<()> {
    let mut site = Site::start(ClusterOptions::default()).await?;
    site.run("topic create debits credits")?;
    let mut producer = TxnProducer::init(&site.cluster, "bank", TIMEOUT_MS, false).await?;
    for topic in ["debits", "credits"] {
        ensure!(producer.produce(&site.cluster, topic, 0, &["10"]).await?.0 == 0);
    }
    let abort = "txn abort --topic credits --partition 0 --start-offset 0";
    site.fails(abort, "`tidelog txn abort bank`")?;
    site.fails(&format!("{abort} --dry-run"), "`tidelog txn abort bank`")?;
    let coordinator = txn::coordinator(&site.cluster, "bank").await?.id;
    site.cluster.broker_mut(coordinator).kill()?;
    site.fails(abort, "nothing was aborted")?;
    ensure!(producer.end(&site.cluster, true).await? == 0);
    wait::until("the commit", crate::RECOVERY_TIMEOUT, async || {
        same(site.run("consume debits credits")?, "10\n10\n").map(Some)
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn readers_omit_uncommitted_records_and_say_what_is_held_back() -> Result<()> {
    let site = Site::single(&[], &[]).await?;
    let cluster = &site.cluster;
    site.run("queue create orders")?;
    let mut producer = TxnProducer::init(cluster, "shop", TIMEOUT_MS, false).await?;
    for (value, commits) in [
        ("dropped", Some(false)),
        ("kept", Some(true)),
        ("open", None),
    ] {
        ensure!(producer.produce(cluster, "orders", 0, &[value]).await?.0 == 0);
        if let Some(commits) = commits {
            ensure!(producer.end(cluster, commits).await? == 0);
        }
    }
    let notice = "of orders-0 from offset 4";
    for (command, expected, is_held) in [
        ("queue peek orders", "kept\n", false),
        ("consume orders", "kept\n", true),
        ("consume orders --until 3", "kept\n", false),
        (
            "consume orders --isolation-level read_uncommitted",
            "dropped\nkept\nopen\n",
            false,
        ),
    ] {
        let line = format!("{command} -b {}", cluster.bootstrap());
        let output = dev::run(&Vec::from_iter(line.split_whitespace()))?;
        same(String::from_utf8(output.stdout)?, expected)?;
        same(String::from_utf8(output.stderr)?.contains(notice), is_held)?;
    }
    let mut browser = Browser::new(cluster.broker(1).http);
    browser.get("/ui/topics/orders").await?.has(&[notice])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_acls_hide_is_not_taken_for_a_hanging_one() -> Result<()> {
    let settings = [
        (
            "authorizer.class.name",
            "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'",
        ),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let site = Site::single(&[], &settings).await?;
    site.run("topic create credits")?;
    let mut producer = TxnProducer::init(&site.cluster, "bank", TIMEOUT_MS, false).await?;
    ensure!(
        producer
            .produce(&site.cluster, "credits", 0, &["10"])
            .await?
            .0
            == 0
    );
    let acl = AclBinding::allow(
        "ann",
        Operation::Write,
        ResourceType::TransactionalId,
        NamePattern::Prefixed("ba".into()),
    );
    site.admin.create_acls(&[acl]).await?;
    let abort = "txn abort --topic credits --partition 0 --start-offset 0";
    site.fails(abort, "that ACLs hide")?;
    site.run(&format!("{abort} --force")).map(drop)
}
