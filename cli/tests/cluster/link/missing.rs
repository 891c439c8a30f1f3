//! What a link selects is copied with its true lag, or is reported as not copied.

use super::*;
use tidelog_tests::broker::http_get;

pub(super) async fn wait_for_metric(cluster: &Cluster, line: &str) -> Result<()> {
    wait::until(line, RECOVERY_TIMEOUT, async || {
        let metrics = http_get(cluster.broker(1).http, "/metrics").await?.1;
        Ok(metrics.lines().any(|found| found == line).then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_not_copied_stops_a_promotion_and_is_listed_by_a_failover() -> Result<()> {
    let store = tempfile::tempdir()?;
    let mut tiered = brokers(1);
    let url = format!("'file://{}'", store.path().display());
    tiered.settings.push(("remote.storage.url".to_owned(), url));
    let enable = "remote.log.storage.system.enable";
    tiered.settings.push((enable.to_owned(), "true".to_owned()));
    let [mut a, mut b] = Cluster::start_linked([brokers(1), tiered]).await?;
    for (cluster, topic) in [
        (&a, "t"),
        (&a, "_schemas"),
        (&b, "_schemas"),
        (&a, "deleted"),
    ] {
        topics::create(cluster, topic, 1, 1).await?;
    }
    assert_fails(
        &b,
        "link create l --source c0 --topics .*",
        "topic delete _schemas",
    )?;
    topics::delete(&b, 1, "_schemas").await?;
    run(&b, "link create l --source c0 --topics .*")?;
    wait_until_complete(&b).await?;

    // A setting that conflicts with a local one does not keep new partitions away.
    run(
        &b,
        "topic alter t --config remote.storage.enable=true --config local.retention.ms=86400000",
    )?;
    run(&a, "topic alter t --config retention.ms=43200000")?;
    admin(&a).await?.add_partitions("t", 2).await?;
    run(&a, "produce t new --partition 1")?;
    wait_for_link(&b, "the new partition", |link| {
        link["mirrors"][2]["partitions"][1]["end_offset"] == 1 && missing_in(link) == ["settings t"]
    })
    .await?;
    run(&a, "topic alter t --config retention.ms=86400000")?;

    topics::delete(&a, 1, "deleted").await?;
    topics::create(&b, "both", 1, 1).await?;
    topics::create(&a, "both", 1, 1).await?;
    assert_eq!(
        write(
            &a,
            "both",
            Batch::of(&[b"1", b"2", b"3"]).with_producer(7, 0, 0)
        )
        .await?,
        Ok(0)
    );
    let link = wait_for_link(&b, "the conflict", |link| {
        missing_in(link) == ["topic both"] && link["lag"] == 3
    })
    .await?;
    assert_eq!(link["state"], "incomplete");
    wait_for_metric(&b, "tidelog_link_missing{link=\"l\"} 1").await?;
    wait_for_metric(&b, "tidelog_link_deleted_topics{link=\"l\"} 1").await?;
    assert_fails(&b, "link check l", "would be incomplete")?;
    assert_fails(&b, "link promote l", "Missing: topic both")?;
    let (is_possible, forced) = report(&b, "link promote l --force --dry-run")?;
    assert_eq!(
        (is_possible, missing_in(&forced)),
        (true, vec!["topic both".to_owned()])
    );

    // The list outlasts the source and the controller.
    a.broker_mut(1).kill()?;
    wait_for_warning(&b, "unreachable").await?;
    crash(&mut b).await?;
    for _ in 0..2 {
        let (is_complete, failover) = report(&b, "link failover l")?;
        assert_eq!(
            (is_complete, missing_in(&failover)),
            (false, vec!["topic both".to_owned()])
        );
    }
    assert_eq!(write(&b, "t", record(7, 0)).await?, Ok(0));
    assert!(write(&b, "deleted", record(7, 0)).await?.is_err());
    run(&b, "link failover l --topic deleted")?;
    assert_eq!(write(&b, "deleted", record(7, 0)).await?, Ok(0));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_keeps_a_local_commit_and_leaves_a_deleted_topic_behind() -> Result<()> {
    let [a, b] = Cluster::start_linked([1, 1].map(brokers)).await?;
    let (source, local) = (admin(&a).await?, admin(&b).await?);
    for topic in ["t", "deleted"] {
        topics::create(&a, topic, 1, 1).await?;
    }
    assert_eq!(
        write(
            &a,
            "t",
            Batch::of(&[b"1", b"2", b"3"]).with_producer(7, 0, 0)
        )
        .await?,
        Ok(0)
    );
    source.alter_group_offsets("g", &at("t", 1)).await?;
    run(&b, "link create l --source c0 --topics .* --groups g")?;
    wait::until("the offset", RECOVERY_TIMEOUT, async || {
        Ok((committed(&local, "g", "t").await? == Some(1)).then_some(()))
    })
    .await?;
    local.alter_group_offsets("g", &at("t", 3)).await?;
    topics::delete(&a, 1, "deleted").await?;
    wait_for_state(&b, "deleted", "source-gone").await?;
    wait_for_warning(&b, "group \"g\" are not copied").await?;
    run(&b, "link promote l")?;
    assert_eq!(committed(&local, "g", "t").await?, Some(3));
    wait_for_state(&b, "deleted", "source-gone").await.map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_lag_is_true_under_a_throttle_and_outlasts_the_leader() -> Result<()> {
    let [mut a, mut b] = Cluster::start_linked([brokers(1), brokers(3)]).await?;
    topics::create(&a, "t", 1, 1).await?;
    let large = |sequence| Batch::of(&[&[0; 100_000]]).with_producer(7, 0, sequence);
    assert_eq!(write(&a, "t", large(0)).await?, Ok(0));
    // After the first batch, the throttle holds the next fetch back for a day.
    run(&b, "link create l --source c0 --topics t --throttle 1")?;
    wait_for_copy(&a, &b, "t", 0..1).await?;
    for sequence in 1..4 {
        assert_eq!(write(&a, "t", large(sequence)).await?, Ok(sequence.into()));
    }
    wait_for_link(&b, "the lag", |link| link["lag"] == 3).await?;
    let (is_complete, check) = report(&b, "link check l --timeout 1s")?;
    assert_eq!(
        (is_complete, missing_in(&check)),
        (false, vec!["partition t-0".to_owned()])
    );

    a.broker_mut(1).kill()?;
    let seconds = |link: &Value| link["lag_seconds"].as_u64().unwrap_or(0);
    // A lag is stored after two seconds, and then once a second.
    let before = wait_for_link(&b, "a lasting lag", |link| seconds(link) >= 6).await?;
    let leader = topics::leader_of(&b, "t", 0).await?;
    b.broker_mut(leader).kill()?;
    let after = wait_for_link(&b, "the next leader's lag", |link| link["lag"] == 3).await?;
    assert!(seconds(&after) >= seconds(&before), "{after}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn records_that_a_former_source_has_deleted_are_missing_until_it_copies_them_again()
-> Result<()> {
    let [a, b] = Cluster::start_linked([1, 1].map(brokers)).await?;
    topics::create(&a, "t", 1, 1).await?;
    let records = Batch::of(&[b"1", b"2", b"3"]).with_producer(7, 0, 0);
    assert_eq!(write(&a, "t", records).await?, Ok(0));
    run(&b, "link create l --source c0 --topics t")?;
    wait_until_complete(&b).await?;
    run(&b, "link failover l --force")?;
    let before = [(TopicPartition::new("t", 0), Some(2))].into();
    admin(&a).await?.delete_records(&before).await?;
    run(&a, "link reverse l --source c1")?;
    wait_for_link(&a, "the deleted records", |link| {
        missing_in(link) == ["records t"] && link["state"] == "incomplete"
    })
    .await?;
    assert_fails(&a, "link check l", "would be incomplete")?;
    assert_fails(&a, "link promote l", "records of topic t")?;
    topics::delete(&a, 1, "t").await?;
    assert_eq!(wait_until_complete(&a).await?["equal_offsets"], 3);
    run(&a, "link promote l").map(drop)
}

/// A resync deletes a tiered mirror too, and the link's next round may be seconds away.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_mirror_is_missing_before_the_next_round() -> Result<()> {
    let [a, b] = Cluster::start_linked([brokers(1), brokers(1)]).await?;
    for topic in ["t", "switched"] {
        topics::create(&a, topic, 1, 1).await?;
    }
    run(&b, "link create l --source c0 --topics .*")?;
    // The conflict shows that a round has ended since the mirror was created.
    topics::create(&b, "both", 1, 1).await?;
    topics::create(&a, "both", 1, 1).await?;
    wait_for_link(&b, "the conflict", |link| {
        missing_in(link) == ["topic both"]
    })
    .await?;
    run(&b, "link pause l")?;
    run(&b, "link failover l --topic switched --force")?;
    for topic in ["t", "switched"] {
        topics::delete(&b, 1, topic).await?;
    }
    let (_, link) = report(&b, "link describe l")?;
    assert_eq!(missing_in(&link), ["topic both", "topic t"]);
    assert_fails(&b, "link alter l --topics both|t", "nothing was changed")?;
    run(&b, "link alter l --topics both|t --allow-partial")?;
    let (_, link) = report(&b, "link describe l")?;
    assert_eq!(missing_in(&link), ["topic both", "topic t"]);
    run(&b, "link alter l --topics both --allow-partial")?;
    let (_, link) = report(&b, "link describe l")?;
    assert_eq!(missing_in(&link), ["topic both"]);
    Ok(())
}
