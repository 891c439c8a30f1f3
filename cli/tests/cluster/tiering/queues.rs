//! A share group whose backlog is in remote storage loses no job, and no delivery attempt.

use tidelog_proto_kafka::AlterShareGroupOffsetsRequest;
use tidelog_proto_kafka::alter_share_group_offsets::{RequestPartition, RequestTopic};
use tidelog_tests::group;

use super::super::share_fetch::member::{ACCEPT, Member, REJECT, ack_batch, partition, text};
use super::*;

const TOPIC: &str = "jobs";
const DEAD_LETTERS: &str = "dlq.jobs";
const GROUP_RESOURCE: i8 = 32;

async fn join(tiered: &Tiered, group: &str, settings: &[(&str, &str)]) -> Result<Member> {
    let mut wire = Wire::connect(group::coordinator(&tiered.cluster, group).await?.kafka).await?;
    let changes: Vec<_> = settings.iter().map(|(n, v)| (*n, SET, Some(*v))).collect();
    let altered = alter(&mut wire, GROUP_RESOURCE, group, &changes).await?;
    ensure!(altered.0 == 0, "{altered:?}");
    Member::connect(tiered.cluster.broker(1).kafka, TOPIC, group, "member").await
}

async fn acquire(member: &mut Member) -> Result<(i64, i64, i16)> {
    let acquired = wait::until("jobs", RECOVERY_TIMEOUT, async || {
        let acquired = member.fetch_within(5_000).await?;
        Ok((!acquired.is_empty()).then_some(acquired))
    });
    let acquired = acquired.await?;
    let deliveries = acquired[0].2;
    let is_contiguous = acquired.is_sorted_by(|a, b| a.1 + 1 == b.0 && b.2 == deliveries);
    ensure!(is_contiguous, "{acquired:?}");
    Ok((acquired[0].0, acquired[acquired.len() - 1].1, deliveries))
}

async fn acknowledge(member: &mut Member, (first, last): (i64, i64), ack_type: i8) -> Result<()> {
    let (response, error) = member
        .acknowledge(vec![ack_batch(first, last, ack_type)])
        .await?;
    ensure!((response.error_code, error) == (0, 0), "{response:?}");
    Ok(())
}

/// Asks for `offset` to be delivered again. Returns the error code and the offsets that are gone.
async fn redeliver(tiered: &Tiered, group: &str, offset: i64) -> Result<(i16, Vec<i64>)> {
    let request = AlterShareGroupOffsetsRequest {
        group_id: text(group),
        topics: vec![RequestTopic {
            topic_name: text(TOPIC),
            partitions: vec![RequestPartition {
                redeliver: vec![offset],
                ..RequestPartition::default()
            }],
        }],
    };
    let response = tiered.leader_wire(TOPIC).await?.call(&request, 0).await?;
    ensure!(response.error_code == 0, "{response:?}");
    let result = &response.responses[0].partitions[0];
    Ok((result.error_code, result.deleted.clone()))
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_store_outage_costs_no_job_and_no_delivery() -> Result<()> {
    let mut tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    topics::create(&tiered.cluster, DEAD_LETTERS, 1, 1).await?;
    tiered
        .set(
            DEAD_LETTERS,
            &[("errors.deadletterqueue.group.enable", "true")],
        )
        .await?;
    tiered.write(TOPIC, 0..25).await?;
    tiered.wait_until_dropped(TOPIC, 20).await?;
    tiered.store.set_down(true)?;
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let mut member = join(&tiered, "workers", &settings).await?;
    let failed = wait::until("a storage error", RECOVERY_TIMEOUT, async || {
        let response = member.send(&member.request(Vec::new())).await?;
        let data = partition(&response).cloned();
        Ok(data.filter(|d| d.error_code == KAFKA_STORAGE_ERROR || !d.acquired_records.is_empty()))
    });
    ensure!(failed.await?.acquired_records.is_empty());
    tiered.store.set_down(false)?;
    let mut next = 0;
    while next < 25 {
        let (first, last, deliveries) = acquire(&mut member).await?;
        ensure!(
            (first, deliveries) == (next, 1),
            "{first}, delivery {deliveries}"
        );
        // Job 0 stays acquired.
        acknowledge(&mut member, (first.max(1), last), ACCEPT).await?;
        next = last + 1;
    }

    // A restart empties the cache. The job's lock expires, or its member's session ends.
    drop(member);
    tiered.cluster.broker_mut(1).kill()?;
    tiered.cluster.restart(1).await?;
    let mut member = join(&tiered, "workers", &settings).await?;
    ensure!(acquire(&mut member).await? == (0, 0, 2));
    acknowledge(&mut member, (0, 0), REJECT).await?;
    let letter = wait::until("a dead letter", RECOVERY_TIMEOUT, async || {
        let data = fetch(&mut tiered.leader_wire(TOPIC).await?, DEAD_LETTERS, 0, 0).await?;
        let batches = RecordBatchDecoder::decode_all(&mut data.records.unwrap_or_default())?;
        Ok(batches.into_iter().flat_map(|batch| batch.records).next())
    });
    ensure!(
        letter
            .await?
            .value
            .is_some_and(|value| value == value_of(0))
    );

    // A redrive during an outage fails, and does not report the job as deleted.
    drop(member);
    tiered.store.set_down(true)?;
    tiered.cluster.broker_mut(1).kill()?;
    tiered.cluster.restart(1).await?;
    let mut member = join(&tiered, "workers", &settings).await?;
    for (is_down, expected) in [(true, KAFKA_STORAGE_ERROR), (false, 0)] {
        if !is_down {
            tiered.store.set_down(false)?;
        }
        let result = wait::until("the redrive's result", RECOVERY_TIMEOUT, async || {
            let (error, deleted) = redeliver(&tiered, "workers", 15).await?;
            ensure!(error == expected || error == 0, "error {error}");
            Ok(Some((error, deleted)))
        });
        ensure!(result.await? == (expected, Vec::new()));
    }
    ensure!(acquire(&mut member).await? == (15, 15, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_starts_by_age_and_gets_delayed_jobs_from_the_store() -> Result<()> {
    let tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    tiered.set(TOPIC, &[("message.delay.ms", "1000")]).await?;
    tiered.write(TOPIC, 0..11).await?;
    tiered.wait_until_dropped(TOPIC, 10).await?;
    let century = [("share.auto.offset.reset", "by_duration:P36500D")];
    let mut member = join(&tiered, "late", &century).await?;
    ensure!(acquire(&mut member).await? == (0, 9, 1));
    Ok(())
}
