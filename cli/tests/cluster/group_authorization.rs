//! Authorization of group, config, cluster and ACL requests.

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_configs_request::AlterConfigsResource as Replaced;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use tidelog_client::{
    AclBinding, AclBindingFilter, NameFilter, NamePattern, NewTopic, Operation, ResourceType,
};
use tidelog_proto_kafka::{StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest};
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;
use tidelog_tests::{group, wait};

use super::RECOVERY_TIMEOUT;
use super::protocol::share_groups::{all_offsets_request, member, reset_request};
use super::protocol::streams_groups::join_request_for;
use super::secured::{AclCase, SecuredCluster, allow, allow_to_cluster};

const OPEN: &str = "open";
const SECRET: &str = "secret";
const GROUP: &str = "g";
/// A group that does not exist.
const UNKNOWN: &str = "unknown";

const TOPIC_DENIED: ResponseError = ResponseError::TopicAuthorizationFailed;
const GROUP_DENIED: ResponseError = ResponseError::GroupAuthorizationFailed;
const CLUSTER_DENIED: ResponseError = ResponseError::ClusterAuthorizationFailed;
const TRANSACTION_DENIED: ResponseError = ResponseError::TransactionalIdAuthorizationFailed;

/// Kafka's config resource types (`ConfigResource.Type`).
const TOPICS: i8 = 2;
const BROKERS: i8 = 4;
const LOGGERS: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUPS: i8 = 32;

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

fn group_id(group: &'static str) -> GroupId {
    GroupId(text(group))
}

fn topic(operation: Operation) -> AclBinding {
    allow(operation, ResourceType::Topic, SECRET)
}

fn group(operation: Operation) -> AclBinding {
    allow(operation, ResourceType::Group, GROUP)
}

/// Builds a non-member commit of one offset per topic.
fn commit(topics: &[&str]) -> OffsetCommitRequest {
    let topics = topics.iter().map(|topic| {
        OffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![OffsetCommitRequestPartition::default()])
    });
    OffsetCommitRequest::default()
        .with_group_id(group_id(GROUP))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics.collect())
}

fn fetch(topics: Option<&[&str]>) -> OffsetFetchRequest {
    let topics = topics.map(|topics| {
        let topics = topics.iter().map(|topic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic_name(topic))
                .with_partition_indexes(vec![0])
        });
        topics.collect()
    });
    OffsetFetchRequest::default().with_groups(vec![
        OffsetFetchRequestGroup::default()
            .with_group_id(group_id(GROUP))
            .with_topics(topics),
    ])
}

fn offsets() -> Vec<AclCase> {
    let find = FindCoordinatorRequest::default().with_key(text(GROUP));
    let find_several = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(GROUP)]);
    let find_transaction = find_several.clone().with_key_type(1);
    let found = |r: &FindCoordinatorResponse| r.coordinators[0].error_code;
    let transaction = allow(Operation::Describe, ResourceType::TransactionalId, GROUP);
    let committed = |r: &OffsetCommitResponse| r.topics[0].partitions[0].error_code;
    // A response with a group-level error has no topic entries.
    let fetched = |r: &OffsetFetchResponse| {
        let topic = r.groups[0].topics.first();
        topic.map_or(r.groups[0].error_code, |t| t.partitions[0].error_code)
    };
    let fetch_one = OffsetFetchRequest::default()
        .with_group_id(group_id(GROUP))
        .with_topics(Some(vec![
            OffsetFetchRequestTopic::default()
                .with_name(topic_name(SECRET))
                .with_partition_indexes(vec![0]),
        ]));
    let delete = OffsetDeleteRequest::default()
        .with_group_id(group_id(GROUP))
        .with_topics(vec![
            OffsetDeleteRequestTopic::default()
                .with_name(topic_name(SECRET))
                .with_partitions(vec![OffsetDeleteRequestPartition::default()]),
        ]);
    let deleted = |r: &OffsetDeleteResponse| {
        let topic = r.topics.first();
        topic.map_or(r.error_code, |t| t.partitions[0].error_code)
    };
    let (read, describe) = (Operation::Read, Operation::Describe);
    vec![
        AclCase::new((find, 3), group(describe), GROUP_DENIED, |r| r.error_code),
        AclCase::new((find_several, 4), group(describe), GROUP_DENIED, found),
        AclCase::new(
            (find_transaction, 4),
            transaction,
            TRANSACTION_DENIED,
            found,
        ),
        AclCase::new((commit(&[SECRET]), 8), group(read), GROUP_DENIED, committed)
            .with_acls([topic(read)]),
        AclCase::new((commit(&[SECRET]), 8), topic(read), TOPIC_DENIED, committed)
            .with_acls([group(read)]),
        AclCase::new(
            (fetch(Some(&[SECRET])), 8),
            group(describe),
            GROUP_DENIED,
            fetched,
        )
        .with_acls([topic(describe)]),
        AclCase::new(
            (fetch(Some(&[SECRET])), 8),
            topic(describe),
            TOPIC_DENIED,
            fetched,
        )
        .with_acls([group(describe)]),
        // Version 1 has no top-level error code.
        AclCase::new((fetch_one.clone(), 1), group(describe), GROUP_DENIED, |r| {
            r.topics[0].partitions[0].error_code
        })
        .with_acls([topic(describe)]),
        AclCase::new((fetch_one, 7), group(describe), GROUP_DENIED, |r| {
            r.error_code
        })
        .with_acls([topic(describe)]),
        AclCase::new(
            (delete.clone(), 0),
            group(Operation::Delete),
            GROUP_DENIED,
            deleted,
        )
        .with_acls([topic(read)]),
        AclCase::new((delete, 0), topic(read), TOPIC_DENIED, deleted)
            .with_acls([group(Operation::Delete)]),
    ]
}

/// The requests name unknown members, so they have no effect when authorized.
fn groups() -> Vec<AclCase> {
    let read = || allow(Operation::Read, ResourceType::Group, UNKNOWN);
    let describe = || allow(Operation::Describe, ResourceType::Group, UNKNOWN);
    let join = JoinGroupRequest::default()
        .with_group_id(group_id(UNKNOWN))
        .with_member_id(text("gone"))
        .with_session_timeout_ms(10_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![
            JoinGroupRequestProtocol::default().with_name(text("range")),
        ]);
    let sync = SyncGroupRequest::default()
        .with_group_id(group_id(UNKNOWN))
        .with_member_id(text("gone"));
    let heartbeat = HeartbeatRequest::default()
        .with_group_id(group_id(UNKNOWN))
        .with_member_id(text("gone"));
    let leave = LeaveGroupRequest::default()
        .with_group_id(group_id(UNKNOWN))
        .with_members(vec![MemberIdentity::default().with_member_id(text("gone"))]);
    let described = DescribeGroupsRequest::default().with_groups(vec![group_id(UNKNOWN)]);
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group_id(UNKNOWN)]);
    let consumer = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group_id(UNKNOWN))
        .with_member_id(text("gone"))
        .with_member_epoch(5)
        .with_subscribed_topic_names(Some(vec![topic_name(SECRET)]));
    let heartbeat_code = |r: &ConsumerGroupHeartbeatResponse| r.error_code;
    let consumers = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(UNKNOWN)]);
    let streams = StreamsGroupHeartbeatRequest {
        member_epoch: 5,
        ..join_request_for(UNKNOWN, "gone", SECRET)
    };
    let changelog = allow(
        Operation::Describe,
        ResourceType::Topic,
        "unknown-state-changelog",
    );
    let streams_groups = StreamsGroupDescribeRequest {
        group_ids: vec![text(UNKNOWN)],
        ..StreamsGroupDescribeRequest::default()
    };
    let share = member(UNKNOWN, "gone", 0, SECRET).with_member_epoch(5);
    let shares = ShareGroupDescribeRequest::default().with_group_ids(vec![group_id(UNKNOWN)]);
    let delete_offsets = DeleteShareGroupOffsetsRequest::default().with_group_id(group_id(UNKNOWN));
    vec![
        AclCase::new((join, 5), read(), GROUP_DENIED, |r| r.error_code),
        AclCase::new((sync, 4), read(), GROUP_DENIED, |r| r.error_code),
        AclCase::new((heartbeat, 4), read(), GROUP_DENIED, |r| r.error_code),
        AclCase::new((leave, 4), read(), GROUP_DENIED, |r| r.error_code),
        AclCase::new((described, 5), describe(), GROUP_DENIED, |r| {
            r.groups[0].error_code
        }),
        AclCase::new(
            (delete, 2),
            allow(Operation::Delete, ResourceType::Group, UNKNOWN),
            GROUP_DENIED,
            |r| r.results[0].error_code,
        ),
        AclCase::new((consumer.clone(), 0), read(), GROUP_DENIED, heartbeat_code)
            .with_acls([topic(Operation::Describe)]),
        AclCase::new(
            (consumer, 0),
            topic(Operation::Describe),
            TOPIC_DENIED,
            heartbeat_code,
        )
        .with_acls([read()]),
        AclCase::new((consumers, 0), describe(), GROUP_DENIED, |r| {
            r.groups[0].error_code
        }),
        AclCase::new((streams.clone(), 0), read(), GROUP_DENIED, |r| r.error_code)
            .with_acls([topic(Operation::Describe), changelog.clone()]),
        AclCase::new(
            (streams, 0),
            topic(Operation::Describe),
            TOPIC_DENIED,
            |r| r.error_code,
        )
        .with_acls([read(), changelog]),
        AclCase::new((streams_groups, 0), describe(), GROUP_DENIED, |r| {
            r.groups[0].error_code
        }),
        AclCase::new((share.clone(), 1), read(), GROUP_DENIED, |r| r.error_code)
            .with_acls([topic(Operation::Describe)]),
        AclCase::new((share, 1), topic(Operation::Describe), TOPIC_DENIED, |r| {
            r.error_code
        })
        .with_acls([read()]),
        AclCase::new((shares, 1), describe(), GROUP_DENIED, |r| {
            r.groups[0].error_code
        }),
        AclCase::new(
            (all_offsets_request(UNKNOWN), 1),
            describe(),
            GROUP_DENIED,
            |r| r.groups[0].error_code,
        ),
        AclCase::new(
            (reset_request(UNKNOWN, SECRET, &[9], 0), 0),
            read(),
            GROUP_DENIED,
            |r| r.error_code,
        ),
        AclCase::new(
            (reset_request(UNKNOWN, SECRET, &[9], 0), 0),
            topic(Operation::Read),
            TOPIC_DENIED,
            |r| r.responses[0].partitions[0].error_code,
        )
        .with_acls([read()]),
        AclCase::new(
            (delete_offsets, 0),
            allow(Operation::Delete, ResourceType::Group, UNKNOWN),
            GROUP_DENIED,
            |r| r.error_code,
        ),
    ]
}

fn configs() -> Vec<AclCase> {
    let resources = [
        (TOPICS, SECRET, TOPIC_DENIED),
        (GROUPS, GROUP, GROUP_DENIED),
        (BROKERS, "1", CLUSTER_DENIED),
        (LOGGERS, "1", CLUSTER_DENIED),
        (CLIENT_METRICS, "m", CLUSTER_DENIED),
    ];
    let each = resources.into_iter().flat_map(|(kind, name, denied)| {
        let acl_for = |operation| match kind {
            TOPICS => topic(operation),
            GROUPS => group(operation),
            _ => allow_to_cluster(operation),
        };
        let describe = DescribeConfigsRequest::default().with_resources(vec![
            DescribeConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(text(name)),
        ]);
        let change = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![
                AlterConfigsResource::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(name)),
            ])
            .with_validate_only(true);
        let replace = AlterConfigsRequest::default()
            .with_resources(vec![
                Replaced::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(name)),
            ])
            .with_validate_only(true);
        let alter = || acl_for(Operation::AlterConfigs);
        let rows = [
            AclCase::new(
                (describe, 4),
                acl_for(Operation::DescribeConfigs),
                denied,
                |r| r.results[0].error_code,
            ),
            AclCase::new((change, 1), alter(), denied, |r| r.responses[0].error_code),
            AclCase::new((replace, 2), alter(), denied, |r| r.responses[0].error_code),
        ];
        // AlterConfigs does not support loggers, regardless of permissions.
        rows.into_iter().take(if kind == LOGGERS { 2 } else { 3 })
    });
    let list = ListConfigResourcesRequest::default();
    let list = AclCase::new(
        (list, 1),
        allow_to_cluster(Operation::DescribeConfigs),
        CLUSTER_DENIED,
        |r| r.error_code,
    );
    each.chain([list]).collect()
}

fn cluster() -> Vec<AclCase> {
    let describe = || allow_to_cluster(Operation::Describe);
    let alter = || allow_to_cluster(Operation::Alter);
    let log_dirs = DescribeLogDirsRequest::default().with_topics(None);
    let quorum = DescribeQuorumRequest::default();
    let unregister = UnregisterBrokerRequest::default().with_broker_id(BrokerId(99));
    let upgrade = UpdateFeaturesRequest::default()
        .with_feature_updates(vec![
            FeatureUpdateKey::default().with_feature(text("no.such.feature")),
        ])
        .with_validate_only(true);
    // Both requests are invalid, so they have no effect when authorized.
    let create = CreateAclsRequest::default().with_creations(vec![AclCreation::default()]);
    let delete = DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default()]);
    let find = DescribeAclsRequest::default();
    vec![
        AclCase::new((log_dirs, 4), describe(), CLUSTER_DENIED, |r| r.error_code),
        AclCase::new((quorum, 1), describe(), CLUSTER_DENIED, |r| r.error_code),
        AclCase::new((unregister, 0), alter(), CLUSTER_DENIED, |r| r.error_code),
        AclCase::new((upgrade, 1), alter(), CLUSTER_DENIED, |r| r.error_code),
        AclCase::new((find, 2), describe(), CLUSTER_DENIED, |r| r.error_code),
        AclCase::new((create, 2), alter(), CLUSTER_DENIED, |r| {
            r.results[0].error_code
        }),
        AclCase::new((delete, 2), alter(), CLUSTER_DENIED, |r| {
            r.filter_results[0].error_code
        }),
    ]
}

/// Offset requests reject or omit only the unauthorized topic, and ListGroups omits unauthorized
/// groups.
async fn unauthorized_resources_are_rejected_or_omitted(secured: &SecuredCluster) -> Result<()> {
    let denied = TOPIC_DENIED.code();
    let acls = [
        group(Operation::Read),
        allow(Operation::Read, ResourceType::Topic, OPEN),
        topic(Operation::Read),
    ];
    secured.root.create_acls(&acls).await?;
    let mut wire = Wire::connect(secured.plaintext_address()).await?;
    let mut committed = async |expected: [i16; 2]| {
        wait::until(&format!("{expected:?}"), RECOVERY_TIMEOUT, async || {
            let response = wire.call(&commit(&[OPEN, SECRET]), 8).await?;
            let actual = response.topics.iter().map(|t| t.partitions[0].error_code);
            let actual: Vec<i16> = actual.collect();
            ensure!(actual == expected, "error codes are {actual:?}");
            Ok(Some(()))
        })
        .await
    };
    committed([0, 0]).await?;
    secured.delete_acls(&acls[2..]).await?;
    committed([0, denied]).await?;

    for (requested, expected) in [
        (Some(&[OPEN, SECRET][..]), vec![(OPEN, 0), (SECRET, denied)]),
        (None, vec![(OPEN, 0)]),
    ] {
        let response = wire.call(&fetch(requested), 8).await?;
        let actual = response.groups[0].topics.iter();
        let actual = actual.map(|t| (t.name.as_str(), t.partitions[0].error_code));
        let actual: Vec<_> = actual.collect();
        ensure!(actual == expected, "{actual:?} for {requested:?}");
    }

    let list = ListGroupsRequest::default();
    let listed = group::list(&mut wire, &list, 4).await?;
    let names: Vec<&str> = listed.iter().map(|g| g.group_id.as_str()).collect();
    ensure!(names == [GROUP], "{names:?}");
    secured.delete_acls(&acls[..2]).await?;
    let is_hidden = async || {
        let listed = Wire::connect(secured.plaintext_address())
            .await?
            .call(&list, 4)
            .await?;
        ensure!(listed.error_code == 0, "error {}", listed.error_code);
        Ok(listed.groups.is_empty().then_some(()))
    };
    wait::until("no groups", RECOVERY_TIMEOUT, is_hidden).await
}

/// Describing a group also requires Describe permission on all topics that it consumes.
async fn describing_a_group_requires_access_to_its_topics(secured: &SecuredCluster) -> Result<()> {
    let acls = [
        allow(Operation::Read, ResourceType::Group, "members"),
        topic(Operation::Describe),
    ];
    secured.root.create_acls(&acls).await?;
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group_id("members"))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(10_000)
        .with_subscribed_topic_names(Some(vec![topic_name(SECRET)]))
        .with_topic_partitions(Some(Vec::new()));
    let mut wire = Wire::connect(secured.plaintext_address()).await?;
    wait::until("a member", RECOVERY_TIMEOUT, async || {
        let joined = wire.call(&join, 1).await?;
        let assigned = joined.assignment.as_ref();
        ensure!(joined.error_code == 0, "{joined:?}");
        Ok(assigned
            .is_some_and(|a| !a.topic_partitions.is_empty())
            .then_some(()))
    })
    .await?;
    let describe =
        ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id("members")]);
    let described = wire.call(&describe, 0).await?;
    let seen = described
        .groups
        .first()
        .context("no group in the response")?;
    ensure!(seen.error_code == 0 && seen.members.len() == 1, "{seen:?}");
    secured.delete_acls(&acls[1..]).await?;
    wait::until("the group to be hidden", RECOVERY_TIMEOUT, async || {
        let described = wire.call(&describe, 0).await?;
        let seen = described
            .groups
            .first()
            .context("no group in the response")?;
        ensure!(seen.error_code == TOPIC_DENIED.code(), "{seen:?}");
        ensure!(seen.members.is_empty(), "{seen:?}");
        Ok(Some(()))
    })
    .await?;
    secured.delete_acls(&acls[..1]).await
}

/// A Kafka Streams application needs internal topics. Its heartbeat status names the permission
/// that it lacks to create them.
async fn streams_internal_topics_require_create_permission(secured: &SecuredCluster) -> Result<()> {
    let changelog = "app-state-changelog";
    let acls = [
        allow(Operation::Read, ResourceType::Group, "app"),
        topic(Operation::Describe),
        allow(Operation::Describe, ResourceType::Topic, changelog),
        allow(Operation::Create, ResourceType::Topic, changelog),
    ];
    secured.root.create_acls(&acls[..3]).await?;
    let join = join_request_for("app", "m", SECRET);
    let mut wire = Wire::connect(secured.plaintext_address()).await?;
    let mut reports_denial = async |is_denied: bool| {
        let what = format!("may not Create Topic {changelog}");
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            let reply = wire.call(&join, 0).await?;
            ensure!(reply.error_code == 0, "{reply:?}");
            let mut details = reply.status.iter().flatten().map(|s| &s.status_detail);
            let reports_denial = details.any(|detail| detail.contains(&what));
            ensure!(reports_denial == is_denied, "{:?}", reply.status);
            Ok(Some(()))
        })
        .await
    };
    reports_denial(true).await?;
    secured.root.create_acls(&acls[3..]).await?;
    reports_denial(false).await?;
    secured.delete_acls(&acls).await
}

/// Authorized cluster operations are reported only to clients with Describe permission on the
/// cluster.
async fn authorized_operations_require_cluster_describe(secured: &SecuredCluster) -> Result<()> {
    let request =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let actual = async |expected: i32| {
        wait::until(&format!("{expected:#b}"), RECOVERY_TIMEOUT, async || {
            let response = Wire::connect(secured.plaintext_address())
                .await?
                .call(&request, 0)
                .await?;
            let operations = response.cluster_authorized_operations;
            ensure!(
                response.error_code == 0 && operations == expected,
                "authorized operations are {operations:#b}"
            );
            Ok(Some(()))
        })
        .await
    };
    let create = [allow_to_cluster(Operation::Create)];
    let alter = [allow_to_cluster(Operation::Alter)];
    secured.root.create_acls(&create).await?;
    actual(0).await?;
    secured.root.create_acls(&alter).await?;
    actual(1 << 5 | 1 << 7 | 1 << 8).await?;
    secured.delete_acls(&[create, alter].concat()).await
}

/// Creates thousands of ACLs in one request, then describes and deletes them with filters.
async fn filters_match_acls(secured: &SecuredCluster) -> Result<()> {
    let many = (0..2_500).map(|n| {
        let names = match n % 2 {
            0 => NamePattern::Literal(format!("many-{n}")),
            _ => NamePattern::Prefixed(format!("many-{n}-")),
        };
        AclBinding::allow("ann", Operation::Read, ResourceType::Topic, names)
    });
    let many: Vec<AclBinding> = many.collect();
    secured.root.create_acls(&many).await?;
    let named = |names| {
        let mut filter = AclBindingFilter::default();
        filter.names = names;
        filter
    };
    let covering = named(NameFilter::Covers("many-7-b".to_owned()));
    let found = secured.root.describe_acls(&covering).await?;
    ensure!(found == [many[7].clone()], "{found:?}");
    let exact = named(NameFilter::Is(NamePattern::Literal("many-8".to_owned())));
    let found = secured.root.describe_acls(&exact).await?;
    ensure!(found == [many[8].clone()], "{found:?}");

    let mut ann_filter = AclBindingFilter::default();
    ann_filter.principal = Some("User:ann".to_owned());
    let deleted = secured
        .root
        .delete_acls(&[covering, ann_filter.clone()])
        .await?;
    ensure!(
        deleted.len() == many.len(),
        "{} ACLs were deleted",
        deleted.len()
    );
    let left = secured.root.describe_acls(&ann_filter).await?;
    ensure!(left.is_empty(), "{left:?}");

    let unnamed = AclBinding::allow(
        "ann",
        Operation::Read,
        ResourceType::Topic,
        NamePattern::Literal(String::new()),
    );
    let error = secured.root.create_acls(&[unnamed]).await;
    let error = error
        .err()
        .context("an ACL with an empty resource name must be rejected")?
        .to_string();
    ensure!(error.contains("Invalid empty resource name"), "{error}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn every_group_config_and_cluster_request_requires_its_permission() -> Result<()> {
    let secured = SecuredCluster::start().await?;
    for name in [OPEN, SECRET] {
        let new = NewTopic {
            name: name.to_owned(),
            partitions: Some(1),
            ..NewTopic::default()
        };
        secured.root.create_topic(&new, false).await?;
    }
    secured.check_cases(offsets()).await?;
    secured.check_cases(groups()).await?;
    secured.check_cases(configs()).await?;
    secured.check_cases(cluster()).await?;
    unauthorized_resources_are_rejected_or_omitted(&secured).await?;
    describing_a_group_requires_access_to_its_topics(&secured).await?;
    streams_internal_topics_require_create_permission(&secured).await?;
    authorized_operations_require_cluster_describe(&secured).await?;
    filters_match_acls(&secured).await
}
