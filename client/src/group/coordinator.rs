//! Finds and calls the coordinator of a group or transactional ID.

use crate::cluster::{Cluster, Lane};
use crate::connection::Connection;
use crate::error::{Error, ErrorCode, Result};
use crate::retry::Retry;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::time::Instant;

/// The first FindCoordinator version that takes a list of keys.
const FIRST_BATCHED_VERSION: i16 = 4;

/// The coordinator key type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Group,
    Transaction,
}

/// Caches the coordinator of one key. Clones share the cache.
#[derive(Debug, Clone)]
pub(crate) struct Coordinator {
    pub(crate) cluster: Cluster,
    kind: Kind,
    key: Arc<str>,
    cached: Arc<Mutex<Option<i32>>>,
}

impl Coordinator {
    pub(crate) fn new(cluster: Cluster, kind: Kind, key: &str) -> Coordinator {
        Coordinator {
            cluster,
            kind,
            key: key.into(),
            cached: Arc::default(),
        }
    }

    pub(crate) fn key(&self) -> StrBytes {
        StrBytes::from_string(self.key.to_string())
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.key
    }

    /// Returns a connection to the coordinator, looking it up first if necessary.
    pub(crate) async fn connection(&self, lane: Lane, deadline: Instant) -> Result<Connection> {
        let cached = *self.cached.lock();
        let id = match cached {
            Some(id) => id,
            None => {
                let id = self.find(deadline).await?;
                *self.cached.lock() = Some(id);
                id
            }
        };
        match self.cluster.broker(id, lane).await {
            Ok(connection) => Ok(connection),
            Err(error) => {
                self.invalidate();
                Err(error)
            }
        }
    }

    /// Clears the cached coordinator, so that the next call looks it up again.
    pub(crate) fn invalidate(&self) {
        *self.cached.lock() = None;
    }

    /// Clears the cached coordinator if the error shows that it is wrong or unreachable.
    pub(crate) fn on_error(&self, error: &Error) {
        let lost = matches!(error, Error::Connection { .. } | Error::NoBroker { .. });
        if lost || error.code().is_some_and(|code| code.is_wrong_coordinator()) {
            self.invalidate();
        }
    }

    async fn find(&self, deadline: Instant) -> Result<i32> {
        let connection = self.cluster.any().await?;
        let version = connection.version::<FindCoordinatorRequest>(i16::MAX)?;
        let mut request = FindCoordinatorRequest::default();
        if version >= FIRST_BATCHED_VERSION {
            request.coordinator_keys = vec![self.key()];
        } else {
            request.key = self.key();
        }
        if version >= 1 {
            request.key_type = match self.kind {
                Kind::Group => 0,
                Kind::Transaction => 1,
            };
        }
        let response = self.cluster.send(&connection, &request, deadline).await?;
        let operation = format!("find the coordinator of {:?}", self.key);
        let (code, message, BrokerId(id)) = match response.coordinators.first() {
            Some(found) => (found.error_code, &found.error_message, found.node_id),
            None => (
                response.error_code,
                &response.error_message,
                response.node_id,
            ),
        };
        Error::check(operation, code, message.as_deref())?;
        if !self.cluster.metadata().brokers.contains_key(&id) {
            self.cluster.refresh().await?;
        }
        Ok(id)
    }

    /// Sends a request to the coordinator and retries on retriable errors. `check` extracts the
    /// error from a response.
    ///
    /// # Errors
    /// The error from `check`, or [`Error::Timeout`] after the call timeout.
    pub(crate) async fn call<R: Request + 'static>(
        &self,
        operation: &'static str,
        version_max: i16,
        build: impl Fn(i16) -> R,
        check: impl Fn(&R::Response) -> Result<()>,
    ) -> Result<R::Response> {
        let mut retry = self.cluster.retry(operation);
        loop {
            match self.attempt(version_max, &build, &check, &retry).await {
                Ok(response) => return Ok(response),
                Err(error) => self.pause(error, &mut retry).await?,
            }
        }
    }

    /// Handles `error` and backs off before the next attempt.
    pub(crate) async fn pause(&self, error: Error, retry: &mut Retry) -> Result<()> {
        self.on_error(&error);
        // A broker that knows no coordinator may be cut off, which its metadata shows.
        let needs_refresh = matches!(error, Error::Connection { .. })
            || error.code() == Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        retry.pause(error).await?;
        if needs_refresh {
            // If this fails, the next attempt reports the error.
            let _ = self.cluster.refresh().await;
        }
        Ok(())
    }

    async fn attempt<R: Request + 'static>(
        &self,
        version_max: i16,
        build: &impl Fn(i16) -> R,
        check: &impl Fn(&R::Response) -> Result<()>,
        retry: &Retry,
    ) -> Result<R::Response> {
        let deadline = retry.deadline();
        let connection = self.connection(Lane::Main, deadline).await?;
        let version = connection.version::<R>(version_max)?;
        let left = deadline.saturating_duration_since(Instant::now());
        let limit = self.cluster.config().request_timeout.min(left);
        let response = connection.send(version, &build(version), limit).await?;
        check(&response)?;
        Ok(response)
    }
}
