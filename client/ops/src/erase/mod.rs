//! Erases the records that a search would find.
//!
//! `find` reads the topic, and turns the selection into an order of offsets. The cluster carries the order
//! out by itself, and [`Report`] says what it still waits for.

mod find;

pub use find::{Found, Selector};
pub use tidelog_proto_link::erasure::{ErasureResponse, Progress};

use crate::boxed;
use bytes::Bytes;
use prost::Message as _;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_client::{Admin, Destination, Error, ErrorCode, Result};
use tidelog_proto_link::erasure::{ErasureRequest, Step, TAG};
use tokio::time::timeout;

const OPERATION: &str = "the erasure";
/// A broker that needs longer counts as unreachable.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

fn request(step: Step, topic: &str) -> ErasureRequest {
    ErasureRequest {
        step: step.into(),
        topic: topic.to_owned(),
        ..ErasureRequest::default()
    }
}

fn rejection(code: ErrorCode, message: String) -> Error {
    Error::Broker {
        what: OPERATION.to_owned(),
        code,
        message: Some(message),
    }
}

fn read(field: Option<&Bytes>) -> Result<ErasureResponse> {
    let unsupported = || {
        let reason = "this cluster cannot erase records: it is Apache Kafka, or an earlier Tidelog";
        rejection(ErrorCode::UNSUPPORTED_VERSION, reason.to_owned())
    };
    let response = ErasureResponse::decode(field.ok_or_else(unsupported)?.clone());
    let response = response.map_err(|error| Error::Malformed {
        address: "the cluster".into(),
        reason: format!("the response to an erasure: {error}"),
    })?;
    match response.error_code {
        0 => Ok(response),
        code => Err(rejection(ErrorCode(code as i16), response.error_message)),
    }
}

/// Sends a request to the controller, and repeats it after an error that may pass.
///
/// # Errors
/// [`ErrorCode::UNSUPPORTED_VERSION`] if the cluster cannot erase records.
#[boxed]
pub async fn call(admin: &Admin, request: &ErasureRequest) -> Result<ErasureResponse> {
    let field = (TAG, request.encode_to_vec().into());
    let check = |field: &Bytes| read(Some(field)).map(drop);
    read(
        admin
            .call_tagged(OPERATION, request.step().is_read(), field, check)
            .await?
            .as_ref(),
    )
}

/// Describes the topic as an erasure sees it.
///
/// # Errors
/// Fails as an order would, for example without Delete on the topic.
pub async fn check(admin: &Admin, topic: &str) -> Result<ErasureResponse> {
    call(admin, &request(Step::Check, topic)).await
}

/// The unfinished orders of a topic.
///
/// # Errors
/// Fails without Describe on the topic.
pub async fn unfinished(admin: &Admin, topic: &str) -> Result<Vec<Progress>> {
    Ok(call(admin, &request(Step::Status, topic)).await?.unfinished)
}

/// Stores the order. From then on, the cluster erases the records.
///
/// # Errors
/// After an error that is retriable, the order may have been stored.
pub async fn order(admin: &Admin, found: &Found) -> Result<()> {
    let request = ErasureRequest {
        order: found.order.encode_to_vec().into(),
        history: found.history,
        ..request(Step::Erase, &found.order.topic)
    };
    call(admin, &request).await.map(drop)
}

/// Stops waiting for the standby with this cluster id.
///
/// # Errors
/// Fails without Alter on the cluster.
pub async fn forget_standby(admin: &Admin, cluster_id: &str) -> Result<()> {
    let request = ErasureRequest {
        standby: cluster_id.to_owned(),
        ..request(Step::ForgetStandby, "")
    };
    call(admin, &request).await.map(drop)
}

/// What each broker that responds knows of a topic's erasures.
pub type Report = BTreeMap<i32, ErasureResponse>;

/// # Errors
/// Fails if the cluster cannot be described.
#[boxed]
pub async fn report(admin: &Admin, topic: &str) -> Result<Report> {
    let field = Bytes::from(request(Step::Status, topic).encode_to_vec());
    let mut requests = Vec::new();
    for id in admin
        .describe_cluster()
        .await?
        .brokers
        .iter()
        .map(|it| it.id)
    {
        let sent = admin.send_tagged(Destination::Broker(id), true, TAG, field.clone());
        requests.push(async move {
            let field = timeout(REPORT_TIMEOUT, sent).await.ok()?.ok()?;
            Some((id, read(field.as_ref()).ok()?))
        });
    }
    let responses = futures_util::future::join_all(requests).await;
    Ok(responses.into_iter().flatten().collect())
}
