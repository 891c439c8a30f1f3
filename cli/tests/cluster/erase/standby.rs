//! A standby repeats the erasures of its source, which waits for that.

use super::*;

async fn id_of(standby: &Cluster) -> Result<String> {
    Ok(link::admin(standby).await?.describe_cluster().await?.id)
}

/// Erases a key while a standby is unable to confirm.
async fn erase_without(source: &Cluster, key: &str, standby: &str) -> Result<()> {
    let line = format!("topic erase people --key {key} --execute --wait 1");
    assert_fails(
        source,
        &line,
        &format!("standby {standby} has not confirmed"),
    )?;
    wait_until_only(source, "people", &format!("standby {standby}")).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_waits_for_every_standby_and_survives_a_failover() -> Result<()> {
    let sites = [1, 3, 1].map(|brokers| options(brokers, &[]));
    let [mut east, mut west, mut north] = Cluster::start_linked(sites).await?;
    run(&east, "topic create people -p 1")?;
    for record in [
        "c1 first",
        "c7 secret-live",
        "c8 secret-stopped",
        "c2 second",
        "c9 secret-forgotten",
    ] {
        run(&east, &format!("produce people --key {record}"))?;
    }
    for standby in [&west, &north] {
        run(standby, "link create l --source c0 --everything")?;
        link::wait_until_complete(standby).await?;
        wait_until_stored(standby, "secret-forgotten").await?;
    }
    let (west_id, north_id) = (id_of(&west).await?, id_of(&north).await?);
    let all = rows(&east, "people").await?;
    assert_fails(
        &west,
        "topic erase people --key c7 --execute",
        "is a standby",
    )?;
    assert_rows(&west, "people", &all).await?;

    erase_bytes(&east, "people", "--key c7", "secret-live").await?;
    for standby in [&west, &north] {
        assert_gone(standby, "secret-live")?;
    }

    // A standby confirms only after all of its brokers have erased.
    west.broker_mut(3).kill()?;
    erase_without(&east, "c8", &west_id).await?;
    ensure!(!files_with(west.broker(3), "secret-stopped")?.is_empty());
    west.start_all().await?;
    run(&east, "topic erase people --status --wait 60")?;
    for cluster in [&west, &north, &east] {
        assert_gone(cluster, "secret-stopped")?;
    }

    north.broker_mut(1).kill()?;
    erase_without(&east, "c9", &north_id).await?;
    run(
        &east,
        &format!("topic erase people --status --forget-standby {north_id} --wait 60"),
    )?;
    let expected = without(all, "secret-");
    for cluster in [&west, &east] {
        assert_gone(cluster, "secret-")?;
        assert_rows(cluster, "people", &expected).await?;
    }

    east.broker_mut(1).kill()?;
    run(&west, "link failover l")?;
    run(&west, "produce people --key c9 new")?;
    let after = rows(&west, "people").await?;
    let found = Vec::from_iter(after.iter().map(|it| (it.offset, it.value.as_str())));
    assert_eq!(found, [(0, "first"), (3, "second"), (5, "new")]);
    link::crash(&mut west).await?;
    assert_rows(&west, "people", &after).await?;
    assert_gone(&west, "secret-")
}
