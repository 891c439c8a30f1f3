//! What a handler knows about its request.

use super::records::fetch_session::FetchSessions;
use super::table::Api;
use crate::acl::{CLUSTER, Operation, ResourceType, Right};
use crate::api_error::Refused;
use crate::broker::Broker;
use crate::connections::Connection;
use crate::escape::printable;
use crate::listeners::session::Session;
use crate::quotas::Bill;
use crate::traces::Request;
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

/// Who asks what of whom.
#[derive(Clone)]
pub struct RequestContext {
    pub broker: Arc<Broker>,
    /// The connection it came by.
    pub session: Arc<Session>,
    pub connection: Arc<Connection>,
    /// The name that the client gives itself, in every request anew.
    pub client_id: Option<StrBytes>,
    pub fetch_sessions: Arc<FetchSessions>,
    /// What is asked.
    pub api: &'static Api,
    /// What it takes of the client's quotas, where anybody has some.
    pub bill: Option<Arc<Bill>>,
    /// What traces want to know of it.
    pub trace: Option<Arc<Request>>,
}

/// Rights. Ask before looking whether a thing exists: its name may be a secret.
impl RequestContext {
    /// Whether the client may do `operation` to what is named; the audit log has what it may not.
    pub fn may(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let right = self.declared(operation, resource);
        let session = &self.session;
        let who = (&session.principal, session.peer.ip());
        let access = &self.broker.access;
        let decision = access.decide(who, operation, (resource, name));
        let audit = &self.broker.audit;
        audit.decided(session, self.api.name(), (right, name), &decision);
        decision.is_allowed
    }

    /// The same for the cluster as a whole.
    pub fn may_to_cluster(&self, operation: Operation) -> bool {
        self.may(operation, ResourceType::Cluster, CLUSTER)
    }

    /// As [`may`](Self::may), for an answer with a place for an error.
    ///
    /// # Errors
    /// Kafka's code for such a resource, and which right is missing.
    pub fn demand(
        &self,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> Result<(), Refused> {
        if self.may(operation, resource, name) {
            return Ok(());
        }
        let right = Right {
            operation,
            resource,
        };
        let (who, name) = (shortened(self.session.principal.as_text()), shortened(name));
        let message = format!("{who} may not {right} {name}.");
        Err(Refused::new(error_for(resource), message))
    }

    /// As [`demand`](Self::demand), for a topic that the client has named by its id alone. Who may
    /// not describe the topic does not learn its name from the error either.
    ///
    /// # Errors
    /// TOPIC_AUTHORIZATION_FAILED, and which right is missing.
    pub fn demand_by_id(&self, operation: Operation, topic: &str) -> Result<(), Refused> {
        let asked = self.demand(operation, ResourceType::Topic, topic);
        asked.map_err(
            |refused| match self.has(Operation::Describe, ResourceType::Topic, topic) {
                true => refused,
                false => {
                    let who = shortened(self.session.principal.as_text());
                    let message = format!("{who} may not {operation:?} this topic.");
                    Refused::new(refused.error, message)
                }
            },
        )
    }

    /// The same for the cluster as a whole.
    ///
    /// # Errors
    /// CLUSTER_AUTHORIZATION_FAILED, and which right is missing.
    pub fn demand_of_cluster(&self, operation: Operation) -> Result<(), Refused> {
        self.demand(operation, ResourceType::Cluster, CLUSTER)
    }

    /// As [`may`](Self::may), for what is only left out of an answer: nobody hears of that.
    pub fn sees(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        self.declared(operation, resource);
        self.has(operation, resource, name)
    }

    /// Whether the client may do `operation` to anything of that kind.
    pub fn may_to_any(&self, operation: Operation, resource: ResourceType) -> bool {
        let session = &self.session;
        let who = (&session.principal, session.peer.ip());
        let access = &self.broker.access;
        access.decide_for_any(who, operation, resource).is_allowed
    }

    /// What the client may do to what is named, as clients ask for it: a field with the bit of each
    /// operation set. Who may not describe the cluster is told of no operation on it, as in Kafka.
    pub fn operations(&self, resource: ResourceType, name: &str) -> i32 {
        if resource == ResourceType::Cluster && !self.has(Operation::Describe, resource, name) {
            return 0;
        }
        let all = resource.operations().iter();
        let may = all.filter(|operation| self.has(**operation, resource, name));
        may.fold(0, |field, operation| {
            field | 1 << i32::from(operation.number())
        })
    }

    fn has(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let who = (&self.session.principal, self.session.peer.ip());
        let access = &self.broker.access;
        access.decide(who, operation, (resource, name)).is_allowed
    }

    /// A right, which the table of APIs has to have for this one.
    fn declared(&self, operation: Operation, resource: ResourceType) -> Right {
        let right = Right {
            operation,
            resource,
        };
        debug_assert!(
            self.api.needs.contains(&right),
            "{} asks for {right}, which its line in the table lacks",
            self.api.name()
        );
        right
    }
}

/// A name for an error message, of which a response may have one for each partition.
fn shortened(name: &str) -> String {
    const BYTES_MAX: usize = 255;
    let mut shown = printable(&name[..name.floor_char_boundary(BYTES_MAX)]);
    if name.len().max(shown.len()) > BYTES_MAX {
        shown.truncate(shown.floor_char_boundary(BYTES_MAX));
        shown.push_str("...");
    }
    shown
}

/// What a client is told that lacks a right to such a resource.
fn error_for(resource: ResourceType) -> ResponseError {
    match resource {
        ResourceType::Topic => ResponseError::TopicAuthorizationFailed,
        ResourceType::Group => ResponseError::GroupAuthorizationFailed,
        ResourceType::TransactionalId => ResponseError::TransactionalIdAuthorizationFailed,
        ResourceType::DelegationToken | ResourceType::User => {
            ResponseError::DelegationTokenAuthorizationFailed
        }
        _ => ResponseError::ClusterAuthorizationFailed,
    }
}
