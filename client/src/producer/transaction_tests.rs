//! Tests that a transaction whose end fails or is cancelled is never committed by the next one.

use super::*;
use crate::ErrorCode;
use crate::mock::{self, MockRequest};
use bytes::BytesMut;
use futures_util::FutureExt;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, BrokerId, EndTxnRequest, EndTxnResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse,
    MetadataRequest, ProduceRequest, ProduceResponse,
};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A coordinator of transaction version 1, and a partition that counts batches.
#[derive(Debug, Default)]
struct Broker {
    open_batches: usize,
    committed_batches: usize,
    /// The error of every commit, and of every abort.
    commit_error: Option<ErrorCode>,
    abort_error: Option<ErrorCode>,
}

impl Broker {
    fn respond(&mut self, incoming: &MockRequest) -> Option<BytesMut> {
        let find = |_: FindCoordinatorRequest| {
            let found = Coordinator::default().with_node_id(BrokerId(1));
            FindCoordinatorResponse::default().with_coordinators(vec![found])
        };
        incoming
            .with(|_: MetadataRequest| mock::cluster("t", &[Some(1)]))
            .or_else(|| incoming.with(find))
            .or_else(|| {
                incoming.with(|_: InitProducerIdRequest| {
                    self.open_batches = 0;
                    InitProducerIdResponse::default()
                })
            })
            .or_else(|| {
                incoming.with(|_: AddPartitionsToTxnRequest| AddPartitionsToTxnResponse::default())
            })
            .or_else(|| incoming.with(|request| self.produce(&request)))
            .or_else(|| incoming.with(|request| self.end(&request)))
    }

    fn produce(&mut self, request: &ProduceRequest) -> ProduceResponse {
        self.open_batches += 1;
        let topic = TopicProduceResponse::default()
            .with_name(request.topic_data[0].name.clone())
            .with_partition_responses(vec![PartitionProduceResponse::default()]);
        ProduceResponse::default().with_responses(vec![topic])
    }

    fn end(&mut self, request: &EndTxnRequest) -> EndTxnResponse {
        let error = if request.committed {
            self.commit_error
        } else {
            self.abort_error
        };
        if error.is_none() {
            let batches = std::mem::take(&mut self.open_batches);
            self.committed_batches += batches * usize::from(request.committed);
        }
        EndTxnResponse::default().with_error_code(error.map_or(0, |code| code.0))
    }

    fn set_unavailable(&mut self, is_unavailable: bool) {
        let error = is_unavailable.then_some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        (self.commit_error, self.abort_error) = (error, error);
    }
}

async fn producer() -> (Producer, Arc<Mutex<Broker>>) {
    let broker = Arc::new(Mutex::new(Broker::default()));
    let shared = broker.clone();
    let client = mock::client(move |incoming| shared.lock().respond(incoming));
    let config = ProducerConfig::default().with_transactional_id("x");
    (Producer::new(client, config).await.unwrap(), broker)
}

async fn with_one_batch(producer: &Producer) -> Transaction {
    let transaction = producer.begin().await.unwrap();
    transaction
        .send(Record::new("t", "v"))
        .await
        .unwrap()
        .await
        .unwrap();
    transaction
}

#[tokio::test(start_paused = true)]
async fn the_next_transaction_does_not_commit_one_whose_end_was_cancelled_or_timed_out() {
    let (short, long) = (mock::CALL_TIMEOUT / 4, 5 * mock::CALL_TIMEOUT);
    for (commits, limit, outage) in [
        (false, short, Duration::ZERO),
        (false, short, long),
        (false, long, long),
        (true, short, Duration::ZERO),
        (true, short, long),
        (true, long, long),
    ] {
        let (producer, broker) = producer().await;
        let transaction = with_one_batch(&producer).await;
        broker.lock().set_unavailable(true);
        let end = if commits {
            transaction.commit().boxed()
        } else {
            transaction.abort().boxed()
        };
        match timeout(limit, end).await {
            Err(_) => assert_eq!(limit, short),
            Ok(Err(Error::TransactionUncertain { .. })) => assert!(commits),
            Ok(Err(Error::Timeout { .. })) => assert!(!commits),
            Ok(other) => panic!("{other:?}"),
        }
        if !outage.is_zero() {
            sleep(outage).await;
            producer.begin().await.unwrap_err();
        }
        broker.lock().set_unavailable(false);
        with_one_batch(&producer).await.commit().await.unwrap();
        assert_eq!(
            broker.lock().committed_batches,
            1,
            "{commits} {limit:?} {outage:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_the_coordinator_rejects_aborts_the_transaction() {
    const TRANSACTION_ABORTABLE: ErrorCode = ErrorCode(120);
    let (producer, broker) = producer().await;
    broker.lock().commit_error = Some(TRANSACTION_ABORTABLE);
    let error = with_one_batch(&producer).await.commit().await.unwrap_err();
    assert_eq!(error.code(), Some(TRANSACTION_ABORTABLE));
    assert_eq!(broker.lock().open_batches, 0);
    broker.lock().commit_error = None;
    with_one_batch(&producer).await.commit().await.unwrap();
    assert_eq!(broker.lock().committed_batches, 1);
}

/// The coordinator has bumped the epoch, because the transaction timed out during the outage.
#[tokio::test(start_paused = true)]
async fn a_transaction_that_timed_out_while_its_end_was_unknown_does_not_fence_the_producer() {
    let (producer, broker) = producer().await;
    let transaction = with_one_batch(&producer).await;
    broker.lock().set_unavailable(true);
    transaction.abort().await.unwrap_err();
    broker.lock().set_unavailable(false);
    broker.lock().abort_error = Some(ErrorCode::PRODUCER_FENCED);
    with_one_batch(&producer).await.commit().await.unwrap();
    assert_eq!(broker.lock().committed_batches, 1);
}
