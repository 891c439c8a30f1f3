//! Corruption that a running broker meets.

use super::*;
use tidelog_tests::faulty_disk::BLOCK_BYTES;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_block_is_repaired_on_every_replica() -> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    fixture.cluster.start_all().await?;
    for broker in BROKERS {
        fixture.wait_for_repair(broker, RECORDS).await?;
        fixture.fail_block(&fixture.segment(broker), fixture.position_of(100))?;
        // This fetch begins in the block, and the consumer below runs into one.
        read::fetch(
            &mut Wire::connect(fixture.cluster.broker(broker).kafka).await?,
            TOPIC,
            0,
            100,
        )
        .await?;
        let (segment, position) = (fixture.segment(broker), fixture.position_of(150));
        fixture.fail_block(&segment, position)?;
        if broker == 2 {
            fixture
                .disk
                .fail_block(Operation::Read, &segment, position, Lasting::ForGood)?;
        }
        if broker == 3 {
            fixture
                .disk
                .fail_block(Operation::Write, &segment, position, Lasting::ForGood)?;
        }
        fixture.wait_for_repair(broker, RECORDS).await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_are_all_corrupt_at_different_records_repair_each_other() -> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    // The base offset, the length and the leader epoch of neighbouring batches, and their records.
    for (broker, byte) in BROKERS.into_iter().zip([7, 10, 15]) {
        let (segment, shift) = (fixture.segment(broker), i64::from(broker));
        fixture
            .disk
            .flip(&segment, fixture.position_of(50 + shift) + byte, 4)?;
        fixture
            .disk
            .flip(&segment, fixture.position_of(56 - shift) + 500, 1)?;
        // One batch is corrupt on all replicas, in different places.
        fixture
            .disk
            .flip(&segment, fixture.position_of(70) + 50 * byte, 1)?;
        let block = (25 + 2 * shift.unsigned_abs()) * BLOCK_BYTES;
        fixture
            .disk
            .misdirect(&segment, block, &segment, 40 * BLOCK_BYTES)?;
    }
    fixture.disk.evict_all()?;
    fixture.cluster.start_all().await?;
    for broker in BROKERS {
        fixture.wait_for_repair(broker, RECORDS).await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_repair_is_repeated_without_a_reader() -> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    for broker in [1, 2] {
        fixture.disk.flip(
            &fixture.segment(broker),
            fixture.position_of(RECORDS - 1) + 500,
            1,
        )?;
    }
    fixture.disk.evict_all()?;
    for broker in [1, 2] {
        fixture.cluster.start_one(broker)?;
    }
    fixture
        .cluster
        .broker(1)
        .wait_for_log("cannot repair the corrupt records")
        .await?;
    fixture.cluster.start_one(3)?;
    wait::until("the repair", RECOVERY_TIMEOUT, async || {
        Ok((std::fs::read(fixture.segment(1))? == fixture.bytes).then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_first_block_of_another_partition_is_not_served() -> Result<()> {
    let Some(mut fixture) = Fixture::start().await? else {
        return Ok(());
    };
    fixture.cluster.start_all().await?;
    topics::create(&fixture.cluster, "other", 1, 3).await?;
    write_to(&fixture.cluster, "other", 1_000..1_010).await?;
    for id in BROKERS {
        read::read_replica(fixture.cluster.broker(id).kafka, "other", 0, 10).await?;
    }
    for id in BROKERS {
        fixture.cluster.broker_mut(id).stop().await?;
    }
    let other = segments::partition_dir(fixture.cluster.broker(1), "other", 0);
    let other = other.join(format!("{:020}.log", 0));
    for broker in [1, 2] {
        let segment = fixture.segment(broker);
        fixture.disk.misdirect(&segment, 0, &other, 0)?;
        fixture.disk.evict(&segment)?;
    }
    fixture.cluster.start_all().await?;
    for broker in BROKERS {
        fixture.wait_for_repair(broker, RECORDS).await?;
    }
    Ok(())
}
