//! Lists the brokers and their API versions, and unregisters brokers.

use super::{Admin, ClusterInfo};
use crate::attempt::DESCRIBE_CLUSTER;
use crate::boxed;
use crate::cluster::Lane;
use crate::error::{Error, Result};
use crate::metadata::BrokerInfo;
use kafka_protocol::messages::{ApiKey, BrokerId, DescribeClusterRequest, UnregisterBrokerRequest};
use kafka_protocol::protocol::VersionRange;
use tidelog_values::cold::ColdSort as _;

/// The first DescribeCluster version that can include the brokers that are down (KIP-1073).
const FIRST_WITH_FENCED: i16 = 2;

/// The versions of one API that a broker supports.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ApiRange {
    /// The API key.
    pub key: i16,
    /// Kafka's name for the API, or `None` if this client does not know the key.
    pub name: Option<String>,
    /// The lowest version.
    pub min: i16,
    /// The highest version.
    pub max: i16,
}

impl Admin {
    /// Like [`Admin::describe_cluster`], and also returns the registered brokers that are down, sorted
    /// by ID. Apache Kafka reports those from version 4.0.
    ///
    /// # Errors
    /// Fails if no broker responds.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_brokers(&self) -> Result<(ClusterInfo, Vec<BrokerInfo>)> {
        let mut retry = self.cluster.retry(DESCRIBE_CLUSTER);
        let mut response = loop {
            let attempt = async {
                let connection = self.cluster.any().await?;
                let version = connection.version::<DescribeClusterRequest>(i16::MAX)?;
                let request = DescribeClusterRequest::default()
                    .with_include_fenced_brokers(version >= FIRST_WITH_FENCED);
                let deadline = retry.deadline();
                let response = self.cluster.send(&connection, &request, deadline).await?;
                let message = response.error_message.as_deref();
                Error::check(DESCRIBE_CLUSTER, response.error_code, message)?;
                Ok(response)
            };
            match attempt.await {
                Ok(response) => break response,
                Err(error) => retry.pause(error).await?,
            }
        };
        response
            .brokers
            .cold_sort_by_key(|broker| broker.broker_id.0);
        let (mut live, mut down) = (Vec::new(), Vec::new());
        for broker in response.brokers {
            let list = if broker.is_fenced {
                &mut down
            } else {
                &mut live
            };
            list.push(BrokerInfo {
                id: broker.broker_id.0,
                host: broker.host.to_string(),
                port: broker.port.try_into().unwrap_or(0),
                rack: broker.rack.map(|rack| rack.to_string()),
            });
        }
        let cluster = ClusterInfo {
            id: response.cluster_id.to_string(),
            controller: (response.controller_id.0 >= 0).then_some(response.controller_id.0),
            brokers: live,
        };
        Ok((cluster, down))
    }

    /// Lists the APIs that a broker supports, sorted by key.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn api_versions(&self, broker: i32) -> Result<Vec<ApiRange>> {
        let mut retry = self.cluster.retry("list the API versions");
        loop {
            match self.cluster.broker(broker, Lane::Main).await {
                Ok(connection) => {
                    let ranges = connection.api_ranges().into_iter();
                    let api = |(key, range): (i16, VersionRange)| ApiRange {
                        key,
                        name: ApiKey::try_from(key).ok().map(|api| format!("{api:?}")),
                        min: range.min,
                        max: range.max,
                    };
                    return Ok(ranges.map(api).collect());
                }
                Err(error) => retry.pause(error).await?,
            }
            self.refresh_metadata().await;
        }
    }

    /// Unregisters a broker that was lost or is being decommissioned. Unlike Apache Kafka, Tidelog
    /// rejects the request while the broker has replicas, shuts the broker down if it is running,
    /// and never accepts its ID again.
    ///
    /// # Errors
    /// [`ErrorCode::BROKER_ID_NOT_REGISTERED`](crate::ErrorCode) if the cluster does not know the
    /// broker. After a lost connection, this may mean that an earlier attempt succeeded.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn unregister_broker(&self, id: i32) -> Result<()> {
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        self.call_controller("unregister the broker", &request, |_, response| {
            let operation = format!("unregister broker {id}");
            Error::check(
                operation,
                response.error_code,
                response.error_message.as_deref(),
            )
        })
        .await
    }
}
