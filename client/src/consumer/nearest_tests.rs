//! Tests the choice between the leader, which is broker 1, and the replica in the consumer's rack, broker 2.

use super::nearest::LEADER_TIME;
use super::*;
use crate::{ErrorCode, mock};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse, MetadataRequest};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{sleep, timeout};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Replica {
    Serves,
    Fails(ErrorCode),
    Closes,
    Hangs,
}

/// Returns one record, whose value names the broker.
fn respond(broker: i32, replica: Replica, request: &FetchRequest) -> FetchResponse {
    let topic = &request.topics[0];
    let mut batch = mock::batch(if broker == 1 { "leader" } else { "replica" }).to_vec();
    batch[..8].copy_from_slice(&topic.partitions[0].fetch_offset.to_be_bytes());
    let data = PartitionData::default().with_high_watermark(i64::MAX);
    let data = match (broker, replica) {
        (1, _) if &*request.rack_id == "near" => data.with_preferred_read_replica(2.into()),
        (2, Replica::Fails(code)) => data.with_error_code(code.0),
        _ => data.with_records(Some(batch.into())),
    };
    let topic = FetchableTopicResponse::default().with_topic_id(topic.topic_id);
    FetchResponse::default().with_responses(vec![topic.with_partitions(vec![data])])
}

/// Reads until a record comes from `source`, and checks that the offsets have no gap.
async fn read_until(consumer: &mut Consumer, next: &mut i64, source: &str) {
    let reading = async {
        loop {
            let record = consumer.next_record().await.unwrap();
            assert_eq!(record.offset, *next);
            *next += 1;
            if record.value.as_deref() == Some(source.as_bytes()) {
                return;
            }
        }
    };
    timeout(Duration::from_secs(5), reading)
        .await
        .expect(source);
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_read_only_while_the_near_replica_fails() {
    for fault in [
        Replica::Fails(ErrorCode::OFFSET_OUT_OF_RANGE),
        Replica::Fails(ErrorCode::CORRUPT_MESSAGE),
        Replica::Closes,
        Replica::Hangs,
    ] {
        let replica = Arc::new(Mutex::new(Replica::Serves));
        let shared = replica.clone();
        let client = mock::client(move |incoming| {
            let (broker, replica) = (incoming.broker, *shared.lock());
            let metadata = incoming.with(|_: MetadataRequest| mock::cluster("t", &[Some(1)]));
            metadata.or_else(|| match (broker, replica) {
                (2, Replica::Closes) => None,
                (2, Replica::Hangs) => Some(mock::never()),
                _ => incoming.with(|request| respond(broker, replica, &request)),
            })
        });
        let mut client = client.with_request_timeout(LEADER_TIME / 2);
        client.metadata_age_max = Duration::ZERO;
        let config = ConsumerConfig::default().with_rack("near");
        let mut consumer = Consumer::new(client, config).await.unwrap();
        consumer
            .assign([("t", 0, StartPosition::Offset(7))])
            .await
            .unwrap();
        let first = consumer.next_record().await.unwrap();
        assert_eq!((first.offset, first.value.unwrap()), (7, "replica".into()));

        let mut next = 8;
        *replica.lock() = fault;
        read_until(&mut consumer, &mut next, "leader").await;
        *replica.lock() = Replica::Serves;
        sleep(LEADER_TIME).await;
        read_until(&mut consumer, &mut next, "replica").await;
    }
}
