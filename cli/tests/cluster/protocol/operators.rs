//! Admin requests: reassignments, the metadata quorum, features, telemetry and ACLs.

use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;

use super::calls::{MISSING, TOPIC, code, ensure_codes};

pub async fn call(wire: &mut Wire, api: ApiKey, version: i16) -> Result<()> {
    match api {
        ApiKey::AlterPartitionReassignments => alter_reassignments(wire, version).await,
        ApiKey::ListPartitionReassignments => list_reassignments(wire, version).await,
        ApiKey::DescribeQuorum => describe_quorum(wire, version).await,
        ApiKey::UnregisterBroker => unregister_broker(wire, version).await,
        ApiKey::UpdateFeatures => update_features(wire, version).await,
        ApiKey::GetTelemetrySubscriptions => subscriptions(wire, version).await,
        ApiKey::PushTelemetry => push_telemetry(wire, version).await,
        ApiKey::DescribeAcls | ApiKey::CreateAcls | ApiKey::DeleteAcls => {
            acls(wire, api, version).await
        }
        other => super::groups::call(wire, other, version).await,
    }
}

/// Expects the behaviour of Kafka without an authorizer: each change is rejected individually.
async fn acls(wire: &mut Wire, api: ApiKey, version: i16) -> Result<()> {
    const ANY: i8 = 1;
    const ALLOW: i8 = 3;
    const LITERAL: i8 = 3;
    const READ: i8 = 3;
    const TOPICS: i8 = 2;
    let disabled = code(ResponseError::SecurityDisabled);
    let (codes, messages): (Vec<i16>, Vec<_>) = match api {
        ApiKey::DescribeAcls => {
            let request = DescribeAclsRequest::default()
                .with_resource_type_filter(ANY)
                .with_resource_name_filter(None)
                .with_pattern_type_filter(ANY)
                .with_principal_filter(None)
                .with_host_filter(None)
                .with_operation(ANY)
                .with_permission_type(ANY);
            let response = wire.call(&request, version).await?;
            ensure!(response.resources.is_empty(), "{response:?}");
            [(response.error_code, response.error_message)]
                .into_iter()
                .unzip()
        }
        ApiKey::CreateAcls => {
            let text = StrBytes::from_static_str;
            let acl = AclCreation::default()
                .with_resource_type(TOPICS)
                .with_resource_name(text(TOPIC))
                .with_resource_pattern_type(LITERAL)
                .with_principal(text("User:alice"))
                .with_host(text("*"))
                .with_operation(READ)
                .with_permission_type(ALLOW);
            let request = CreateAclsRequest::default().with_creations(vec![acl.clone(), acl]);
            let response = wire.call(&request, version).await?;
            let results = response.results.into_iter();
            results.map(|r| (r.error_code, r.error_message)).unzip()
        }
        _ => {
            let filter = DeleteAclsFilter::default()
                .with_resource_type_filter(TOPICS)
                .with_resource_name_filter(None)
                .with_pattern_type_filter(LITERAL)
                .with_principal_filter(None)
                .with_host_filter(None)
                .with_operation(READ)
                .with_permission_type(ALLOW);
            let request = DeleteAclsRequest::default().with_filters(vec![filter.clone(), filter]);
            let response = wire.call(&request, version).await?;
            let results = response.filter_results.into_iter();
            results.map(|r| (r.error_code, r.error_message)).unzip()
        }
    };
    let expected = if api == ApiKey::DescribeAcls { 1 } else { 2 };
    ensure_codes(codes, &vec![disabled; expected])?;
    let names_authorizer = |message: &Option<StrBytes>| {
        let message = message.as_deref();
        message.is_some_and(|m| m.starts_with("No Authorizer is configured"))
    };
    ensure!(messages.iter().all(names_authorizer), "{messages:?}");
    Ok(())
}

async fn alter_reassignments(wire: &mut Wire, version: i16) -> Result<()> {
    let partition = |index, target: Option<&[i32]>| {
        let nodes = target.map(|t| t.iter().copied().map(BrokerId).collect());
        ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(nodes)
    };
    let topic = |name: &str, partitions| {
        ReassignableTopic::default()
            .with_name(topic_name(name))
            .with_partitions(partitions)
    };
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(vec![
            topic(
                TOPIC,
                vec![
                    partition(0, Some(&[1])),
                    partition(0, None),
                    partition(1, Some(&[99])),
                    partition(1, Some(&[])),
                    partition(9, Some(&[1])),
                ],
            ),
            topic(MISSING, vec![partition(0, None)]),
        ]);
    let response = wire.call(&request, version).await?;
    ensure!(response.error_code == 0, "{response:?}");
    let results = response.responses.iter().flat_map(|t| &t.partitions);
    let invalid = code(ResponseError::InvalidReplicaAssignment);
    let unknown = code(ResponseError::UnknownTopicOrPartition);
    ensure_codes(
        results.map(|p| p.error_code),
        &[
            0,
            code(ResponseError::NoReassignmentInProgress),
            invalid,
            invalid,
            unknown,
            unknown,
        ],
    )
}

async fn list_reassignments(wire: &mut Wire, version: i16) -> Result<()> {
    let named = ListPartitionReassignmentsTopics::default()
        .with_name(topic_name(TOPIC))
        .with_partition_indexes(vec![0, 9]);
    for topics in [None, Some(vec![named])] {
        let request = ListPartitionReassignmentsRequest::default()
            .with_timeout_ms(30_000)
            .with_topics(topics);
        let response = wire.call(&request, version).await?;
        ensure!(
            response.error_code == 0 && response.topics.is_empty(),
            "{response:?}"
        );
    }
    Ok(())
}

async fn describe_quorum(wire: &mut Wire, version: i16) -> Result<()> {
    let requested = TopicData::default()
        .with_topic_name(topic_name("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![requested]);
    let response = wire.call(&request, version).await?;
    ensure!(response.error_code == 0, "{response:?}");
    let partitions: Vec<_> = response.topics.iter().flat_map(|t| &t.partitions).collect();
    ensure_codes(partitions.iter().map(|p| p.error_code), &[0])?;
    ensure!(partitions[0].leader_id.0 == 1 && partitions[0].current_voters.len() == 1);
    Ok(())
}

/// Covers a known feature, an unknown feature, a downgrade and an empty request.
async fn update_features(wire: &mut Wire, version: i16) -> Result<()> {
    let update = |name: &str, level| {
        FeatureUpdateKey::default()
            .with_feature(StrBytes::from_string(name.to_owned()))
            .with_max_version_level(level)
            .with_upgrade_type(1)
    };
    let rejected = code(ResponseError::InvalidUpdateVersion);
    for (updates, expected) in [
        (vec![update("group.version", 1)], 0),
        (
            vec![update("group.version", 1), update("none", 1)],
            rejected,
        ),
        (vec![update("group.version", 0)], rejected),
        (vec![], code(ResponseError::InvalidRequest)),
    ] {
        let names: Vec<_> = updates.iter().map(|u| u.feature.clone()).collect();
        let request = UpdateFeaturesRequest::default()
            .with_timeout_ms(10_000)
            .with_feature_updates(updates);
        let response = wire.call(&request, version).await?;
        ensure!(response.error_code == expected, "{response:?}");
        ensure!(
            response.error_message.is_some() == (expected != 0),
            "{response:?}"
        );
        let results = response.results.iter();
        let expected = if version < 2 && expected == 0 {
            names
        } else {
            Vec::new()
        };
        ensure!(results.clone().all(|r| r.error_code == 0));
        ensure!(
            results.map(|r| r.feature.clone()).eq(expected),
            "{response:?}"
        );
    }
    Ok(())
}

/// A new client is assigned a client instance ID.
async fn subscriptions(wire: &mut Wire, version: i16) -> Result<()> {
    let request = GetTelemetrySubscriptionsRequest::default();
    let response = wire.call(&request, version).await?;
    ensure_codes([response.error_code], &[0])?;
    ensure!(!response.client_instance_id.is_nil(), "{response:?}");
    Ok(())
}

/// Pushes without a client instance ID, then for an unknown subscription.
async fn push_telemetry(wire: &mut Wire, version: i16) -> Result<()> {
    let request = PushTelemetryRequest::default();
    let response = wire.call(&request, version).await?;
    ensure_codes(
        [response.error_code],
        &[code(ResponseError::InvalidRequest)],
    )?;
    let request = request.with_client_instance_id(uuid::Uuid::from_u128(77));
    let response = wire.call(&request, version).await?;
    ensure_codes(
        [response.error_code],
        &[code(ResponseError::UnknownSubscriptionId)],
    )
}

/// Neither an unknown broker nor the only broker can be unregistered.
async fn unregister_broker(wire: &mut Wire, version: i16) -> Result<()> {
    for (id, expected) in [
        (77, ResponseError::BrokerIdNotRegistered),
        (1, ResponseError::InvalidRequest),
    ] {
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        let response = wire.call(&request, version).await?;
        ensure!(response.error_code == code(expected), "{response:?}");
    }
    Ok(())
}
