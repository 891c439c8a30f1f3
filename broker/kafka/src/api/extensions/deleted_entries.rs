//! The tagged field that reads and restores the deleted entries of streams
//! ([`tidelog_proto_link::deleted_entries`]).

use crate::api::context::RequestContext;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use tidelog_broker_cluster::partitions::find::find_leader;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_proto_link::deleted_entries::{DeletedEntries, PARTITIONS_MAX, Partitions, RANGES_MAX};
use tidelog_replication::Partition;
use tidelog_storage::log::{DeletedRange, DeletedRecords, Deletion, LastDeleted, ShareChange};

/// Bounds the memory of a decoded request. A client sends many ranges in several requests.
pub const REQUEST_BYTES_MAX: usize = 32 << 10;

fn invalid(reason: impl ToString) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, reason.to_string())
}

fn not_leader(reason: impl ToString) -> ApiError {
    ApiError::new(ResponseError::NotLeaderOrFollower, reason.to_string())
}

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    is_read: bool,
) -> Result<Partitions, ApiError> {
    let request = Partitions::decode(field).map_err(invalid)?;
    if request.partitions.len() > PARTITIONS_MAX {
        return Err(invalid(format!(
            "the request may name at most {PARTITIONS_MAX} partitions"
        )));
    }
    let (cluster, mut response) = (&context.broker.cluster, Partitions::default());
    let image = cluster.metadata.load_full();
    for entries in request.partitions {
        let operation = if is_read {
            Operation::DescribeConfigs
        } else {
            Operation::AlterConfigs
        };
        context.authorize(operation, ResourceType::Topic, &entries.topic)?;
        let topic = image
            .topic(&entries.topic)
            .ok_or_else(|| not_leader("the topic is unknown"))?;
        let replica = find_leader(cluster, topic, entries.partition, -1).map_err(not_leader)?;
        if is_read {
            response
                .partitions
                .extend(read(&replica.partition, entries));
            continue;
        }
        if is_internal(&topic.name)
            || replica
                .partition
                .log()
                .mirror_status()
                .rejection()
                .is_some()
        {
            return Err(invalid(format!("topic {} is read-only", topic.name)));
        }
        add(&replica.partition, &entries).await?;
    }
    Ok(response)
}

fn read(partition: &Partition, named: DeletedEntries) -> Option<DeletedEntries> {
    let deletion = partition.log().with_deleted(DeletedRecords::to_deletion)?;
    let start = partition.log().log_start_offset();
    let ranges = deletion.ranges.iter().filter(|range| range.end > start);
    let bounds = Vec::from_iter(ranges.flat_map(|range| [range.start.max(start), range.end]));
    (!bounds.is_empty()).then_some(DeletedEntries {
        bounds,
        last_timestamp_ms: deletion.last?.timestamp_ms,
        ..named
    })
}

async fn add(partition: &Partition, entries: &DeletedEntries) -> Result<(), ApiError> {
    let (log, (ranges, rest)) = (partition.log(), entries.bounds.as_chunks::<2>());
    let end = entries.bounds.last().copied().unwrap_or(0);
    if !rest.is_empty() || !entries.bounds.is_sorted() || !(1..=log.log_end_offset()).contains(&end)
    {
        return Err(invalid("the ranges must be in order, and within the log"));
    }
    if log.with_deleted(DeletedRecords::range_count) + ranges.len() > RANGES_MAX {
        return Err(invalid(format!(
            "a partition may have at most {RANGES_MAX} ranges of deleted entries"
        )));
    }
    let change = ShareChange::DeleteRecords(Deletion {
        log_start: log.log_start_offset(),
        ranges: ranges
            .iter()
            .map(|&[start, end]| DeletedRange { start, end })
            .collect(),
        last: Some(LastDeleted {
            offset: end - 1,
            timestamp_ms: entries.last_timestamp_ms,
        }),
        is_copy: false,
        call: None,
    });
    partition
        .propose_share(&change)
        .await
        .map(drop)
        .map_err(not_leader)
}
