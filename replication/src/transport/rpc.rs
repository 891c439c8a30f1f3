//! The interface through which the broker serves the RPCs of other brokers.

use crate::ids::BrokerId;
use bytes::Bytes;
use futures_util::future::BoxFuture;

/// Handles RPCs from other brokers and from this one. Implemented by the broker crate.
pub trait RpcHandler: Send + Sync + 'static {
    /// Called in order of arrival; must not block. The future resolves to the response.
    fn handle(&self, from: BrokerId, request: Bytes) -> BoxFuture<'static, Bytes>;
    /// Decides whether a broker with a new data directory may take part in the cluster.
    fn admit(&self, application: Application) -> BoxFuture<'static, Admission>;
}

/// The request of a broker with a new data directory.
pub struct Application {
    pub from: BrokerId,
    pub registration: Bytes,
    /// An earlier data directory of the broker must not be replaced.
    pub keeps_predecessor: bool,
}

/// A member's decision about a broker with a new data directory. Each refusal has its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    Admitted {
        generation: u64,
    },
    /// The broker would be admitted in place of an earlier directory, but has asked to keep that.
    CanReplace,
    /// The broker cannot be admitted now.
    Wait(String),
    /// A broker with this id is running on its registered data directory.
    IdInUse(String),
    /// The broker will not be admitted unless an operator acts.
    Rejected(String),
}
