//! Lists a broker's API versions and unregisters brokers.

use super::Admin;
use crate::boxed;
use crate::cluster::Lane;
use crate::error::{Error, Result};
use kafka_protocol::messages::{ApiKey, BrokerId, UnregisterBrokerRequest};
use kafka_protocol::protocol::VersionRange;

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
