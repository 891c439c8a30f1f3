//! The interface through which the broker serves the RPCs of other brokers.

use crate::ids::BrokerId;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tidelog_proto_peer::peer::Admit;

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
    pub replaces: Replaces,
}

/// Which earlier data directory of its broker a new one may replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replaces {
    Nothing,
    /// One whose partitions all have other replicas.
    Redundant,
    /// Any, because an operator has consented.
    Anything,
}

impl Replaces {
    pub(super) fn of(request: &Admit) -> Replaces {
        match (request.keeps_predecessor, request.keeps_sole_replicas) {
            (true, _) => Replaces::Nothing,
            (false, true) => Replaces::Redundant,
            (false, false) => Replaces::Anything,
        }
    }
}

/// A member's decision about a broker with a new data directory. Each refusal has its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    Admitted {
        generation: u64,
    },
    /// The broker would be admitted in place of an earlier directory, but has asked to keep that.
    CanReplace {
        /// Describes the partitions that have no other replica.
        loss: Option<String>,
    },
    /// The broker cannot be admitted now.
    Wait(String),
    /// A broker with this id is running on its registered data directory.
    IdInUse(String),
    /// The broker will not be admitted unless an operator acts.
    Rejected(String),
}
