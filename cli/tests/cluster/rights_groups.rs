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
    NameFilter, NamePattern, NewTopic, Operation, ResourceType, Rule, RuleFilter,
};
use tidelog_proto_kafka::{StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest};
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;
use tidelog_tests::{group, wait};

use super::RECOVERY_LIMIT;
use super::protocol::share_groups::{all_offsets, member, moving};
use super::protocol::streams_groups::application;
use super::secured::{Row, Secured, allow, allow_to_cluster};

const OPEN: &str = "open";
const SECRET: &str = "secret";
const GROUP: &str = "g";
/// A group that does not exist.
const UNKNOWN: &str = "unknown";

const NO_TOPIC: ResponseError = ResponseError::TopicAuthorizationFailed;
const NO_GROUP: ResponseError = ResponseError::GroupAuthorizationFailed;
const NO_CLUSTER: ResponseError = ResponseError::ClusterAuthorizationFailed;
const NO_TRANSACTION: ResponseError = ResponseError::TransactionalIdAuthorizationFailed;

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

fn topic(operation: Operation) -> Rule {
    allow(operation, ResourceType::Topic, SECRET)
}

fn group(operation: Operation) -> Rule {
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

fn offsets() -> Vec<Row> {
    let find = FindCoordinatorRequest::default().with_key(text(GROUP));
    let find_several = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(GROUP)]);
    let of_transaction = find_several.clone().with_key_type(1);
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
        Row::new((find, 3), group(describe), NO_GROUP, |r| r.error_code),
        Row::new((find_several, 4), group(describe), NO_GROUP, found),
        Row::new((of_transaction, 4), transaction, NO_TRANSACTION, found),
        Row::new((commit(&[SECRET]), 8), group(read), NO_GROUP, committed).having([topic(read)]),
        Row::new((commit(&[SECRET]), 8), topic(read), NO_TOPIC, committed).having([group(read)]),
        Row::new(
            (fetch(Some(&[SECRET])), 8),
            group(describe),
            NO_GROUP,
            fetched,
        )
        .having([topic(describe)]),
        Row::new(
            (fetch(Some(&[SECRET])), 8),
            topic(describe),
            NO_TOPIC,
            fetched,
        )
        .having([group(describe)]),
        // Version 1 has no top-level error code.
        Row::new((fetch_one.clone(), 1), group(describe), NO_GROUP, |r| {
            r.topics[0].partitions[0].error_code
        })
        .having([topic(describe)]),
        Row::new((fetch_one, 7), group(describe), NO_GROUP, |r| r.error_code)
            .having([topic(describe)]),
        Row::new(
            (delete.clone(), 0),
            group(Operation::Delete),
            NO_GROUP,
            deleted,
        )
        .having([topic(read)]),
        Row::new((delete, 0), topic(read), NO_TOPIC, deleted).having([group(Operation::Delete)]),
    ]
}

/// The requests name unknown members, so they have no effect when authorized.
fn groups() -> Vec<Row> {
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
    let beaten = |r: &ConsumerGroupHeartbeatResponse| r.error_code;
    let consumers = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(UNKNOWN)]);
    let streams = StreamsGroupHeartbeatRequest {
        member_epoch: 5,
        ..application(UNKNOWN, "gone", SECRET)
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
    let forget = DeleteShareGroupOffsetsRequest::default().with_group_id(group_id(UNKNOWN));
    vec![
        Row::new((join, 5), read(), NO_GROUP, |r| r.error_code),
        Row::new((sync, 4), read(), NO_GROUP, |r| r.error_code),
        Row::new((heartbeat, 4), read(), NO_GROUP, |r| r.error_code),
        Row::new((leave, 4), read(), NO_GROUP, |r| r.error_code),
        Row::new((described, 5), describe(), NO_GROUP, |r| {
            r.groups[0].error_code
        }),
        Row::new(
            (delete, 2),
            allow(Operation::Delete, ResourceType::Group, UNKNOWN),
            NO_GROUP,
            |r| r.results[0].error_code,
        ),
        Row::new((consumer.clone(), 0), read(), NO_GROUP, beaten)
            .having([topic(Operation::Describe)]),
        Row::new((consumer, 0), topic(Operation::Describe), NO_TOPIC, beaten).having([read()]),
        Row::new((consumers, 0), describe(), NO_GROUP, |r| {
            r.groups[0].error_code
        }),
        Row::new((streams.clone(), 0), read(), NO_GROUP, |r| r.error_code)
            .having([topic(Operation::Describe), changelog.clone()]),
        Row::new((streams, 0), topic(Operation::Describe), NO_TOPIC, |r| {
            r.error_code
        })
        .having([read(), changelog]),
        Row::new((streams_groups, 0), describe(), NO_GROUP, |r| {
            r.groups[0].error_code
        }),
        Row::new((share.clone(), 1), read(), NO_GROUP, |r| r.error_code)
            .having([topic(Operation::Describe)]),
        Row::new((share, 1), topic(Operation::Describe), NO_TOPIC, |r| {
            r.error_code
        })
        .having([read()]),
        Row::new((shares, 1), describe(), NO_GROUP, |r| {
            r.groups[0].error_code
        }),
        Row::new((all_offsets(UNKNOWN), 1), describe(), NO_GROUP, |r| {
            r.groups[0].error_code
        }),
        Row::new(
            (moving(UNKNOWN, SECRET, &[9], 0), 0),
            read(),
            NO_GROUP,
            |r| r.error_code,
        ),
        Row::new(
            (moving(UNKNOWN, SECRET, &[9], 0), 0),
            topic(Operation::Read),
            NO_TOPIC,
            |r| r.responses[0].partitions[0].error_code,
        )
        .having([read()]),
        Row::new(
            (forget, 0),
            allow(Operation::Delete, ResourceType::Group, UNKNOWN),
            NO_GROUP,
            |r| r.error_code,
        ),
    ]
}

fn configs() -> Vec<Row> {
    let resources = [
        (TOPICS, SECRET, NO_TOPIC),
        (GROUPS, GROUP, NO_GROUP),
        (BROKERS, "1", NO_CLUSTER),
        (LOGGERS, "1", NO_CLUSTER),
        (CLIENT_METRICS, "m", NO_CLUSTER),
    ];
    let each = resources.into_iter().flat_map(|(kind, name, denied)| {
        let right = |operation| match kind {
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
        let alter = || right(Operation::AlterConfigs);
        let rows = [
            Row::new(
                (describe, 4),
                right(Operation::DescribeConfigs),
                denied,
                |r| r.results[0].error_code,
            ),
            Row::new((change, 1), alter(), denied, |r| r.responses[0].error_code),
            Row::new((replace, 2), alter(), denied, |r| r.responses[0].error_code),
        ];
        // AlterConfigs does not support loggers, regardless of permissions.
        rows.into_iter().take(if kind == LOGGERS { 2 } else { 3 })
    });
    let list = ListConfigResourcesRequest::default();
    let list = Row::new(
        (list, 1),
        allow_to_cluster(Operation::DescribeConfigs),
        NO_CLUSTER,
        |r| r.error_code,
    );
    each.chain([list]).collect()
}

fn cluster() -> Vec<Row> {
    let describe = || allow_to_cluster(Operation::Describe);
    let alter = || allow_to_cluster(Operation::Alter);
    let folders = DescribeLogDirsRequest::default().with_topics(None);
    let quorum = DescribeQuorumRequest::default();
    let unregister = UnregisterBrokerRequest::default().with_broker_id(BrokerId(99));
    let raise = UpdateFeaturesRequest::default()
        .with_feature_updates(vec![
            FeatureUpdateKey::default().with_feature(text("no.such.feature")),
        ])
        .with_validate_only(true);
    // Both requests are invalid, so they have no effect when authorized.
    let create = CreateAclsRequest::default().with_creations(vec![AclCreation::default()]);
    let delete = DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default()]);
    let find = DescribeAclsRequest::default();
    vec![
        Row::new((folders, 4), describe(), NO_CLUSTER, |r| r.error_code),
        Row::new((quorum, 1), describe(), NO_CLUSTER, |r| r.error_code),
        Row::new((unregister, 0), alter(), NO_CLUSTER, |r| r.error_code),
        Row::new((raise, 1), alter(), NO_CLUSTER, |r| r.error_code),
        Row::new((find, 2), describe(), NO_CLUSTER, |r| r.error_code),
        Row::new((create, 2), alter(), NO_CLUSTER, |r| {
            r.results[0].error_code
        }),
        Row::new((delete, 2), alter(), NO_CLUSTER, |r| {
            r.filter_results[0].error_code
        }),
    ]
}

/// Offset requests reject or omit only the unauthorized topic, and ListGroups omits unauthorized
/// groups.
async fn what_is_forbidden_is_refused_alone_or_left_out(secured: &Secured) -> Result<()> {
    let denied = NO_TOPIC.code();
    let rules = [
        group(Operation::Read),
        allow(Operation::Read, ResourceType::Topic, OPEN),
        topic(Operation::Read),
    ];
    secured.root.create_rules(&rules).await?;
    let mut wire = Wire::connect(secured.open()).await?;
    let mut committed = async |expected: [i16; 2]| {
        wait::until(&format!("{expected:?}"), RECOVERY_LIMIT, async || {
            let answer = wire.call(&commit(&[OPEN, SECRET]), 8).await?;
            let told = answer.topics.iter().map(|t| t.partitions[0].error_code);
            let told: Vec<i16> = told.collect();
            ensure!(told == expected, "error codes are {told:?}");
            Ok(Some(()))
        })
        .await
    };
    committed([0, 0]).await?;
    secured.withdraw(&rules[2..]).await?;
    committed([0, denied]).await?;

    for (asked, expected) in [
        (Some(&[OPEN, SECRET][..]), vec![(OPEN, 0), (SECRET, denied)]),
        (None, vec![(OPEN, 0)]),
    ] {
        let answer = wire.call(&fetch(asked), 8).await?;
        let told = answer.groups[0].topics.iter();
        let told = told.map(|t| (t.name.as_str(), t.partitions[0].error_code));
        let told: Vec<_> = told.collect();
        ensure!(told == expected, "{told:?} for {asked:?}");
    }

    let list = ListGroupsRequest::default();
    let listed = group::list(&mut wire, &list, 4).await?;
    let names: Vec<&str> = listed.iter().map(|g| g.group_id.as_str()).collect();
    ensure!(names == [GROUP], "{names:?}");
    secured.withdraw(&rules[..2]).await?;
    let is_hidden = async || {
        let listed = Wire::connect(secured.open()).await?.call(&list, 4).await?;
        ensure!(listed.error_code == 0, "error {}", listed.error_code);
        Ok(listed.groups.is_empty().then_some(()))
    };
    wait::until("no groups", RECOVERY_LIMIT, is_hidden).await
}

/// Describing a group also requires Describe permission on all topics that it consumes.
async fn a_group_is_described_to_who_knows_its_topics(secured: &Secured) -> Result<()> {
    let rules = [
        allow(Operation::Read, ResourceType::Group, "members"),
        topic(Operation::Describe),
    ];
    secured.root.create_rules(&rules).await?;
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group_id("members"))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(10_000)
        .with_subscribed_topic_names(Some(vec![topic_name(SECRET)]))
        .with_topic_partitions(Some(Vec::new()));
    let mut wire = Wire::connect(secured.open()).await?;
    wait::until("a member", RECOVERY_LIMIT, async || {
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
    secured.withdraw(&rules[1..]).await?;
    wait::until("the group to be hidden", RECOVERY_LIMIT, async || {
        let described = wire.call(&describe, 0).await?;
        let seen = described
            .groups
            .first()
            .context("no group in the response")?;
        ensure!(seen.error_code == NO_TOPIC.code(), "{seen:?}");
        ensure!(seen.members.is_empty(), "{seen:?}");
        Ok(Some(()))
    })
    .await?;
    secured.withdraw(&rules[..1]).await
}

/// A Kafka Streams application needs internal topics. Its heartbeat status names the permission
/// that it lacks to create them.
async fn topics_of_applications_take_their_right(secured: &Secured) -> Result<()> {
    let changelog = "app-state-changelog";
    let rules = [
        allow(Operation::Read, ResourceType::Group, "app"),
        topic(Operation::Describe),
        allow(Operation::Describe, ResourceType::Topic, changelog),
        allow(Operation::Create, ResourceType::Topic, changelog),
    ];
    secured.root.create_rules(&rules[..3]).await?;
    let join = application("app", "m", SECRET);
    let mut wire = Wire::connect(secured.open()).await?;
    let mut is_told = async |is_denied: bool| {
        let what = format!("may not Create Topic {changelog}");
        wait::until(&what, RECOVERY_LIMIT, async || {
            let reply = wire.call(&join, 0).await?;
            ensure!(reply.error_code == 0, "{reply:?}");
            let mut details = reply.status.iter().flatten().map(|s| &s.status_detail);
            let is_told = details.any(|detail| detail.contains(&what));
            ensure!(is_told == is_denied, "{:?}", reply.status);
            Ok(Some(()))
        })
        .await
    };
    is_told(true).await?;
    secured.root.create_rules(&rules[3..]).await?;
    is_told(false).await?;
    secured.withdraw(&rules).await
}

/// Authorized cluster operations are reported only to clients with Describe permission on the
/// cluster.
async fn rights_to_the_cluster_are_told_with_one(secured: &Secured) -> Result<()> {
    let ask = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let told = async |expected: i32| {
        wait::until(&format!("{expected:#b}"), RECOVERY_LIMIT, async || {
            let answer = Wire::connect(secured.open()).await?.call(&ask, 0).await?;
            let may = answer.cluster_authorized_operations;
            ensure!(
                answer.error_code == 0 && may == expected,
                "authorized operations are {may:#b}"
            );
            Ok(Some(()))
        })
        .await
    };
    let create = [allow_to_cluster(Operation::Create)];
    let alter = [allow_to_cluster(Operation::Alter)];
    secured.root.create_rules(&create).await?;
    told(0).await?;
    secured.root.create_rules(&alter).await?;
    told(1 << 5 | 1 << 7 | 1 << 8).await?;
    secured.withdraw(&[create, alter].concat()).await
}

/// Creates thousands of ACLs in one request, then describes and deletes them with filters.
async fn filters_find_rules(secured: &Secured) -> Result<()> {
    let many = (0..2_500).map(|n| {
        let names = match n % 2 {
            0 => NamePattern::Literal(format!("many-{n}")),
            _ => NamePattern::Prefixed(format!("many-{n}-")),
        };
        Rule::allow("ann", Operation::Read, ResourceType::Topic, names)
    });
    let many: Vec<Rule> = many.collect();
    secured.root.create_rules(&many).await?;
    let named = |names| {
        let mut filter = RuleFilter::default();
        filter.names = names;
        filter
    };
    let covering = named(NameFilter::Covers("many-7-b".to_owned()));
    let found = secured.root.describe_rules(&covering).await?;
    ensure!(found == [many[7].clone()], "{found:?}");
    let exact = named(NameFilter::Is(NamePattern::Literal("many-8".to_owned())));
    let found = secured.root.describe_rules(&exact).await?;
    ensure!(found == [many[8].clone()], "{found:?}");

    let mut of_ann = RuleFilter::default();
    of_ann.principal = Some("User:ann".to_owned());
    let gone = secured
        .root
        .delete_rules(&[covering, of_ann.clone()])
        .await?;
    ensure!(gone.len() == many.len(), "{} ACLs were deleted", gone.len());
    let left = secured.root.describe_rules(&of_ann).await?;
    ensure!(left.is_empty(), "{left:?}");

    let nobody = Rule::allow(
        "ann",
        Operation::Read,
        ResourceType::Topic,
        NamePattern::Literal(String::new()),
    );
    let refused = secured.root.create_rules(&[nobody]).await;
    let refused = refused
        .err()
        .context("an ACL with an empty resource name must be rejected")?
        .to_string();
    ensure!(refused.contains("Invalid empty resource name"), "{refused}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_about_groups_settings_and_the_cluster_takes_its_right() -> Result<()> {
    let secured = Secured::start().await?;
    for name in [OPEN, SECRET] {
        let new = NewTopic {
            name: name.to_owned(),
            partitions: Some(1),
            ..NewTopic::default()
        };
        secured.root.create_topic(&new, false).await?;
    }
    secured.decides(offsets()).await?;
    secured.decides(groups()).await?;
    secured.decides(configs()).await?;
    secured.decides(cluster()).await?;
    what_is_forbidden_is_refused_alone_or_left_out(&secured).await?;
    a_group_is_described_to_who_knows_its_topics(&secured).await?;
    topics_of_applications_take_their_right(&secured).await?;
    rights_to_the_cluster_are_told_with_one(&secured).await?;
    filters_find_rules(&secured).await
}
