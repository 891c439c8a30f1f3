//! The interface through which the broker serves the RPCs of other brokers.

use crate::ids::BrokerId;
use bytes::Bytes;
use futures_util::future::BoxFuture;

/// Handles RPCs from other brokers and from this one. Implemented by the broker crate.
pub trait RpcHandler: Send + Sync + 'static {
    /// Called in order of arrival; must not block. The future resolves to the response.
    fn handle(&self, from: BrokerId, request: Bytes) -> BoxFuture<'static, Bytes>;
}
