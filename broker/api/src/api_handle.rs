//! The interface for front ends that serve an API of their own. Their requests pass no Kafka
//! handler, so they call the authorizer, the audit log and the quotas themselves.

use crate::handle::{BrokerHandle, User};
use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::time::Duration;
use tidelog_proto_kafka::acl::{Operation, ResourceType};

/// A change that a user requested, for the audit log.
#[derive(Debug, Clone, Copy)]
pub struct AuditedChange<'a> {
    pub api: &'a str,
    /// The type of the changed resource, whose name is `name`.
    pub resource: &'static str,
    pub name: &'a str,
    /// The requested change, without secrets.
    pub requested: &'a str,
    /// The reason why the change was rejected.
    pub rejection: Option<&'a str>,
}

/// The broker's controls.
pub trait ApiHandle: BrokerHandle {
    fn cluster_id(&self) -> String;

    /// Whether a listener accepts OAUTHBEARER.
    fn accepts_tokens(&self) -> bool;

    /// The user name of a bearer token that one of the listeners would accept. Failures are audited
    /// and delayed like those of [`BrokerHandle::log_in`].
    fn authenticate_token<'a>(
        &'a self,
        from: SocketAddr,
        token: &'a str,
    ) -> BoxFuture<'a, Option<String>>;

    /// Why the user's requests must be rejected for now: the ACLs may be stale, or the audit log is
    /// required and cannot be written.
    fn unavailable_reason(&self, user: &User) -> Option<&'static str>;

    /// Like [`BrokerHandle::is_authorized`] for a named resource, and records the decision in the
    /// audit log.
    fn authorize(
        &self,
        user: &User,
        api: &str,
        operation: Operation,
        resource: (ResourceType, &str),
    ) -> bool;

    fn record_change(&self, user: &User, change: &AuditedChange<'_>);

    /// Charges processor time to the user's `request_percentage`, and returns the throttle time.
    fn charge_request_time(&self, user: &User, time: Duration) -> Duration;
}
