//! The tagged field that checks the cluster ([`tidelog_proto_kafka::cluster_check`]).

use crate::api::context::RequestContext;
use crate::wire::text::text;
use bytes::Bytes;
use kafka_protocol::protocol::Encodable as _;
use std::collections::BTreeMap;
use tidelog_broker_api::stats::Finding;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_services::stats::checks;
use tidelog_proto_kafka::cluster_check::{CheckFinding, CheckResponse, RECOVERY_ONLY, TAG};

/// Returns the response's tagged field, if the request has one.
pub async fn handle(
    context: &RequestContext,
    fields: &BTreeMap<i32, Bytes>,
) -> Option<(i32, Bytes)> {
    let is_recovery_only = fields.get(&TAG)? == RECOVERY_ONLY;
    let operation = match is_recovery_only {
        true => Operation::Describe,
        false => Operation::DescribeConfigs,
    };
    let response = match context.authorize_cluster(operation) {
        Ok(()) => CheckResponse {
            findings: Box::pin(findings(context, is_recovery_only)).await,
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

async fn findings(context: &RequestContext, is_recovery_only: bool) -> Vec<CheckFinding> {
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
    let findings = match is_recovery_only {
        true => checks::status(&context.broker.stats, &is_visible).await,
        false => checks::run(&context.broker.stats, &is_visible).await,
    };
    findings.into_iter().map(encode).collect()
}
