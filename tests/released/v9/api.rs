//! The public items of the client crate that the release of `metadata.version` 9 has in addition to
//! those of earlier releases, each used once with the types that it had. This file is only compiled:
//! if that fails, users' programs fail to compile too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tidelog_client::*;

/// A value of any type.
fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

async fn cluster(admin: Admin) -> Result<()> {
    let _: (ClusterInfo, Vec<BrokerInfo>) = admin.describe_brokers().await?;
    let _: () = admin.force_feature("", 9_i16, false, false).await?;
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

async fn topics(admin: Admin, topics: &[Arc<TopicInfo>], mut consumer: Consumer) -> Result<()> {
    let _: () = consumer.set_first_topic_ids(BTreeMap::<String, [u8; 16]>::new());
    let _: BTreeMap<TopicPartition, CommittedOffset> = admin.current_group_offsets("").await?;
    let _: BTreeMap<TopicPartition, PartitionSize> =
        admin.partition_sizes(topics, Duration::ZERO).await;
    let value: PartitionSize = any();
    let _: i64 = value.bytes;
    let _: Option<TieredSize> = value.tiered;
    Ok(())
}

fn queues(job: Job) {
    let _: () = job.leave_unattempted();
    let value: DeclaredQueue = any();
    let _: Vec<String> = value.dead_letter_topics;
    let _: BTreeMap<String, String> = value.ignored_settings;
    let _: Option<String> = value.role;
    let _: Option<String> = value.parent;
    let _: Vec<String> = value.obstacles;
}

fn errors(error: Error, of_registry: schemas::Error) {
    let _: Option<ErrorKind> = error.kind();
    let _: Option<ErrorKind> = of_registry.kind();
    let _: ErrorKind = ErrorKind::NoToken;
    let _: ErrorKind = ErrorKind::TlsRequired;
    let _: ErrorKind = ErrorKind::TlsNotOffered;
    let _: ErrorKind = ErrorKind::OtherProtocol;
    let _: ErrorKind = ErrorKind::SaslRequired;
    let _: ErrorKind = ErrorKind::Refused;
    let _: ErrorKind = ErrorKind::Disconnected;
    let _: ErrorKind = ErrorKind::NoResponse;
    let _: ErrorKind = ErrorKind::ClientCertificateRequired;
    let _: ErrorKind = ErrorKind::HandshakeRejected;
    let _: ErrorKind = ErrorKind::UnknownIssuer;
    let _: ErrorKind = ErrorKind::WrongHostName;
    let _: ErrorKind = ErrorKind::CertificateExpired;
    let _: ErrorKind = ErrorKind::InvalidCertificate;
    let _: ErrorKind = ErrorKind::ClientRejectedByProvider;
    let _: ErrorKind = ErrorKind::TokenRejected;
    let _: ErrorKind = ErrorKind::UnsupportedMechanism;
    let _: ErrorKind = ErrorKind::CredentialsRejected;
}
