//! The public items of the client crate that the release of `metadata.version` 6 has in addition to
//! those in `../api.rs`, each used once with the types that it had. This file is only compiled: if
//! that fails, users' programs fail to compile too.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tidelog_client::*;

/// A value of any type.
fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

#[derive(Debug)]
struct Hook;

impl WaitHook for Hook {
    fn patience(&self) -> Duration {
        Duration::ZERO
    }

    fn waits(&self, _waited: Duration, _cause: &Error) {}
}

fn configuration(config: ClientConfig) -> Result<()> {
    let _: Option<Arc<dyn WaitHook>> = config.with_wait_hook(Arc::new(Hook)).wait_hook;
    let builder: TlsBuilder = TlsConfig::builder()
        .authorities("pem")
        .identity("chain", "key");
    let _: TlsConfig = builder.any_host().build()?;
    let _: Sasl = Sasl::delegation_token(ScramHash::Sha256, "id", b"hmac");
    let _: Sasl = Sasl::tokens(TokenSource::File(PathBuf::new()));
    let _ = TokenSource::Command(String::new());
    let _ = TokenSource::ClientCredentials(ClientCredentials::new("url", "client", "secret"));
    let value: ClientCredentials = any();
    let _: String = value.url;
    let _: String = value.client;
    let _: String = value.secret;
    let _: Option<String> = value.scope;
    let _: Option<PathBuf> = value.authorities;
    Ok(())
}

fn errors(error: Error) {
    let _: Option<RecordLimit> = error.record_limit();
    let _: bool = error.blames_record();
    let value: RecordLimit = any();
    let _: String = value.topic;
    let _: &'static str = value.setting;
    let _: usize = value.bytes;
    if let Error::LockLost {
        topic,
        partition,
        offset,
        reason,
        ..
    } = error
    {
        let _: (String, i32, i64, String) = (topic, partition, offset, reason);
    }
}

async fn producers_and_consumers(mut consumer: Consumer, committer: Committer) -> Result<()> {
    let mut deliveries = Deliveries::default();
    deliveries.push(any::<Delivery>());
    let _: Option<(u64, Result<()>)> = deliveries.next_known();
    consumer
        .assign_also([("topic", 0, StartPosition::Earliest)])
        .await?;
    consumer.unassign([&any::<TopicPartition>()]);
    let _: Option<i32> = committer.generation();
    Ok(())
}

async fn share_consumers() -> Result<()> {
    let config: ShareConfig = ShareConfig::new("group")
        .with_records_max(1_usize)
        .with_strict(true)
        .with_wait_max(Duration::ZERO)
        .with_error_hook(|_: &Error| {});
    let value: ShareConfig = any();
    let _: String = value.group_id;
    let _: Duration = value.wait_max;
    let _: usize = value.records_max;
    let _: bool = value.strict;
    let _: usize = value.bytes_max;
    let _: usize = value.decompressed_batch_bytes_max;
    let consumer: ShareConsumer =
        ShareConsumer::new(any::<ClientConfig>(), config, ["topic"]).await?;
    let job: Job = consumer.next().await?;
    let _: [&ConsumerRecord; 2] = [job.record(), &job];
    let _: u16 = job.deliveries();
    let _: Duration = job.time_left();
    let _: [Acknowledgement; 3] = [job.extend(), any::<Job>().retry(), any::<Job>().reject()];
    let () = any::<Job>().retry_after(Duration::ZERO);
    let () = job.ack().await?;
    let () = consumer.close().await;
    let _: [Verdict; 6] = [
        Verdict::Done,
        Verdict::Retry,
        Verdict::RetryAfter(Duration::ZERO),
        Verdict::Reject,
        ().into(),
        Ok::<(), String>(()).into(),
    ];
    let worker = Worker::new(consumer, 1_usize, |_: Arc<Job>| async { Verdict::Done });
    worker.with_grace(Duration::ZERO).run_until(async {}).await
}

async fn share_groups(admin: Admin) -> Result<()> {
    let _: BTreeMap<TopicPartition, Result<ShareGroupProgress>> =
        admin.share_group_progress("group").await?;
    let value: ShareGroupProgress = any();
    let _: Option<i64> = value.start;
    let _: Option<i64> = value.lag;
    let _: Option<QueueStatus> = value.queue;
    let value: QueueStatus = any();
    let _: u32 = value.in_flight;
    let _: u32 = value.tried;
    let _: Option<i64> = value.oldest_ms;
    let _: u64 = value.acknowledged;
    let _: u64 = value.rejected;
    let _: u64 = value.exhausted;
    let _: u64 = value.lost;
    let _: u64 = value.dead_letters;
    let _: u32 = value.dead;
    let _: Option<String> = value.trouble;
    let _: Option<i64> = value.next_offset;
    let _: Vec<QueueRecords> = value.records;
    let value: QueueRecords = any();
    let _: i64 = value.first_offset;
    let _: i64 = value.last_offset;
    let _: u32 = value.deliveries;
    let _: Option<String> = value.member_id;
    let _: Option<i64> = value.until_ms;
    admin
        .alter_share_group_offsets("group", any::<&BTreeMap<TopicPartition, i64>>())
        .await?;
    let offsets: BTreeMap<TopicPartition, Vec<i64>> = any();
    let _: BTreeMap<TopicPartition, Vec<i64>> = admin.offer_again("group", &offsets).await?;
    admin
        .write_for_share_group("group", any::<&TopicPartition>(), any::<&[Record]>())
        .await?;
    admin
        .delete_share_group_offsets("group", any::<&[String]>())
        .await
}

async fn groups(admin: Admin) -> Result<()> {
    let _: Vec<GroupGlance> = admin.glance(any::<&[GroupListing]>()).await;
    let _: Vec<TopicReader> = admin.readers(any::<&TopicInfo>()).await?;
    let value: GroupGlance = any();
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

async fn topics(admin: Admin) -> Result<()> {
    let _: Vec<(String, Result<()>)> = admin.create_topics(any::<&[NewTopic]>(), false).await?;
    let topics: Vec<Arc<TopicInfo>> = admin.existing_topics(any::<&[String]>()).await?;
    let _: BTreeMap<TopicPartition, PartitionContents> =
        admin.contents(&topics, Duration::ZERO).await;
    let _: Vec<ConfigExplained> = admin.explain_configs(any::<&ConfigResource>()).await?;
    let positions: Vec<(String, i32, StartPosition)> = any();
    let _: Vec<(String, i32, i64)> = admin.committed_offsets(positions).await?;
    let _: Vec<(i32, Result<Excerpt>)> = admin.read("topic", &[(0_i32, 0_i64)], 1_usize).await?;
    let value: PartitionContents = any();
    let _: i64 = value.start_offset;
    let _: i64 = value.end_offset;
    let _: Option<i64> = value.bytes;
    let value: ConfigExplained = any();
    let _: ConfigEntry = value.entry;
    let _: Option<String> = value.documentation;
    let _: Option<(String, ConfigSource)> = value.inherited;
    let value: Excerpt = any();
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

async fn acls(admin: Admin) -> Result<()> {
    let operations = [
        Operation::All,
        Operation::Read,
        Operation::Write,
        Operation::Create,
        Operation::Delete,
        Operation::Alter,
        Operation::Describe,
        Operation::ClusterAction,
        Operation::DescribeConfigs,
        Operation::AlterConfigs,
        Operation::IdempotentWrite,
        Operation::CreateTokens,
        Operation::DescribeTokens,
        Operation::TwoPhaseCommit,
    ];
    let kinds = [
        ResourceKind::Topic,
        ResourceKind::Group,
        ResourceKind::Cluster,
        ResourceKind::TransactionalId,
        ResourceKind::DelegationToken,
        ResourceKind::User,
    ];
    let _: [i8; 2] = [operations[0].number(), kinds[0].number()];
    let pattern = NamePattern::Prefixed(String::new());
    let _: (&str, bool) = (pattern.name(), pattern.covers("name"));
    let rule: Rule = Rule::allow(
        "user",
        operations[0],
        kinds[0],
        NamePattern::Literal(String::new()),
    );
    let _: Rule = Rule::allow_to_cluster("user", operations[0])
        .from_host("host")
        .denied();
    let _: String = rule.to_string();
    let _ = [
        NameFilter::All,
        NameFilter::Is(pattern),
        NameFilter::Covers(String::new()),
    ];
    let value: Rule = any();
    let _: ResourceKind = value.kind;
    let _: NamePattern = value.names;
    let _: String = value.principal;
    let _: String = value.host;
    let _: Operation = value.operation;
    let _: bool = value.denies;
    let value: RuleFilter = any();
    let _: Option<ResourceKind> = value.kind;
    let _: NameFilter = value.names;
    let _: Option<String> = value.principal;
    let _: Option<String> = value.host;
    let _: Option<Operation> = value.operation;
    let _: Option<bool> = value.denies;
    let _: Vec<Rule> = admin.describe_rules(&RuleFilter::default()).await?;
    let _: Vec<Rule> = admin.delete_rules(&[RuleFilter::from(&rule)]).await?;
    admin.create_rules(&[rule]).await
}

async fn users(admin: Admin) -> Result<()> {
    let _: Vec<ScramUser> = admin.describe_users(any::<Option<&[String]>>()).await?;
    let value: ScramUser = any();
    let _: String = value.name;
    let _: Vec<ScramCredential> = value.credentials;
    let value: ScramCredential = any();
    let _: ScramHash = value.hash;
    let _: u32 = value.iterations;
    let credential = ScramCredential::new(ScramHash::Sha256).with_iterations(4096_u32);
    admin.set_password("user", "password", credential).await?;
    admin.delete_password("user", ScramHash::Sha256).await
}

async fn delegation_tokens(admin: Admin) -> Result<()> {
    let token: DelegationToken = admin
        .create_delegation_token(&NewDelegationToken::default())
        .await?;
    let _: Sasl = token.sasl();
    let value: NewDelegationToken = any();
    let _: Option<String> = value.owner;
    let _: Vec<String> = value.renewers;
    let _: Option<Duration> = value.max_lifetime;
    let value: DelegationToken = any();
    let _: String = value.id;
    let _: Vec<u8> = value.hmac;
    let _: String = value.owner;
    let _: String = value.requester;
    let _: Vec<String> = value.renewers;
    let _: i64 = value.issued_ms;
    let _: i64 = value.expires_ms;
    let _: i64 = value.ends_ms;
    let _: Vec<DelegationToken> = admin
        .describe_delegation_tokens(any::<Option<&[String]>>())
        .await?;
    let _: i64 = admin
        .renew_delegation_token(b"hmac", Some(Duration::ZERO))
        .await?;
    let _: i64 = admin
        .expire_delegation_token(b"hmac", Some(Duration::ZERO))
        .await?;
    Ok(())
}

async fn quotas(admin: Admin) -> Result<()> {
    let entity: QuotaEntity = QuotaEntity::default()
        .with_user(QuotaName::Of(String::new()))
        .with_client_id(QuotaName::Default)
        .with_ip(QuotaName::Default);
    let _: String = entity.to_string();
    let _: Vec<Quota> = admin.describe_quotas(&entity).await?;
    let value: Quota = any();
    let _: QuotaEntity = value.entity;
    let _: BTreeMap<String, f64> = value.limits;
    let value: QuotaEntity = any();
    let _: Option<QuotaName> = value.user;
    let _: Option<QuotaName> = value.client_id;
    let _: Option<QuotaName> = value.ip;
    admin
        .alter_quotas(&entity, any::<&[(String, Option<f64>)]>(), false)
        .await
}
