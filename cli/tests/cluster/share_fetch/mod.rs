//! Acquisition and acknowledgement of queue records, tested with raw ShareFetch and
//! ShareAcknowledge requests.

pub mod member;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use member::{
    ACCEPT, AcquiredRange, FINAL_EPOCH, Member, REJECT, RELEASE, RENEW, ack_batch, acquired_ranges,
    partition, text,
};
use tidelog_client::{Admin, QuotaEntity, QuotaName};
use tidelog_proto_kafka::ShareFetchRequest;
use tidelog_tests::broker::http_get;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::produce::{PRODUCE_VERSION, batch, produce, request};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, group, topics, wait};
use uuid::Uuid;

use super::RECOVERY_TIMEOUT;
use super::tool_requests::{SET, alter};

const TOPIC: &str = "jobs";
const GROUP_RESOURCE: i8 = 32;

/// Starts one broker with a single-partition topic.
async fn start() -> Result<Cluster> {
    let settings = [
        ("group.share.min.record.lock.duration.ms", "100"),
        ("group.share.max.share.sessions", "3"),
    ];
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: settings.map(|(n, v)| (n.into(), v.into())).into(),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, 1, 1).await?;
    Ok(cluster)
}

/// Initializes a share group at the earliest offset, with the additional configs `more`.
async fn init_group(cluster: &Cluster, group: &str, more: &[(&str, &str)]) -> Result<()> {
    // Find the coordinator first, as every client does.
    let coordinator = group::coordinator(cluster, group).await?;
    let mut wire = Wire::connect(coordinator.kafka).await?;
    let mut settings = vec![("share.auto.offset.reset", SET, Some("earliest"))];
    settings.extend(more.iter().map(|(name, value)| (*name, SET, Some(*value))));
    let altered = alter(&mut wire, GROUP_RESOURCE, group, &settings).await?;
    ensure!(altered.0 == 0, "{altered:?}");
    // The first fetch creates the share partition, which may take longer than a request waits.
    let leader = topics::leader_of(cluster, TOPIC, 0).await?;
    let mut first = Member::connect(cluster.broker(leader).kafka, TOPIC, group, "first").await?;
    wait::until("the share partition exists", RECOVERY_TIMEOUT, async || {
        first.fetch(Vec::new()).await.map(Some)
    })
    .await?;
    first.epoch = FINAL_EPOCH;
    let (response, _) = first.acknowledge(Vec::new()).await?;
    ensure!(response.error_code == 0, "{response:?}");
    Ok(())
}

async fn write(wire: &mut Wire, records: usize) -> Result<()> {
    let values = (0..records).map(|n| Bytes::from(format!("job {n}")));
    // Use a longer timeout than `produce` does, because a retry would append duplicate records.
    let response = wire
        .call(&request(TOPIC, 0, batch(values)?), PRODUCE_VERSION)
        .await?;
    let actual = &response.responses[0].partition_responses[0];
    ensure!(actual.error_code == 0, "{actual:?}");
    Ok(())
}

fn ensure_acquired(got: &[AcquiredRange], expected: &[AcquiredRange]) -> Result<()> {
    ensure!(got == expected, "got {got:?}, expected {expected:?}");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn each_acknowledge_type_takes_effect() -> Result<()> {
    let cluster = start().await?;
    let address = cluster.broker(1).kafka;
    let mut wire = Wire::connect(address).await?;
    init_group(&cluster, "g", &[]).await?;
    write(&mut wire, 10).await?;
    let mut ann = Member::connect(address, TOPIC, "g", "ann").await?;
    let mut ben = Member::connect(address, TOPIC, "g", "ben").await?;

    let request = ann.request(Vec::new());
    let response = ann.send(&request).await?;
    ensure!(
        response.acquisition_lock_timeout_ms == 30_000,
        "{response:?}"
    );
    ensure_acquired(&acquired_ranges(&response)?, &[(0, 9, 1)])?;
    ensure_acquired(&ben.fetch(Vec::new()).await?, &[])?;

    // Released records can be acquired again in the same request. Rejected and accepted records are
    // never redelivered.
    let done = vec![
        ack_batch(0, 3, ACCEPT),
        ack_batch(4, 5, RELEASE),
        ack_batch(6, 6, REJECT),
    ];
    ensure_acquired(&ann.fetch(done).await?, &[(4, 5, 2)])?;
    // A partition's acknowledgements are atomic: if the member no longer holds one of the records,
    // all fail.
    let (_, error) = ann
        .acknowledge(vec![ack_batch(7, 7, ACCEPT), ack_batch(3, 3, ACCEPT)])
        .await?;
    ensure!(error == ResponseError::InvalidRequest.code(), "{error}");
    let (_, error) = ann
        .acknowledge(vec![ack_batch(6, 6, ACCEPT), ack_batch(7, 7, ACCEPT)])
        .await?;
    ensure!(error == ResponseError::InvalidRecordState.code(), "{error}");
    let (response, error) = ann
        .acknowledge(vec![ack_batch(7, 7, RENEW), ack_batch(8, 8, RELEASE)])
        .await?;
    ensure!(
        (response.acquisition_lock_timeout_ms, error) == (30_000, 0),
        "{response:?}"
    );
    ensure_acquired(&ben.fetch(Vec::new()).await?, &[(8, 8, 2)])?;
    let request = ben.request(vec![ack_batch(7, 7, ACCEPT)]);
    let response = ben.send(&request).await?;
    let actual = partition(&response).map(|p| (p.error_code, p.acknowledge_error_code));
    let not_acquired = (0, ResponseError::InvalidRecordState.code());
    ensure!(actual == Some(not_acquired), "{response:?}");

    // The final request of a session applies its acknowledgements, then releases the remaining
    // acquired records.
    ann.epoch = FINAL_EPOCH;
    let (_, error) = ann.acknowledge(vec![ack_batch(4, 5, ACCEPT)]).await?;
    ensure!(error == 0, "{error}");
    ensure_acquired(&ben.fetch(Vec::new()).await?, &[(7, 7, 2), (9, 9, 1)])?;

    let (_, page) = http_get(cluster.broker(1).http, "/metrics").await?;
    for line in [
        "tidelog_share_group_lag{group=\"g\",topic=\"jobs\"} 3\n",
        "tidelog_share_group_in_flight{group=\"g\",topic=\"jobs\"} 3\n",
        "tidelog_share_group_redeliveries_total{group=\"g\",topic=\"jobs\"} 4\n",
        "tidelog_share_group_completed_total{group=\"g\",topic=\"jobs\",how=\"acknowledged\"} 6\n",
        "tidelog_share_group_completed_total{group=\"g\",topic=\"jobs\",how=\"rejected\"} 1\n",
    ] {
        ensure!(page.contains(line), "{line} in {page}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_rejected_as_in_kafka() -> Result<()> {
    let cluster = start().await?;
    let address = cluster.broker(1).kafka;
    let mut wire = Wire::connect(address).await?;
    init_group(&cluster, "g", &[]).await?;
    write(&mut wire, 10).await?;
    let mut ann = Member::connect(address, TOPIC, "g", "ann").await?;

    let good = ann.request(Vec::new());
    let next = ShareFetchRequest {
        share_session_epoch: 1,
        ..good.clone()
    };
    let no_group = ShareFetchRequest {
        group_id: None,
        ..good.clone()
    };
    let long_name = ShareFetchRequest {
        member_id: Some(text(&"m".repeat(37))),
        ..good.clone()
    };
    let renews_and_fetches = ShareFetchRequest {
        is_renew_ack: true,
        ..next.clone()
    };
    for (request, expected) in [
        (&next, ResponseError::ShareSessionNotFound),
        (&no_group, ResponseError::InvalidRequest),
        (&long_name, ResponseError::InvalidRequest),
        (&renews_and_fetches, ResponseError::InvalidRequest),
        (
            &ann.request(vec![ack_batch(0, 0, ACCEPT)]),
            ResponseError::InvalidRequest,
        ),
    ] {
        let response = ann.wire.call(request, member::VERSION).await?;
        ensure!(
            response.error_code == expected.code(),
            "{request:?} {response:?}"
        );
    }

    // Record-limit mode never acquires more records than requested, even within a batch.
    let strict = ShareFetchRequest {
        max_records: 3,
        share_acquire_mode: 1,
        ..good
    };
    ensure_acquired(&acquired_ranges(&ann.send(&strict).await?)?, &[(0, 2, 1)])?;
    let response = ann
        .wire
        .call(
            &ShareFetchRequest {
                share_session_epoch: 2,
                ..next
            },
            2,
        )
        .await?;
    let wrong_epoch = ResponseError::InvalidShareSessionEpoch.code();
    ensure!(response.error_code == wrong_epoch, "{response:?}");

    // Such an error is returned immediately the first time, and delayed after that.
    let mut other = Member::connect(address, TOPIC, "g", "other").await?;
    other.topic = Uuid::from_u128(7);
    let waits = |member: &Member| ShareFetchRequest {
        max_wait_ms: 300,
        ..member.request(Vec::new())
    };
    for at_once in [true, false] {
        let (mut request, started) = (waits(&other), Instant::now());
        if at_once {
            // The call would time out if the broker waited.
            request.max_wait_ms = i32::MAX;
        }
        let response = other.send(&request).await?;
        let actual = partition(&response).map(|p| p.error_code);
        ensure!(
            actual == Some(ResponseError::UnknownTopicId.code()),
            "{response:?}"
        );
        ensure!(at_once || started.elapsed() >= Duration::from_millis(300));
    }

    Member::connect(address, TOPIC, "g", "third")
        .await?
        .fetch(Vec::new())
        .await?;
    // That member's connection is now closed, which ends its session.
    let mut third = Member::connect(address, TOPIC, "g", "3").await?;
    wait::until("a free session slot", RECOVERY_TIMEOUT, async || {
        let request = third.request(Vec::new());
        Ok((third.send(&request).await?.error_code == 0).then_some(()))
    })
    .await?;
    let mut fourth = Member::connect(address, TOPIC, "g", "4").await?;
    let (request, started) = (waits(&fourth), Instant::now());
    let response = fourth.send(&request).await?;
    let too_many = ResponseError::ShareSessionLimitReached.code();
    ensure!(response.error_code == too_many, "{response:?}");
    ensure!(
        started.elapsed() >= Duration::from_millis(300),
        "an immediate error would make the client spin"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unacknowledged_records_are_redelivered_to_another_member() -> Result<()> {
    let cluster = start().await?;
    let address = cluster.broker(1).kafka;
    let mut wire = Wire::connect(address).await?;
    // From half the delivery limit on, fewer records are acquired at a time.
    init_group(&cluster, "g", &[("share.delivery.count.limit", "10")]).await?;
    init_group(
        &cluster,
        "short",
        &[("share.record.lock.duration.ms", "200")],
    )
    .await?;
    write(&mut wire, 2).await?;

    // A closed connection releases its records, even during a long poll.
    let mut ann = Member::connect(address, TOPIC, "g", "ann").await?;
    ensure_acquired(&ann.fetch(Vec::new()).await?, &[(0, 1, 1)])?;
    let waiting = ShareFetchRequest {
        max_wait_ms: 60_000,
        ..ann.request(Vec::new())
    };
    let (_, frame) = ann.wire.encode(&waiting, member::VERSION)?;
    ann.wire.send_frame(&frame).await?;
    let mut ben = Member::connect(address, TOPIC, "g", "ben").await?;
    ensure_acquired(&ben.fetch(Vec::new()).await?, &[])?;
    drop(ann);
    ensure_acquired(&ben.fetch_within(20_000).await?, &[(0, 1, 2)])?;

    // The same member opens a new session on another connection. Closing the first connection does
    // not end the new session.
    let mut reconnected = Member::connect(address, TOPIC, "g", "ben").await?;
    ensure_acquired(&reconnected.fetch(Vec::new()).await?, &[(0, 1, 3)])?;
    let request = ben.request(Vec::new());
    let response = ben.send(&request).await?;
    ensure!(response.error_code != 0, "{response:?}");
    drop(ben);
    // A waiting member acquires new records immediately.
    let waits = tokio::spawn(async move {
        let records = reconnected.fetch_within(20_000).await;
        (reconnected, records)
    });
    write(&mut wire, 1).await?;
    let (mut reconnected, records) = waits.await?;
    ensure_acquired(&records?, &[(2, 2, 1)])?;
    let (_, error) = reconnected
        .acknowledge(vec![ack_batch(0, 2, ACCEPT)])
        .await?;
    ensure!(error == 0, "{error}");

    // Lock expiry.
    let mut first = Member::connect(address, TOPIC, "short", "first").await?;
    ensure_acquired(&first.fetch(Vec::new()).await?, &[(0, 2, 1)])?;
    // The second member's lock must not expire before the broker has committed and sent its records.
    let longer = [("share.record.lock.duration.ms", SET, Some("30000"))];
    let altered = alter(&mut wire, GROUP_RESOURCE, "short", &longer).await?;
    ensure!(altered.0 == 0, "{altered:?}");
    let mut second = Member::connect(address, TOPIC, "short", "second").await?;
    let started = Instant::now();
    ensure_acquired(&second.fetch_within(20_000).await?, &[(0, 2, 2)])?;
    ensure!(
        started.elapsed() < Duration::from_secs(10),
        "{:?}",
        started.elapsed()
    );
    let (_, error) = first.acknowledge(vec![ack_batch(0, 0, ACCEPT)]).await?;
    ensure!(error == ResponseError::InvalidRecordState.code(), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_waiting_for_min_bytes_does_not_block_others() -> Result<()> {
    let cluster = start().await?;
    let address = cluster.broker(1).kafka;
    let mut wire = Wire::connect(address).await?;
    init_group(&cluster, "g", &[]).await?;
    let mut ann = Member::connect(address, TOPIC, "g", "ann").await?;
    // The first response includes partitions without records. Later responses omit them.
    for is_first in [true, false] {
        let request = ann.request(Vec::new());
        let response = ann.send(&request).await?;
        ensure_acquired(&acquired_ranges(&response)?, &[])?;
        ensure!(partition(&response).is_some() == is_first, "{response:?}");
    }
    let waiting = ShareFetchRequest {
        max_wait_ms: 25_000,
        min_bytes: 20_000,
        ..ann.request(Vec::new())
    };
    let started = Instant::now();
    let waits = tokio::spawn(async move { ann.send(&waiting).await });
    write(&mut wire, 1).await?;
    let mut ben = Member::connect(address, TOPIC, "g", "ben").await?;
    ensure_acquired(&ben.fetch_within(20_000).await?, &[(0, 0, 1)])?;
    let large = batch([Bytes::from(vec![7; 30_000])])?;
    produce(&mut wire, TOPIC, 0, large).await?;
    ensure_acquired(&acquired_ranges(&waits.await??)?, &[(1, 1, 1)])?;
    ensure!(
        started.elapsed() < Duration::from_secs(25),
        "the fetch waited although `min_bytes` was reached"
    );
    Ok(())
}

/// The broker could not send it the records that it would acquire.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_over_its_quota_acquires_nothing() -> Result<()> {
    let cluster = start().await?;
    let address = cluster.broker(1).kafka;
    let mut wire = Wire::connect(address).await?;
    init_group(&cluster, "g", &[]).await?;
    let value = Bytes::from(vec![7; 30_000]);
    for _ in 0..2 {
        produce(&mut wire, TOPIC, 0, batch([value.clone()])?).await?;
    }
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let entity = QuotaEntity::default().with_client_id(QuotaName::Of("tidelog-tests".to_owned()));
    let limits = |limit| [("consumer_byte_rate".to_owned(), limit)];
    admin
        .alter_quotas(&entity, &limits(Some(1e3)), false)
        .await?;
    let mut ann = Member::connect(address, TOPIC, "g", "ann").await?;
    let request = ann.request(Vec::new());
    let response = ann.send(&request).await?;
    ensure!(response.throttle_time_ms > 10_000, "{response:?}");
    ensure_acquired(&acquired_ranges(&response)?, &[(0, 0, 1)])?;
    // The same client on another connection, which is not muted.
    let mut ben = Member::connect(address, TOPIC, "g", "ben").await?;
    let request = ben.request(Vec::new());
    let response = ben.send(&request).await?;
    ensure!(response.throttle_time_ms > 10_000, "{response:?}");
    ensure_acquired(&acquired_ranges(&response)?, &[])?;
    admin.alter_quotas(&entity, &limits(None), false).await?;
    let mut third = Member::connect(address, TOPIC, "g", "third").await?;
    let got = third.fetch_within(20_000).await?;
    // The delivery count is 1, so the record was never acquired before.
    ensure_acquired(&got, &[(1, 1, 1)])
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn acquisitions_survive_a_leader_change() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    let leader = topics::leader_of(&cluster, TOPIC, 0).await?;
    let address = cluster.broker(leader).kafka;
    let mut wire = Wire::connect(address).await?;
    init_group(&cluster, "g", &[]).await?;
    write(&mut wire, 9).await?;
    let mut ann = Member::connect(address, TOPIC, "g", "ann").await?;
    let six = ShareFetchRequest {
        max_records: 6,
        share_acquire_mode: 1,
        ..ann.request(Vec::new())
    };
    ensure_acquired(&acquired_ranges(&ann.send(&six).await?)?, &[(0, 5, 1)])?;
    let (_, error) = ann.acknowledge(vec![ack_batch(0, 2, ACCEPT)]).await?;
    ensure!(error == 0, "{error}");
    let mut eve = Member::connect(address, TOPIC, "g", "eve").await?;
    ensure_acquired(&eve.fetch(Vec::new()).await?, &[(6, 8, 1)])?;

    // Other brokers respond with the leader's ID and address.
    let mut follower_sessions = Vec::new();
    for other in cluster.brokers.iter().filter(|other| other.id != leader) {
        let mut eve = Member::connect(other.kafka, TOPIC, "g", "eve").await?;
        wait::until("the leader's address", RECOVERY_TIMEOUT, async || {
            let request = eve.request(Vec::new());
            let response = eve.send(&request).await?;
            let actual = partition(&response).map(|p| (p.error_code, p.current_leader.leader_id));
            let expected = (ResponseError::NotLeaderOrFollower.code(), leader);
            ensure!(actual == Some(expected), "{response:?}");
            let ports: Vec<_> = response
                .node_endpoints
                .iter()
                .map(|node| node.port)
                .collect();
            ensure!(ports == [i32::from(address.port())], "{response:?}");
            Ok(Some(()))
        })
        .await?;
        follower_sessions.push((other.id, eve));
    }

    cluster.broker_mut(leader).kill()?;
    let what = "the new leader serves share fetches";
    let (next, mut ben, mut ann) = wait::until(what, RECOVERY_TIMEOUT, async || {
        let next = topics::leader_of(&cluster, TOPIC, 0).await?;
        ensure!(next != leader, "the killed broker is still the leader");
        let address = cluster.broker(next).kafka;
        let mut ben = Member::connect(address, TOPIC, "g", "ben").await?;
        // The records are still acquired by other members.
        ensure_acquired(&ben.fetch(Vec::new()).await?, &[])?;
        let ann = Member::connect(address, TOPIC, "g", "ann").await?;
        Ok(Some((next, ben, ann)))
    })
    .await?;
    // A new session releases the records that its member acquired from the previous leader.
    ensure_acquired(&ann.fetch(Vec::new()).await?, &[(3, 5, 2)])?;
    // So does an existing session in which the partition could not be served before.
    let eve = follower_sessions.iter_mut().find(|(id, _)| *id == next);
    let (_, eve) = eve.context("no session with the new leader")?;
    ensure_acquired(&eve.fetch(Vec::new()).await?, &[(6, 8, 2)])?;
    ensure_acquired(&ben.fetch(Vec::new()).await?, &[])
}
