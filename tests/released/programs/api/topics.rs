//! The administration of topics and their settings.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tidelog_client::*;

use super::any;

async fn topics(admin: Admin) -> Result<()> {
    let _: Admin = Admin::new(any::<ClientConfig>()).await?;
    let new = NewTopic {
        name: String::from("topic"),
        partitions: Some(1_i32),
        replication_factor: Some(1_i16),
        configs: vec![(String::new(), String::new())],
        assignments: vec![vec![1_i32]],
    };
    let _: NewTopic = NewTopic::default();
    admin.create_topic(&new, false).await?;
    let _: Vec<(String, Result<()>)> = admin.delete_topics(&[String::new()]).await?;
    admin.delete_topic_by_id([0_u8; 16]).await?;
    let _: Vec<Arc<TopicInfo>> = admin.list_topics().await?;
    let topic: Arc<TopicInfo> = admin.describe_topic("topic").await?;
    let _: (&String, [u8; 16], bool) = (&topic.name, topic.id, topic.internal);
    let _: &Vec<PartitionInfo> = &topic.partitions;
    if let Some(partition) = topic.partition(0) {
        let _: (i32, Option<i32>, i32) =
            (partition.index, partition.leader, partition.leader_epoch);
        let _: [&Vec<i32>; 3] = [&partition.replicas, &partition.in_sync, &partition.offline];
    }
    admin.add_partitions("topic", 2).await?;
    let asked = [(String::from("topic"), 0, StartPosition::Latest)];
    let _: Vec<(String, i32, i64)> = admin.offsets(asked).await?;
    Ok(())
}

async fn contents(admin: Admin) -> Result<()> {
    let _: Vec<(String, Result<()>)> = admin.create_topics(any::<&[NewTopic]>(), false).await?;
    let topics: Vec<Arc<TopicInfo>> = admin.existing_topics(any::<&[String]>()).await?;
    let _: BTreeMap<TopicPartition, PartitionContents> =
        admin.contents(&topics, Duration::ZERO).await;
    let _: Vec<ConfigDescription> = admin.explain_configs(any::<&ConfigResource>()).await?;
    let positions: Vec<(String, i32, StartPosition)> = any();
    let _: Vec<(String, i32, i64)> = admin.committed_offsets(positions).await?;
    let _: Vec<(i32, Result<RecordPage>)> = admin.read("topic", &[(0_i32, 0_i64)], 1_usize).await?;
    let value: PartitionContents = any();
    let _: i64 = value.start_offset;
    let _: i64 = value.end_offset;
    let _: Option<i64> = value.bytes;
    let value: ConfigDescription = any();
    let _: ConfigEntry = value.entry;
    let _: Option<String> = value.documentation;
    let _: Option<(String, ConfigSource)> = value.inherited;
    let value: RecordPage = any();
    let _: Vec<StoredBatch> = value.batches;
    let _: i64 = value.first_offset;
    let _: i64 = value.next_offset;
    let _: i64 = value.end_offset;
    let value: StoredBatch = any();
    let _: Option<Compression> = value.compression;
    let _: bool = value.has_append_time;
    let _: Vec<ConsumerRecord> = value.records;
    Ok(())
}

async fn sizes(admin: Admin, topics: &[Arc<TopicInfo>], mut consumer: Consumer) -> Result<()> {
    let _: () = consumer.set_first_topic_ids(BTreeMap::<String, [u8; 16]>::new());
    let _: BTreeMap<TopicPartition, CommittedOffset> = admin.current_group_offsets("").await?;
    let _: BTreeMap<TopicPartition, PartitionSize> =
        admin.partition_sizes(topics, Duration::ZERO).await;
    let value: PartitionSize = any();
    let _: i64 = value.bytes;
    let _: Option<TieredSize> = value.tiered;
    Ok(())
}

struct Filter;

impl RecordFilter for Filter {
    fn keeps(&self, head: &RecordHead<'_>) -> bool {
        let _: (i64, i64, usize) = (head.offset, head.timestamp_ms, head.bytes);
        let _: Option<&[u8]> = head.key;
        let _: Vec<(&[u8], Option<&[u8]>)> = head.headers().collect();
        head.is_aborted
    }
}

async fn filtered_reads(admin: Admin) -> Result<()> {
    let resources: &[ConfigResource] = &[];
    let _: Vec<Vec<ConfigEntry>> = admin.describe_many_configs(resources).await?;
    let filter: Option<Arc<dyn RecordFilter>> = Some(Arc::new(Filter));
    let _: Vec<(i32, Result<RecordPage>)> = admin
        .read_filtered("", &[(0_i32, 0_i64)], 0_usize, filter)
        .await?;
    let value: TransactionalBatch = any();
    let _: i64 = value.producer_id;
    let _: std::ops::Range<i64> = value.offsets;
    let _: Option<bool> = value.is_committed;
    Ok(())
}

async fn partitions(admin: Admin, place: TopicPartition) -> Result<()> {
    let before: BTreeMap<TopicPartition, Option<i64>> = BTreeMap::new();
    let _: BTreeMap<TopicPartition, i64> = admin.delete_records(&before).await?;
    for producer in admin.describe_producers(&place).await? {
        let producer: PartitionProducer = producer;
        let _: (i64, i32) = (producer.producer_id, producer.producer_epoch);
        let _: Option<i32> = producer.last_sequence;
        let _: Option<i64> = producer.last_timestamp_ms;
        let _: Option<i32> = producer.coordinator_epoch;
        let _: Option<i64> = producer.transaction_start;
    }
    for replica in admin.describe_log_dirs(1).await? {
        let replica: ReplicaOnDisk = replica;
        let _: (i32, String, TopicPartition) = (replica.broker, replica.folder, replica.partition);
        let _: (i64, i64) = (replica.bytes, replica.lag_records);
    }
    let places = [place];
    for election in [Election::Preferred, Election::Unclean] {
        let _: BTreeMap<TopicPartition, Result<()>> =
            admin.elect_leaders(election, Some(&places)).await?;
    }
    let targets: BTreeMap<TopicPartition, Option<Vec<i32>>> = BTreeMap::new();
    let _: BTreeMap<TopicPartition, Result<()>> = admin.alter_reassignments(&targets).await?;
    for moving in admin.list_reassignments(Some(&places)).await? {
        let moving: Reassignment = moving;
        let _: [Vec<i32>; 2] = [moving.from(), moving.to()];
        let _: TopicPartition = moving.partition;
        let _: [Vec<i32>; 3] = [moving.replicas, moving.adding, moving.removing];
    }
    Ok(())
}

async fn configs(admin: Admin) -> Result<()> {
    let resource = ConfigResource::Topic(String::new());
    for entry in admin.describe_configs(&resource).await? {
        let ConfigEntry {
            name,
            value,
            source,
            read_only,
            sensitive,
        } = entry;
        let _: (String, Option<String>) = (name, value);
        let _: (bool, bool) = (read_only, sensitive);
        match source {
            ConfigSource::Topic | ConfigSource::DynamicBroker => {}
            ConfigSource::DynamicDefaultBroker | ConfigSource::StaticBroker => {}
            ConfigSource::Default | ConfigSource::Group => {}
            ConfigSource::Other(code) => {
                let _: i8 = code;
            }
            _ => {}
        }
    }
    let changes = [
        ConfigChange::Set(String::new(), String::new()),
        ConfigChange::Delete(String::new()),
    ];
    admin.alter_configs(&resource, &changes, true).await?;
    for resource in admin.list_config_resources().await? {
        match resource {
            ConfigResource::Topic(name)
            | ConfigResource::ClientMetrics(name)
            | ConfigResource::Group(name) => {
                let _: String = name;
            }
            ConfigResource::Broker(id) | ConfigResource::BrokerLogger(id) => {
                let _: i32 = id;
            }
            ConfigResource::AllBrokers => {}
            _ => {}
        }
    }
    Ok(())
}

async fn tiered_storage(admin: Admin) -> Result<()> {
    let _: BTreeMap<TopicPartition, TieredSize> = admin
        .tiered_sizes(any::<&[Arc<TopicInfo>]>(), Duration::ZERO)
        .await;
    let value: TieredSize = any();
    let _: i64 = value.local_bytes;
    let _: i64 = value.remote_bytes;
    let _: i64 = value.upload_lag_bytes;
    let _: i64 = value.local_start_offset;
    let _: i64 = value.pending_upload_offset;
    let _: RecoveredTopic = admin
        .recover_topic(&TopicRecovery::new("source", "name"), true)
        .await?;
    let value: TopicRecovery = any();
    let _: String = value.source;
    let _: String = value.name;
    let _: Option<i16> = value.replication_factor;
    let _: Vec<(String, String)> = value.configs;
    let _: bool = value.take_over;
    let value: RecoveredTopic = any();
    let _: [u8; 16] = value.id;
    let _: i16 = value.replication_factor;
    let _: Option<String> = value.former_owner;
    let _: Vec<String> = value.ignored_settings;
    let _: Vec<RecoveredPartition> = value.partitions;
    let value: RecoveredPartition = any();
    let _: i64 = value.start_offset;
    let _: i64 = value.end_offset;
    let _: i64 = value.uploaded_start_offset;
    let _: i64 = value.bytes;
    let _: i32 = value.objects;
    let _: Vec<Range<i64>> = value.gaps;
    Ok(())
}

fn recovered_topics(recovery: TopicRecovery, partition: RecoveredPartition) {
    let _: bool = recovery.force;
    let _: bool = recovery.read_only;
    let _: Vec<CutTransaction> = partition.cut_transactions;
    let _: bool = partition.is_search_partial;
    let value: CutTransaction = CutTransaction::default();
    let _: i64 = value.producer_id;
    let _: i64 = value.first_offset;
    let _: bool = value.was_committed;
    let _: bool = value.is_committed;
}
