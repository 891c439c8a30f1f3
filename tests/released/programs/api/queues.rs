//! Share consumers, share groups and declared queues.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_client::*;

use super::any;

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
    let _: BTreeMap<TopicPartition, Vec<i64>> = admin.redeliver("group", &offsets).await?;
    admin
        .write_for_share_group("group", any::<&TopicPartition>(), any::<&[Record]>())
        .await?;
    admin
        .delete_share_group_offsets("group", any::<&[String]>())
        .await
}

async fn declared_queues(admin: Admin) -> Result<()> {
    let settings: QueueSettings = QueueSettings::default()
        .with_delay(Duration::ZERO)
        .with_max_priority(9_u8)
        .with_ttl(Duration::ZERO)
        .with_ordered(true)
        .with("name", "value")
        .without("name");
    let _: (DeclaredQueue, bool) = admin.create_queue("queue", 1_i32, &settings).await?;
    let _: (DeclaredQueue, bool) = admin
        .create_subscription("queue", "topic", Some("filter"), &settings)
        .await?;
    for position in [
        QueuePosition::Earliest,
        QueuePosition::Latest,
        QueuePosition::Timestamp(0_i64),
        QueuePosition::Queue(String::new()),
    ] {
        let () = admin.seek_queue("queue", &position).await?;
    }
    let () = admin.snapshot_queue("queue", "snapshot").await?;
    let () = admin.alter_queue("queue", &settings).await?;
    let _: u64 = admin.purge_queue("queue").await?;
    let _: u64 = admin
        .delete_queue("queue", QueueDeletion::default())
        .await?;
    let _ = QueueDeletion {
        if_empty: true,
        if_unused: true,
    };
    let _: Option<DeclaredQueue> = admin.describe_queue("queue").await?;
    let _: Vec<DeclaredQueue> = admin.list_queues().await?;
    let value: DeclaredQueue = any();
    let _: String = value.name;
    let _: String = value.topic;
    let _: Option<String> = value.filter;
    let _: String = value.namespace;
    let _: String = value.declared_name;
    let _: bool = value.is_temporary;
    let _: Option<String> = value.policy;
    let _: BTreeMap<String, String> = value.settings;
    let _: Option<QueueCounts> = value.counts;
    let value: QueueCounts = any();
    let _: u64 = value.ready;
    let _: u64 = value.in_flight;
    let _: u64 = value.delayed;
    let _: u64 = value.consumers;
    let value: ExportedCatalog = admin.export_catalog().await?;
    let _: Vec<String> = value.groups;
    let parts: Vec<Bytes> = value.parts;
    admin.import_catalog(&parts).await
}

async fn messaging(admin: Admin, topic: NewTopic) -> Result<()> {
    let _: () = admin.create_topic_in_namespace(&topic, true).await?;
    let _: Vec<DeclaredQueue> = admin.list_paused_forwarders().await?;
    let _: bool = admin.delete_mqtt_session("client id").await?;
    let value: DeclaredQueue = any();
    let _: BTreeMap<String, u64> = value.discarded;
    let value: QueueCounts = any();
    let _: u64 = value.waiting_dead_letters;
    let _: u64 = value.dead_lettered;
    Ok(())
}

fn queue_roles(job: Job) {
    let _: () = job.leave_unattempted();
    let value: DeclaredQueue = any();
    let _: Vec<String> = value.dead_letter_topics;
    let _: BTreeMap<String, String> = value.ignored_settings;
    let _: Option<String> = value.role;
    let _: Option<String> = value.parent;
    let _: Vec<String> = value.obstacles;
}
