//! The interface through which the broker serves the RPCs of other brokers.

use crate::ids::BrokerId;
use bytes::Bytes;
use futures_util::future::BoxFuture;

/// Answers the calls of other brokers, and of this one to itself; implemented by the broker crate.
pub trait Calls: Send + Sync + 'static {
    /// Called in the order of arrival; must not wait. The future is the reply.
    fn handle(&self, from: BrokerId, request: Bytes) -> BoxFuture<'static, Bytes>;
}
