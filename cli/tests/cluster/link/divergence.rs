//! Sources that have lost records, and the resync of their mirrors.

use super::*;

/// Returns the copy of the data directory of a cluster's only broker.
async fn copy_disk(cluster: &mut Cluster) -> Result<std::path::PathBuf> {
    cluster.broker_mut(1).kill()?;
    let data = cluster.broker(1).data_dir.clone();
    let copy = data.with_extension("copy");
    let mut command = std::process::Command::new("cp");
    ensure!(command.arg("-a").args([&data, &copy]).status()?.success());
    cluster.start_all().await?;
    Ok(copy)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_source_stops_its_mirrors_and_only_diverged_partitions_are_copied_again()
-> Result<()> {
    const TOPICS: [&str; 2] = ["compacted", "t"];
    let keyed = |producer, sequence| {
        Batch::keyed(&[(Some(b"key"), b"value")]).with_producer(producer, 0, sequence)
    };
    let [mut a, mut b] = Cluster::start_linked([1, 1].map(brokers)).await?;
    run(
        &a,
        "topic create compacted -p 1 --config cleanup.policy=compact",
    )?;
    topics::create(&a, "t", 2, 1).await?;
    run(&a, "produce t kept --partition 1")?;
    for topic in TOPICS {
        assert_eq!(write(&a, topic, keyed(7, 0)).await?, Ok(0));
    }
    let copy = copy_disk(&mut a).await?;
    for topic in TOPICS {
        assert_eq!(write(&a, topic, keyed(8, 0)).await?, Ok(1));
    }
    run(&b, "link create l --source c0 --topics .*")?;
    assert_eq!(wait_until_complete(&b).await?["equal_offsets"], 5);

    a.broker_mut(1).kill()?;
    run(&b, "link pause l")?;
    let data = a.broker(1).data_dir.clone();
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&copy, &data)?;
    a.start_all().await?;
    for (topic, sequence) in TOPICS
        .into_iter()
        .flat_map(|topic| [(topic, 0), (topic, 1)])
    {
        assert_eq!(
            write(&a, topic, keyed(9, sequence)).await?,
            Ok(1 + i64::from(sequence))
        );
    }
    let compare = link::LinkRequest {
        topics: vec!["t".to_owned()],
        range: Some(link::OffsetRange {
            partition: 0,
            from: 0,
            until: 2,
        }),
        ..link::request(link::Action::Compare, "l")
    };
    let local = admin(&b).await?;
    let comparison = link::call(&local, &compare)
        .await?
        .comparison
        .context("no comparison")?;
    assert_eq!(
        (comparison.equal_offsets, comparison.difference),
        (1, Some(1))
    );

    run(&b, "link resume l")?;
    wait_for_state(&b, "compacted", "diverged").await?;
    let before = wait_for_state(&b, "t", "diverged").await?;
    let (is_complete, check) = report(&b, "link check l")?;
    assert_eq!(
        (is_complete, missing_in(&check)),
        (false, TOPICS.map(|it| format!("topic {it}")).into())
    );
    let (_, described) = report(&b, "link describe l")?;
    assert_eq!(
        (&described["state"], &described["lag"]),
        (&"incomplete".into(), &Value::Null)
    );

    let dir = tempfile::tempdir()?;
    let (is_done, resync) = report(
        &b,
        &format!("link resync l --save {}/tail", dir.path().display()),
    )?;
    let resynced = |index: usize| resync["mirrors"][1]["partitions"][index]["resynced"] == true;
    assert!(is_done && resynced(0) && !resynced(1), "{resync}");
    assert_eq!(wait_until_complete(&b).await?["equal_offsets"], 7);
    let after = wait_for_state(&b, "t", "mirroring").await?;
    assert_eq!(after.mirror.topic_id, before.mirror.topic_id);
    assert!(after.partitions[0].leader_epoch > before.partitions[0].leader_epoch);
    crash(&mut b).await?;
    wait_for_copy(&a, &b, "t", 0..3).await
}
