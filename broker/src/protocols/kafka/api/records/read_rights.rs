//! Authorizes the partitions of a fetch.
//!
//! A session keeps thousands of partitions over many fetches. Once a client is authorized for all
//! of them, the ACLs are evaluated again only when they or the session change.

use super::fetch_session::{Asked, FIRST_WITH_IDS, SessionFetch};
use crate::acl::{Operation, Principal, ResourceType};
use crate::protocols::kafka::api::context::RequestContext;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use std::collections::HashMap;
use std::net::IpAddr;

/// Records that a client may read all partitions of a session, under one version of the ACLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clearance {
    edition: u64,
    principal: Principal,
    address: IpAddr,
}

impl Clearance {
    pub fn new(edition: u64, principal: Principal, address: IpAddr) -> Clearance {
        Clearance {
            edition,
            principal,
            address,
        }
    }
}

/// The error of each rejected partition, by its position in the fetch.
pub type Refused = HashMap<usize, ResponseError>;

/// Checks the permissions that a fetch requires.
pub fn check(
    context: &RequestContext,
    version: i16,
    request: &FetchRequest,
    fetch: &mut SessionFetch,
) -> Refused {
    let access = &context.broker.access;
    if !access.is_on() {
        return Refused::new();
    }
    if request.replica_id.0 >= 0 || request.replica_state.replica_id.0 >= 0 {
        if context.may_to_cluster(Operation::ClusterAction) {
            return Refused::new();
        }
        let all = 0..fetch.asked.len();
        let denied = all.map(|place| (place, ResponseError::TopicAuthorizationFailed));
        return denied.collect();
    }
    let session = &context.session;
    let (principal, address) = (session.principal.clone(), session.peer.ip());
    let clearance = Clearance::new(access.edition(), principal, address);
    if fetch.clearance.as_ref() == Some(&clearance) {
        return Refused::new();
    }
    let image = context.broker.cluster.metadata.load();
    let name_of = |asked: &Asked| match version {
        FIRST_WITH_IDS.. => {
            let topic = image.topic_by_id(asked.topic_id);
            topic.map(|topic| topic.name.clone())
        }
        _ => Some(asked.topic.to_string()),
    };
    let may = |name: &str| context.may(Operation::Read, ResourceType::Topic, name);
    let refused = refused(&fetch.asked, name_of, may);
    fetch.clearance = refused.is_empty().then_some(clearance);
    refused
}

/// Authorizes each topic once. An unknown topic id is rejected too, because the topic could appear
/// between this check and the read.
fn refused(
    asked: &[Asked],
    name_of: impl Fn(&Asked) -> Option<String>,
    may: impl Fn(&str) -> bool,
) -> Refused {
    let mut topics = HashMap::new();
    let each = asked.iter().enumerate();
    let refused = each.filter_map(|(place, asked)| {
        let topic = (&asked.topic, asked.topic_id);
        let outcome = topics.entry(topic).or_insert_with(|| match name_of(asked) {
            None => Some(ResponseError::UnknownTopicId),
            Some(name) => (!may(&name)).then_some(ResponseError::TopicAuthorizationFailed),
        });
        outcome.map(|error| (place, error))
    });
    refused.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
    use std::cell::RefCell;

    #[test]
    fn each_topic_is_asked_for_once_and_fails_alone() {
        let request = FetchRequest::default().with_topics(
            ["open", "secret", "open", "", "secret"]
                .map(|name| {
                    let partitions = [0, 1].map(|p| FetchPartition::default().with_partition(p));
                    FetchTopic::default()
                        .with_topic(TopicName(name.into()))
                        .with_partitions(partitions.to_vec())
                })
                .to_vec(),
        );
        let asked: Vec<Asked> = super::super::fetch_session::asked(&request).collect();
        let questions = RefCell::new(Vec::new());
        let may = |name: &str| {
            questions.borrow_mut().push(name.to_owned());
            name == "open"
        };
        let name_of = |asked: &Asked| Some(asked.topic.to_string()).filter(|name| !name.is_empty());
        let refused = refused(&asked, name_of, may);
        let (denied, unknown) = (
            ResponseError::TopicAuthorizationFailed,
            ResponseError::UnknownTopicId,
        );
        let expected = [
            (2, denied),
            (3, denied),
            (6, unknown),
            (7, unknown),
            (8, denied),
            (9, denied),
        ];
        assert_eq!(refused, HashMap::from(expected));
        assert_eq!(questions.into_inner(), ["open", "secret"]);
    }
}
