//! Links and standbys.

use super::*;
use tidelog_client::{ConfigResource, ConfigSource, TopicPartition};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_link_does_not_overlook_a_hidden_topic() -> Result<()> {
    let [source, target] =
        Cluster::start_linked([brokers(1, &AUTHORIZER), brokers(1, &[])]).await?;
    run(&source, "topic create orders payroll")?;
    run(&target, "link create l --source c0 --topics .* --groups .*")?;
    run(&target, "link check l")?;
    run(&source, "acl add --user bob --topic secret* --all")?;
    for line in [
        "link check l --timeout 1s",
        "link promote l",
        "link create m --source c0 --topics s.*",
    ] {
        refuses(&target, line, "lacks Describe on secret*")?;
    }
    refuses(&target, "link describe m", "does not exist")?;
    run(
        &target,
        "link create m --source c0 --topics shop.*|sales --dry-run",
    )?;
    run(&target, "link promote l --allow-partial").map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_link_copies_the_offsets_of_all_groups_unless_it_is_told_otherwise() -> Result<()> {
    let [source, target] = Cluster::start_linked([1, 1].map(|count| brokers(count, &[]))).await?;
    run(&source, "topic create orders -p 1")?;
    run(&source, "produce orders a")?;
    run(
        &source,
        "group reset-offsets billing --topic orders --to latest --execute",
    )?;
    run(&target, "link create l --source c0 --topics orders")?;
    run(&target, "link check l")?;
    let offsets = admin(&target).await?.group_offsets("billing").await?;
    assert_eq!(
        offsets
            .get(&TopicPartition::new("orders", 0))
            .map(|it| it.offset),
        Some(1)
    );
    // Older builds stored a link without --groups like this.
    run(&target, "link alter l --groups=")?;
    refuses(&target, "link check l", "copies no offsets")?;
    refuses(&target, "link promote l", "copies no offsets")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_without_an_authorizer_must_be_asked_for() -> Result<()> {
    let [source, standby] =
        Cluster::start_linked([brokers(1, &AUTHORIZER), brokers(1, &[])]).await?;
    run(&source, "topic create orders")?;
    run(&source, "acl add --user * --topic orders --all")?;
    let create = "link create l --source c0 --everything";
    refuses(&standby, create, "--skip-acls")?;
    refuses(
        &standby,
        "link create l --source c0 --topics .* --acls --allow-partial",
        "--skip-acls",
    )?;
    refuses(&standby, "link describe l", "does not exist")?;
    run(&standby, &format!("{create} --skip-acls"))?;
    run(&standby, "link check l --skip-acls")?;
    refuses(&standby, "link check l", "--skip-acls")?;
    refuses(&standby, "link promote l --allow-partial", "--skip-acls")?;
    run(&standby, "link promote l --skip-acls").map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_failover_is_refused_until_the_source_has_lost_its_majority() -> Result<()> {
    let [mut source, target] =
        Cluster::start_linked([3, 1].map(|count| brokers(count, &[]))).await?;
    run(&source, "topic create orders forced -p 1")?;
    run(&target, "link create l --source c0 --topics .*")?;
    run(&target, "link check l")?;
    refuses(&target, "link failover l", "link promote l")?;
    source.broker_mut(1).kill()?;
    run(&source, "produce orders a")?;
    refuses(&target, "link failover l --topic orders", "link promote l")?;
    refuses(&target, "produce orders b", "mirror")?;
    run(&target, "link failover l --topic forced --force")?;
    source.broker_mut(2).kill()?;
    tidelog_tests::wait::until(
        "the end of the last lease",
        crate::RECOVERY_TIMEOUT,
        async || run(&target, "link failover l --allow-partial").map(Some),
    )
    .await?;
    run(&target, "produce orders b").map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_failover_does_not_drop_the_acls_unasked() -> Result<()> {
    let [mut source, standby] =
        Cluster::start_linked([brokers(1, &AUTHORIZER), brokers(1, &[])]).await?;
    run(&source, "topic create orders")?;
    run(&source, "acl add --user * --topic orders --all")?;
    run(
        &standby,
        "link create l --source c0 --everything --skip-acls",
    )?;
    run(&standby, "link check l --skip-acls")?;
    source.broker_mut(1).kill()?;
    refuses(&standby, "link failover l --allow-partial", "--skip-acls")?;
    run(&standby, "link failover l --allow-partial --skip-acls").map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_queues_topic_gets_no_shorter_retention() -> Result<()> {
    let [source, standby] = Cluster::start_linked([
        brokers(1, &[("log.retention.hours", "2160")]),
        brokers(1, &[]),
    ])
    .await?;
    run(&source, "topic create jobs -p 1")?;
    run(&source, "queue create jobs")?;
    run(&standby, "link create l --source c0 --everything")?;
    let (admin, topic) = (admin(&standby).await?, ConfigResource::Topic("jobs".into()));
    let until_retention = async |expected: (&str, ConfigSource)| {
        tidelog_tests::wait::until("the retention", crate::RECOVERY_TIMEOUT, async || {
            let configs = admin.describe_configs(&topic).await?;
            let found = configs.iter().find(|it| it.name == "retention.ms");
            let found = found.and_then(|it| Some((it.value.as_deref()?, it.source)));
            ensure!(found == Some(expected), "{found:?}");
            Ok(Some(()))
        })
        .await
    };
    until_retention(("-1", ConfigSource::Topic)).await?;
    let exported = run(&source, "export jobs --only topic,queue")?;
    ensure!(exported.contains("-1"), "{exported}");
    run(
        &source,
        "broker alter all --config log.retention.ms=3600000",
    )?;
    until_retention(("604800000", ConfigSource::Default)).await
}
