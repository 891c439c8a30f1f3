//! The tagged field that checks the cluster ([`tidelog_proto_kafka::cluster_check`]).

use crate::acl::{Operation, ResourceType};
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::wire::text::text;
use crate::stats::checks;
use bytes::Bytes;
use kafka_protocol::protocol::Encodable as _;
use std::collections::BTreeMap;
use tidelog_broker_api::stats::Finding;
use tidelog_proto_kafka::cluster_check::{CheckFinding, CheckResponse, TAG};

/// Returns the response's tagged field, if the request has one.
pub async fn handle(
    context: &RequestContext,
    fields: &BTreeMap<i32, Bytes>,
) -> Option<(i32, Bytes)> {
    fields.get(&TAG)?;
    let response = match context.authorize_cluster(Operation::DescribeConfigs) {
        Ok(()) => CheckResponse {
            findings: Box::pin(findings(context)).await,
            ..CheckResponse::default()
        },
        Err(rejection) => CheckResponse {
            error_code: rejection.error.code(),
            error_message: Some(text(rejection.message)),
            ..CheckResponse::default()
        },
    };
    let mut encoded = Vec::new();
    response.encode(&mut encoded, 0).ok()?;
    Some((TAG, encoded.into()))
}

async fn findings(context: &RequestContext) -> Vec<CheckFinding> {
    let is_visible = |topic: &str| {
        context.is_authorized_unaudited(Operation::Describe, ResourceType::Topic, topic)
    };
    let encode = |finding: Finding| CheckFinding {
        check: text(finding.check),
        problem: text(finding.problem),
        remedy: text(finding.remedy),
        brokers: finding.brokers,
        topics: finding.topics.into_iter().map(text).collect(),
    };
    let findings = checks::run(&context.broker.stats, &is_visible).await;
    findings.into_iter().map(encode).collect()
}
