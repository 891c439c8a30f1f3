//! The administration of brokers, groups and transactions.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_client::*;

use super::any;

async fn cluster(admin: Admin) -> Result<()> {
    let cluster: ClusterInfo = admin.describe_cluster().await?;
    let _: (String, Option<i32>) = (cluster.id, cluster.controller);
    for broker in cluster.brokers {
        let broker: BrokerInfo = broker;
        let _: String = broker.address();
        let _: (i32, String, u16) = (broker.id, broker.host, broker.port);
        let _: Option<String> = broker.rack;
    }
    for range in admin.api_versions(1).await? {
        let range: ApiRange = range;
        let _: (i16, Option<String>, i16, i16) = (range.key, range.name, range.min, range.max);
    }
    admin.unregister_broker(1).await?;
    let (features, epoch): (Vec<Feature>, i64) = admin.describe_features().await?;
    let _: i64 = epoch;
    for feature in features {
        let _: (String, i16, i16, i16) = (feature.name, feature.min, feature.max, feature.level);
    }
    let (downgrade, validate_only) = (false, true);
    admin
        .update_feature("group.version", 1, downgrade, validate_only)
        .await?;
    let quorum: MetadataQuorum = admin.describe_quorum().await?;
    let _: (i32, i32, i64) = (quorum.leader, quorum.leader_epoch, quorum.high_watermark);
    for replica in [quorum.voters, quorum.observers].concat() {
        let replica: QuorumReplica = replica;
        let _: (i32, Option<i64>) = (replica.id, replica.log_end);
        let _: [Option<i64>; 2] = [replica.last_fetch_ms, replica.last_caught_up_ms];
    }
    Ok(())
}

async fn checks(admin: Admin) -> Result<()> {
    let _: Vec<ClusterFinding> = admin.check_cluster().await?;
    let _: Vec<ClusterFinding> = admin.check_recovery().await?;
    let value: ClusterFinding = ClusterFinding::default();
    let _: String = value.check;
    let _: String = value.problem;
    let _: String = value.remedy;
    let _: Vec<i32> = value.brokers;
    let _: Vec<String> = value.topics;
    Ok(())
}

async fn balance(admin: Admin) -> Result<()> {
    let _: (ClusterInfo, Vec<BrokerInfo>) = admin.describe_brokers().await?;
    let _: ClusterBalance = admin.describe_balance().await?;
    let _: (ClusterBalance, BrokerBalance, BalanceMove) = Default::default();
    let value: ClusterBalance = any();
    let _: i32 = value.disk_max_percent;
    let _: Vec<BrokerBalance> = value.brokers;
    let _: Vec<BalanceMove> = value.moves;
    let _: Vec<BalanceMove> = value.planned;
    let _: Vec<String> = value.obstacles;
    let value: BrokerBalance = any();
    let _: i32 = value.id;
    let _: Option<String> = value.rack;
    let _: String = value.state;
    let _: Option<i64> = value.disk_total_bytes;
    let _: Option<i64> = value.disk_used_bytes;
    let _: i32 = value.replicas;
    let _: i64 = value.replica_bytes;
    let _: i32 = value.preferred_leaders;
    let _: i64 = value.led_bytes_per_second;
    let value: BalanceMove = any();
    let _: Option<String> = value.topic;
    let _: i32 = value.partition;
    let _: Vec<i32> = value.original;
    let _: Vec<i32> = value.target;
    let _: i64 = value.bytes;
    let _: String = value.reason;
    Ok(())
}

async fn groups(admin: Admin, place: TopicPartition) -> Result<()> {
    for group in admin.list_groups().await? {
        let group: GroupListing = group;
        let _: [String; 2] = [group.group_id, group.state];
        let _: [String; 2] = [group.kind, group.protocol_type];
    }
    let group: GroupDescription = admin.describe_group("group").await?;
    let _: [String; 4] = [group.group_id, group.state, group.kind, group.assignor];
    let members: Vec<GroupMember> = group.members;
    admin
        .remove_group_members("group", &members, "reason")
        .await?;
    for member in members {
        let _: (String, Option<String>) = (member.member_id, member.instance_id);
        let _: (String, String) = (member.client_id, member.host);
        let _: Vec<TopicPartition> = member.partitions;
    }
    let _: BTreeMap<TopicPartition, CommittedOffset> = admin.group_offsets("group").await?;
    let offsets: BTreeMap<TopicPartition, i64> = BTreeMap::new();
    admin.alter_group_offsets("group", &offsets).await?;
    admin.delete_group_offsets("group", &[place]).await?;
    admin.delete_group("group").await
}

async fn group_summaries(admin: Admin) -> Result<()> {
    let _: Vec<GroupSummary> = admin.summarize_groups(any::<&[GroupListing]>()).await;
    let _: Vec<TopicReader> = admin.readers(any::<&TopicInfo>()).await?;
    let value: GroupSummary = any();
    let _: GroupDescription = value.description;
    let _: BTreeMap<TopicPartition, CommittedOffset> = value.committed;
    let value: TopicReader = any();
    let _: GroupListing = value.group;
    let _: BTreeMap<i32, i64> = value.next;
    let _: Option<i64> = value.waiting;
    let value: StreamsTask = any();
    let _: String = value.subtopology;
    let _: i32 = value.partition;
    let value: GroupDescription = any();
    let value: GroupMember = any();
    let _: Vec<StreamsTask> = value.active_tasks;
    let _: Vec<StreamsTask> = value.standby_tasks;
    let offsets: BTreeMap<TopicPartition, CommittedOffset> = any();
    admin
        .keep_group_offsets("group", &offsets, Duration::ZERO)
        .await
}

async fn transactions(admin: Admin, place: TopicPartition) -> Result<()> {
    let mut filters = TransactionFilters::default();
    filters.states = vec![String::new()];
    filters.producer_ids = vec![1_i64];
    filters.longer_than = Some(Duration::ZERO);
    filters.pattern = Some(String::new());
    for listed in admin.list_transactions(&filters).await? {
        let listed: TransactionListing = listed;
        let _: (String, i64, String) = (listed.transactional_id, listed.producer_id, listed.state);
    }
    let found: TransactionDescription = admin.describe_transaction("id").await?;
    let _: [String; 2] = [found.transactional_id, found.state];
    let _: (i64, i16, i32) = (found.producer_id, found.producer_epoch, found.timeout_ms);
    let _: (Option<i64>, Vec<TopicPartition>) = (found.started_ms, found.partitions);
    admin.fence_producer("id").await?;
    let _: i64 = admin.abort_hanging(&place, 0_i64).await?;
    Ok(())
}
