//! Describes the balancing of replicas and leaders. Only Tidelog brokers support this.

use super::Admin;
use crate::attempt::DESCRIBE_BALANCING;
use crate::boxed;
use crate::error::{Error, ErrorCode, Result};
use bytes::Bytes;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::protocol::Decodable as _;
use tidelog_proto_kafka::cluster_balance::{self as wire, BalanceResponse, TAG};

/// The load of the brokers, and what the balancer does about it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterBalance {
    /// The setting `balance.disk.max.percent`.
    pub disk_max_percent: i32,
    /// The registered brokers, sorted by id.
    pub brokers: Vec<BrokerBalance>,
    /// The reassignments in progress.
    pub moves: Vec<BalanceMove>,
    /// The moves that would start if the balancer did not have to wait.
    pub planned: Vec<BalanceMove>,
    /// Sentences that say why something does not move.
    pub obstacles: Vec<String>,
}

/// The load of one broker, once the reassignments in progress are complete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerBalance {
    /// The broker's id.
    pub id: i32,
    /// The setting `broker.rack`.
    pub rack: Option<String>,
    /// One word, such as `up` or `cordoned`. Newer brokers may add words.
    pub state: String,
    /// The size of the data disk, if the broker has reported it.
    pub disk_total_bytes: Option<i64>,
    /// The current use of the data disk, including files that belong to no replica.
    pub disk_used_bytes: Option<i64>,
    /// The number of replicas.
    pub replicas: i32,
    /// The size of the replicas.
    pub replica_bytes: i64,
    /// The number of partitions that list this broker first.
    pub preferred_leaders: i32,
    /// The recent writes to those partitions.
    pub led_bytes_per_second: i64,
}

/// A change of one partition's replicas, or of their order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BalanceMove {
    /// `None` if the user may not describe the topic.
    pub topic: Option<String>,
    /// The index of the partition.
    pub partition: i32,
    /// The replicas before the move, with the preferred leader first.
    pub original: Vec<i32>,
    /// The replicas after the move.
    pub target: Vec<i32>,
    /// The size of the partition.
    pub bytes: i64,
    /// One word, such as `disk` or `racks`. Newer brokers may add words.
    pub reason: String,
}

fn broker_of(broker: wire::BalanceBroker) -> BrokerBalance {
    let has_disk = broker.disk_total_bytes > 0;
    BrokerBalance {
        id: broker.id,
        rack: broker.rack.map(|rack| rack.to_string()),
        state: broker.state.to_string(),
        disk_total_bytes: has_disk.then_some(broker.disk_total_bytes),
        disk_used_bytes: has_disk.then_some(broker.disk_used_bytes),
        replicas: broker.replicas,
        replica_bytes: broker.replica_bytes,
        preferred_leaders: broker.preferred_leaders,
        led_bytes_per_second: broker.led_bytes_per_second,
    }
}

fn move_of(change: wire::BalanceMove) -> BalanceMove {
    BalanceMove {
        topic: change.topic.map(|topic| topic.to_string()),
        partition: change.partition,
        original: change.original,
        target: change.target,
        bytes: change.bytes,
        reason: change.reason.to_string(),
    }
}

impl Admin {
    /// Describes the disk use and load of each broker, and the balancer's moves.
    ///
    /// # Errors
    /// [`ErrorCode::CLUSTER_AUTHORIZATION_FAILED`] without Describe on the cluster, and
    /// [`ErrorCode::UNSUPPORTED_VERSION`] if the controller cannot describe the balancing.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_balance(&self) -> Result<ClusterBalance> {
        const OPERATION: &str = DESCRIBE_BALANCING;
        let request =
            DescribeConfigsRequest::default().with_unknown_tagged_field(TAG, Bytes::new());
        let response = self.call_controller(OPERATION, &request, |connection, response| {
            let field = response.unknown_tagged_fields.get(&TAG);
            let field = field.ok_or_else(|| Error::Broker {
                what: OPERATION.to_owned(),
                code: ErrorCode::UNSUPPORTED_VERSION,
                message: Some(
                    "the controller is not Tidelog, or must be upgraded first".to_owned(),
                ),
            })?;
            let response = BalanceResponse::decode(&mut field.clone(), 0);
            let response = response.map_err(|error| Error::Malformed {
                address: connection.address().clone(),
                reason: format!("the description of the balancing: {error}"),
            })?;
            let message = response.error_message.as_deref();
            Error::check(OPERATION, response.error_code, message)?;
            Ok(response)
        });
        let response = response.await?;
        Ok(ClusterBalance {
            disk_max_percent: response.disk_max_percent,
            brokers: response.brokers.into_iter().map(broker_of).collect(),
            moves: response.moves.into_iter().map(move_of).collect(),
            planned: response.planned.into_iter().map(move_of).collect(),
            obstacles: response.obstacles.iter().map(ToString::to_string).collect(),
        })
    }
}
