//! Lists the connections, MQTT sessions and copies of a Tidelog cluster, and reads a broker's
//! diagnostics.

use crate::boxed;
use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message as _;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_client::{Admin, ClientConfig, Destination, Error, ErrorCode, Result};
pub use tidelog_proto_inspection::{
    ClientConnection, CopyReport, InspectResponse, MqttSession, Outlook, Subject,
};
use tidelog_proto_inspection::{InspectRequest, TAG};
use tidelog_values::cold::ColdSort as _;
use tokio::time::{sleep, timeout};

const OPERATION: &str = "inspect the broker";
/// The limit for one page of a list.
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The retries of one list of sessions, which together outlast an election.
const RETRIES_MAX: usize = 8;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The connections of a cluster, as far as the user may see them.
#[derive(Debug, Default)]
pub struct Connections {
    /// By broker, and then the oldest first.
    pub found: Vec<ClientConnection>,
    /// The brokers that were not asked, because they are down.
    pub down: Vec<i32>,
    /// Why live brokers are missing from the list.
    pub gaps: Vec<String>,
}

/// Lists the connections that have `text` in their protocol, address, user, client, software or
/// queues, in any letter case.
///
/// # Errors
/// Fails if no broker responds.
#[boxed]
pub async fn connections(admin: &Admin, text: &str) -> Result<Connections> {
    let (cluster, down) = admin.describe_brokers().await?;
    let mut all = Connections {
        down: down.iter().map(|broker| broker.id).collect(),
        ..Connections::default()
    };
    let text = text.to_lowercase();
    let ids: Vec<i32> = cluster.brokers.iter().map(|broker| broker.id).collect();
    let lists = ids
        .clone()
        .into_iter()
        .map(|id| connections_of(admin, id, &text));
    for (list, id) in join_all(lists).await.into_iter().zip(ids) {
        match list {
            Ok(list) => all.found.extend(list),
            Err(error) => all.gaps.push(format!("broker {id}: {error}")),
        }
    }
    all.found
        .cold_sort_by_key(|one| (one.broker, one.connected_ms));
    Ok(all)
}

async fn connections_of(admin: &Admin, broker: i32, text: &str) -> Result<Vec<ClientConnection>> {
    let mut found = Vec::new();
    for subject in [Subject::KafkaConnections, Subject::AdapterConnections] {
        let mut next = Some(String::new());
        while let Some(from) = next {
            let page = send(
                admin,
                Destination::Broker(broker),
                request(subject, 0, &from),
            );
            let page = accepted(page.await?)?;
            found.extend(
                page.connections
                    .into_iter()
                    .filter(|one| mentions(one, text)),
            );
            next = page.next;
        }
    }
    Ok(found)
}

fn mentions(one: &ClientConnection, lowercase: &str) -> bool {
    let fields = [
        &one.protocol,
        &one.address,
        &one.user,
        &one.client,
        &one.software,
    ];
    let mut fields = fields.into_iter().chain(&one.queues);
    fields.any(|field| field.to_lowercase().contains(lowercase))
}

/// The MQTT sessions of a cluster, as far as the user may see them.
#[derive(Debug, Default)]
pub struct MqttSessions {
    /// Sorted by client id.
    pub found: Vec<MqttSession>,
    /// Why some sessions are missing, if any are.
    pub gap: Option<Error>,
}

/// Lists the MQTT sessions, whether or not their clients are connected.
///
/// # Errors
/// [`ErrorCode::UNSUPPORTED_VERSION`] if the broker cannot list them.
#[boxed]
pub async fn mqtt_sessions(admin: &Admin) -> Result<MqttSessions> {
    let mut all = MqttSessions::default();
    let (mut shard, mut shards, mut retries) = (0, 1, 0);
    let mut from = String::new();
    while shard < shards {
        let field = request(Subject::MqttSessions, shard, &from);
        let page = send(admin, Destination::Any, field).await;
        shards = page.as_ref().map_or(shards, |page| page.shards);
        let next = match page.and_then(accepted) {
            Ok(page) => {
                all.found.extend(page.sessions);
                page.next
            }
            Err(error) if !error.is_transient() => return Err(error),
            Err(_) if retries < RETRIES_MAX => {
                retries += 1;
                sleep(RETRY_DELAY).await;
                continue;
            }
            Err(error) => {
                all.gap.get_or_insert(error);
                None
            }
        };
        shard += u32::from(next.is_none());
        from = next.unwrap_or_default();
    }
    all.found.cold_sort_by(|a, b| a.client_id.cmp(&b.client_id));
    Ok(all)
}

/// The progress of the replicas that are being copied to each broker. Brokers that are down, slow or
/// too old are missing.
///
/// # Errors
/// Fails without Describe on the cluster, and if the broker that is asked is too old.
#[boxed]
pub async fn copies(admin: &Admin) -> Result<BTreeMap<i32, CopyReport>> {
    let response = send(admin, Destination::Any, request(Subject::Copies, 0, "")).await?;
    Ok(accepted(response)?.copies)
}

/// Reads one part of a debug bundle from the broker at `address`, without involving any other broker.
///
/// # Errors
/// [`ErrorCode::CLUSTER_AUTHORIZATION_FAILED`] without Alter and DescribeConfigs on the cluster.
#[boxed]
pub async fn diagnostics(
    config: &ClientConfig,
    address: &str,
    subject: Subject,
) -> Result<InspectResponse> {
    let field = (TAG, request(subject, 0, ""));
    accepted(decode(
        Admin::read_tagged_at(config, address, field).await?,
    )?)
}

fn request(subject: Subject, shard: u32, from: &str) -> Bytes {
    let request = InspectRequest {
        subject: subject.into(),
        from: from.to_owned(),
        shard,
    };
    request.encode_to_vec().into()
}

async fn send(admin: &Admin, to: Destination, field: Bytes) -> Result<InspectResponse> {
    match timeout(PAGE_TIMEOUT, admin.send_tagged(to, true, TAG, field)).await {
        Ok(field) => decode(field?),
        Err(_) => Err(rejection(
            ErrorCode::REQUEST_TIMED_OUT,
            "it does not respond",
        )),
    }
}

fn decode(field: Option<Bytes>) -> Result<InspectResponse> {
    let unsupported = "it is not Tidelog, or must be upgraded first";
    let field = field.ok_or_else(|| rejection(ErrorCode::UNSUPPORTED_VERSION, unsupported))?;
    InspectResponse::decode(field).map_err(|error| Error::Malformed {
        address: "the broker".into(),
        reason: format!("the inspection response: {error}"),
    })
}

fn accepted(response: InspectResponse) -> Result<InspectResponse> {
    match response.error_code {
        0 => Ok(response),
        code => Err(rejection(ErrorCode(code as i16), &response.error_message)),
    }
}

fn rejection(code: ErrorCode, message: &str) -> Error {
    Error::Broker {
        what: OPERATION.to_owned(),
        code,
        message: Some(message.to_owned()),
    }
}
