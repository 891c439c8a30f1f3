//! Promotion, failover and the way back.

use super::*;
use tidelog_tests::txn::{TxnProducer, read_committed};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_moves_to_another_cluster_and_back_while_a_broker_is_dead() -> Result<()> {
    let [a, mut b] = Cluster::start_linked([brokers(1), brokers(3)]).await?;
    for topic in ["t", "u"] {
        topics::create(&a, topic, 1, 1).await?;
    }
    let mut open = TxnProducer::init(&a, "open", 600_000, false).await?;
    assert_eq!(open.produce(&a, "t", 0, &["first"]).await?, (0, 0));
    admin(&a)
        .await?
        .alter_group_offsets("g", &at("t", 0))
        .await?;
    run(&b, "link create l --source c0 --topics t|u|late --groups g")?;
    wait_for_copy(&a, &b, "t", 0..1).await?;

    assert_fails(&b, "link promote l --timeout 1s", "timed out")?;
    wait_for_state(&b, "t", "mirroring").await?;
    assert_eq!(
        write(&a, "t", record(7, 0)).await?,
        Ok(1),
        "the seal is lifted"
    );
    run(&b, "link promote l --topic u")?;
    assert_eq!(write(&b, "u", record(7, 0)).await?, Ok(0));
    assert!(write(&b, "t", record(7, 0)).await?.is_err());

    topics::delete(&b, 1, "u").await?;
    let promote = link::LinkRequest {
        timeout_ms: 600_000,
        ..link::request(link::Action::Promote, "l")
    };
    link::call(&admin(&b).await?, &promote).await?;
    wait_for_warning(&b, "has an open transaction").await?;
    assert_eq!(
        write(&a, "t", record(7, 0)).await?,
        Ok(1),
        "a retry is recognized"
    );
    let refusal = write(&a, "t", record(7, 1)).await?;
    assert!(
        refusal
            .as_ref()
            .is_err_and(|m| m.contains("sealed: link l")),
        "{refusal:?}"
    );
    let trimmed = admin(&a).await?.delete_records(&at("t", None)).await;
    assert_eq!(
        trimmed.err().and_then(|e| e.code()),
        Some(ErrorCode::POLICY_VIOLATION)
    );
    topics::create(&a, "late", 1, 1).await?;
    wait_for_state(&a, "late", "sealed").await?;
    let deleted = admin(&b).await?.existing_topics(&["u".to_owned()]).await?;
    assert!(deleted.is_empty(), "a promoted topic is not mirrored again");
    let controller = admin(&b).await?.describe_cluster().await?.controller;
    b.broker_mut(controller.context("no controller")?).kill()?;
    admin(&a)
        .await?
        .alter_group_offsets("g", &at("t", 2))
        .await?;
    assert_eq!(open.end(&a, true).await?, 0);
    wait_for_state(&b, "t", "promoted").await?;
    wait_for_state(&b, "late", "promoted").await?;
    assert_eq!(committed(&admin(&b).await?, "g", "t").await?, Some(2));
    assert_eq!(
        write(&b, "t", record(7, 0)).await?,
        Ok(3),
        "the id has a new producer"
    );

    run(&a, "link reverse l --source c1")?;
    // The group has had a member here, and is then reset to an earlier offset.
    let mut wire = Wire::connect(a.broker(1).kafka).await?;
    tidelog_tests::group::join_alone(&mut wire, "g", "").await?;
    let former = admin(&a).await?;
    former
        .remove_group_members("g", &former.describe_group("g").await?.members, "test")
        .await?;
    admin(&b)
        .await?
        .alter_group_offsets("g", &at("t", 1))
        .await?;
    run(&a, "link promote l")?;
    assert_eq!(committed(&admin(&a).await?, "g", "t").await?, Some(1));
    assert_eq!(write(&a, "t", record(7, 0)).await?, Ok(4));
    assert!(write(&b, "t", record(7, 1)).await?.is_err());
    run(&b, "link reverse l --source c0")?;
    wait_for_copy(&a, &b, "t", 0..5).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_failover_aborts_open_transactions_and_a_divergent_source_is_copied_again() -> Result<()>
{
    let [mut a, mut b] = Cluster::start_linked([1, 1].map(brokers)).await?;
    for topic in ["t", "equal"] {
        topics::create(&a, topic, 1, 1).await?;
    }
    let mut open = TxnProducer::init(&a, "open", 600_000, false).await?;
    assert_eq!(open.produce(&a, "t", 0, &["aborted"]).await?, (0, 0));
    let mut done = TxnProducer::init(&a, "done", 600_000, false).await?;
    assert_eq!(done.produce(&a, "t", 0, &["committed"]).await?, (0, 1));
    assert_eq!(done.end(&a, true).await?, 0);
    run(&b, "link create l --source c0 --topics .*")?;
    wait_for_copy(&a, &b, "t", 0..3).await?;
    wait_for_state(&b, "equal", "mirroring").await?;
    a.broker_mut(1).kill()?;
    assert_fails(&b, "link promote l", "needs the source")?;
    run(&b, "link failover l")?;
    let ends = wait_for_state(&b, "t", "failed-over").await?.mirror.ends;
    assert_eq!((ends[0].offset, ends[0].lag), (3, Some(0)));
    crash(&mut b).await?;
    assert_eq!(write(&b, "t", record(open.producer_id, 0)).await?, Ok(4));
    assert_eq!(
        read_committed(b.broker(1), "t", 0).await?.values,
        ["committed", "value"]
    );
    assert_eq!(write(&b, "equal", record(7, 0)).await?, Ok(0));

    a.start_all().await?;
    assert_eq!(write(&a, "t", record(7, 0)).await?, Ok(3));
    assert_eq!(open.end(&a, true).await?, 0);
    wait_for_warning(
        &b,
        "topic equal is writable both here and in its former source",
    )
    .await?;
    wait_for_warning(&b, "t-0 has records from offset 3").await?;
    assert_fails(&a, "link reverse l --source c1", "diverged")?;
    wait_for_copy(&b, &a, "equal", 0..1).await?;
    let stopped = wait_for_state(&a, "t", "diverged").await?;
    assert_eq!(
        stopped.mirror.reason,
        "t-0: the source lacks offsets 3 to 4"
    );
    let dir = tempfile::tempdir()?;
    a.command(&[
        "link",
        "resync",
        "l",
        "--save",
        &dir.path().join("tail").to_string_lossy(),
    ])?;
    wait_for_copy(&b, &a, "t", 0..5).await?;

    // When the promoted cluster is lost, the operator lifts its seal.
    run(&a, "link promote l")?;
    run(&a, "link delete l")?;
    a.broker_mut(1).kill()?;
    assert!(write(&b, "t", record(8, 0)).await?.is_err());
    run(&b, "link failover l --topic t")?;
    assert!(write(&b, "t", record(8, 0)).await?.is_err());
    run(&b, "link failover l --topic t --lift-seal")?;
    assert_eq!(write(&b, "t", record(8, 0)).await?, Ok(5));
    Ok(())
}
