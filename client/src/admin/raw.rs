//! Sends requests that the caller builds, for Tidelog's own crates. Not part of the client's API,
//! because it exposes the types of `kafka-protocol`.

use super::Admin;
use crate::boxed;
use crate::cluster::Lane;
use crate::config::ClientConfig;
use crate::connection::Connection;
use crate::error::{Error, Result};
use bytes::Bytes;
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::Request;

type FieldCheck = fn(&Bytes) -> Result<()>;

/// The broker that receives a request.
#[derive(Debug, Clone, Copy)]
pub enum Destination {
    /// Any broker that responds.
    Any,
    /// The broker with this id.
    Broker(i32),
    /// The broker's connection for long polls.
    Fetch(i32),
}

#[doc(hidden)]
impl Admin {
    /// Sends `request` once, in the highest version up to `version_max` that both sides support.
    pub async fn send_raw<R: Request + 'static>(
        &self,
        to: Destination,
        version_max: i16,
        request: &R,
    ) -> Result<R::Response> {
        let connection = self.connect_to(to).await?;
        let version = connection.version::<R>(version_max)?;
        let limit = self.cluster.config().request_timeout;
        connection.send(version, request, limit).await
    }

    /// Sends a tagged field once, in DescribeConfigs if `is_read` and otherwise in
    /// IncrementalAlterConfigs. Returns the response's field, or `None` if the broker ignored it.
    #[boxed]
    pub async fn send_tagged(
        &self,
        to: Destination,
        is_read: bool,
        tag: i32,
        field: Bytes,
    ) -> Result<Option<Bytes>> {
        let mut fields = if is_read {
            let request = DescribeConfigsRequest::default().with_unknown_tagged_field(tag, field);
            self.send_raw(to, i16::MAX, &request)
                .await?
                .unknown_tagged_fields
        } else {
            let request =
                IncrementalAlterConfigsRequest::default().with_unknown_tagged_field(tag, field);
            self.send_raw(to, i16::MAX, &request)
                .await?
                .unknown_tagged_fields
        };
        Ok(fields.remove(&tag))
    }

    /// Like [`Admin::send_tagged`] for a read, on a new connection to `address`. It needs no metadata,
    /// and so reaches a broker that is cut off from its cluster.
    #[boxed]
    pub async fn read_tagged_at(
        config: &ClientConfig,
        address: &str,
        (tag, field): (i32, Bytes),
    ) -> Result<Option<Bytes>> {
        let mut config = config.clone();
        config.bootstrap = vec![address.to_owned()];
        let config = config.checked()?;
        let connection = Connection::open(&config.bootstrap[0], &config).await?;
        let version = connection.version::<DescribeConfigsRequest>(i16::MAX)?;
        let request = DescribeConfigsRequest::default().with_unknown_tagged_field(tag, field);
        let mut response = connection
            .send(version, &request, config.request_timeout)
            .await?;
        Ok(response.unknown_tagged_fields.remove(&tag))
    }

    /// Like [`Admin::send_tagged`], to the controller. Retries after transient errors, including
    /// those that `check` finds in the field.
    #[boxed]
    pub async fn call_tagged(
        &self,
        operation: &'static str,
        is_read: bool,
        field: (i32, Bytes),
        check: FieldCheck,
    ) -> Result<Option<Bytes>> {
        let mut retry = self.cluster.retry(operation);
        loop {
            let to = self
                .cluster
                .metadata()
                .controller
                .map_or(Destination::Any, Destination::Broker);
            let sent = self
                .send_tagged(to, is_read, field.0, field.1.clone())
                .await;
            match sent.and_then(|field| field.as_ref().map_or(Ok(()), check).map(|()| field)) {
                Ok(field) => return Ok(field),
                Err(error) => retry.pause(error).await?,
            }
            self.refresh_metadata().await;
        }
    }

    #[boxed]
    async fn connect_to(&self, to: Destination) -> Result<Connection> {
        let (id, lane) = match to {
            Destination::Any => return self.cluster.any().await,
            Destination::Broker(id) => (id, Lane::Main),
            Destination::Fetch(id) => (id, Lane::Fetch),
        };
        let address = || {
            self.cluster
                .metadata()
                .brokers
                .get(&id)
                .map(|b| b.address())
        };
        let tried = address();
        let connected = self.cluster.broker(id, lane).await;
        if matches!(connected, Err(Error::Connection { .. })) {
            // The broker may be new, or have a new address.
            self.refresh_metadata().await;
            if address() != tried {
                return self.cluster.broker(id, lane).await;
            }
        }
        connected
    }
}
