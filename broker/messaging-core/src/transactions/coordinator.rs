//! Starts and commits a broker's own transactions at their coordinator, which may be another
//! broker.

use async_recursion::async_recursion as boxed;
use kafka_protocol::error::ResponseError;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{self, PeerCall, TransactionCall, TransactionReply};
use tidelog_broker_coordinator::topic::ensure;
use tidelog_broker_coordinator::transaction::remote::{Retry, coordinator_of};
use tidelog_broker_coordinator::transaction::state::{Identity, VERSION_2};
use tidelog_broker_coordinator::transaction::{Request, Response};
use tidelog_broker_metadata::topic_name::TRANSACTION_STATE;
use tidelog_broker_services::broker::Broker;
use tokio::time::Instant;

const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a commit waits for its markers. It is final without them.
const MARKERS_WAIT: Duration = Duration::from_secs(5);

type Outcome = Result<Identity, ResponseError>;

/// Starts a new epoch of the transactional id, which aborts the transaction of an earlier epoch.
pub async fn init(broker: &Broker, id: &str, timeout_ms: i32, deadline: Instant) -> Outcome {
    let call = TransactionCall {
        id: id.to_owned(),
        timeout_ms: Some(timeout_ms),
        ..TransactionCall::default()
    };
    request(broker, call, deadline).await
}

/// Commits the transaction, and returns the identity for the next one.
pub async fn commit(broker: &Broker, id: &str, owner: Identity, deadline: Instant) -> Outcome {
    let call = TransactionCall {
        id: id.to_owned(),
        timeout_ms: None,
        producer_id: owner.0,
        producer_epoch: owner.1.into(),
    };
    request(broker, call, deadline).await
}

async fn request(broker: &Broker, call: TransactionCall, deadline: Instant) -> Outcome {
    let mut retry = Retry::until(deadline);
    loop {
        match attempt(broker, call.clone()).await {
            Err(error) if retry.after(error).await => {}
            outcome => return outcome,
        }
    }
}

async fn attempt(broker: &Broker, call: TransactionCall) -> Outcome {
    let cluster = &broker.cluster;
    let exists = ensure(cluster, TRANSACTION_STATE).await;
    exists.map_err(|_| ResponseError::CoordinatorNotAvailable)?;
    let reply = match coordinator_of(cluster, &call.id)? {
        local if local == cluster.id => Some(handle(broker, call).await),
        other => {
            (rpc::send(cluster, other, PeerCall::Transaction(call), CALL_TIMEOUT).await?)
                .transaction
        }
    };
    let reply = reply.ok_or(ResponseError::NetworkException)?;
    match ResponseError::try_from_code(reply.code as i16) {
        None => Ok((reply.producer_id, reply.producer_epoch as i16)),
        Some(error) => Err(error),
    }
}

/// Handles [`PeerCall::Transaction`].
pub async fn handle(broker: &Broker, call: TransactionCall) -> TransactionReply {
    let outcome = execute(broker, &call).await;
    if outcome.is_ok() && call.timeout_ms.is_none() {
        // A repeated commit succeeds only after all markers are written.
        let mut retry = Retry::until(Instant::now() + MARKERS_WAIT);
        while execute(broker, &call).await == Err(ResponseError::ConcurrentTransactions)
            && retry.after(ResponseError::ConcurrentTransactions).await
        {}
    }
    let (producer_id, producer_epoch) = outcome.unwrap_or_default();
    TransactionReply {
        code: outcome.err().map_or(0, |error| error.code().into()),
        producer_id,
        producer_epoch: producer_epoch.into(),
    }
}

#[boxed]
async fn execute(broker: &Broker, call: &TransactionCall) -> Outcome {
    let mut fresh_producer_id = None;
    loop {
        let id = call.id.clone();
        let request = match call.timeout_ms {
            Some(timeout_ms) => Request::Init {
                id,
                timeout_ms,
                expected: None,
                fresh_producer_id,
            },
            None => Request::End {
                id,
                owner: (call.producer_id, call.producer_epoch as i16),
                commit: true,
                version: VERSION_2,
                fresh_producer_id,
            },
        };
        match broker.transactions.call(&call.id, request).await {
            Ok(Response::Identity(outcome)) => return outcome,
            Ok(Response::NeedProducerId) => {
                let next = broker.producer_ids.next(&broker.cluster).await;
                fresh_producer_id = Some(next.map_err(|_| ResponseError::CoordinatorNotAvailable)?);
            }
            Ok(_) => return Err(ResponseError::UnknownServerError),
            Err(unavailable) => return Err(unavailable.error()),
        }
    }
}
