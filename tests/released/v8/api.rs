//! The public items of the client crate that the release of `metadata.version` 8 has in addition to
//! those of earlier releases, each used once with the types that it had. This file is only compiled:
//! if that fails, users' programs fail to compile too.

use std::collections::BTreeMap;

use bytes::Bytes;
use tidelog_client::schemas::{self, Allowance, CodecError, Schema, Serializer};
use tidelog_client::*;

/// A value of any type.
fn any<T>() -> T {
    unreachable!("this file is only compiled")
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

fn consumers(consumer: Consumer, fetched: Fetched) {
    let _: usize = consumer.buffered_bytes();
    let _: usize = fetched.memory_bytes();
}

fn errors(error: Error) {
    match error {
        Error::Truncated {
            topic,
            partition,
            position,
            divergent_offset,
            ..
        } => {
            let _: (String, i32, i64, i64) = (topic, partition, position, divergent_offset);
        }
        Error::TopicRecreated {
            topic, partition, ..
        } => {
            let _: (String, i32) = (topic, partition);
        }
        _ => {}
    }
}

fn encodings(schema: Schema, serializer: Serializer) {
    let mut allowance: Allowance = Allowance::default();
    let _: Allowance = Allowance::none();
    let _: schemas::Result<Bytes> = serializer.serialize_json_within("{}", &mut allowance);
    let _: std::result::Result<(), CodecError> = schema.check_binary(b"");
    let _: std::result::Result<(), CodecError> = schema.check_json("{}");
    let _: std::result::Result<Vec<u8>, CodecError> =
        schema.encode_within("{}", Some("Message"), &mut allowance);
}
