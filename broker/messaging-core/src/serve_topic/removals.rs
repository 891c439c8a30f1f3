//! Commits a deletion or a trim together with its count, so that a repeated call gets the same count.

use tidelog_broker_cluster::rpc::QueueReply;
use tidelog_replication::Partition;
use tidelog_storage::log::{Deletion, RemovalCall, ShareChange};
use tidelog_values::clock::now_ms;

/// Longer than a broker repeats a call, plus the tolerated difference between two clocks.
const CALL_LIFETIME_MS: i64 = 60_000;

pub fn call(id: u64) -> RemovalCall {
    RemovalCall {
        id,
        time_ms: now_ms(),
        ..RemovalCall::default()
    }
}

/// Returns `None` if the caller must try again.
pub async fn commit(partition: &Partition, deletion: Deletion) -> Option<QueueReply> {
    let (log, call) = (partition.log(), deletion.call.as_ref());
    let (id, trim_below) = (call.map(|it| it.id), call.map_or(0, |it| it.trim_below));
    let earlier = id.and_then(|id| log.with_removals(|all| all.count_of(id)));
    let count = match earlier {
        Some(count) => count,
        None if deletion.ranges.is_empty() && trim_below <= deletion.log_start => 0,
        None => {
            let change = ShareChange::DeleteRecords(deletion);
            partition.propose_share(&change).await.ok()?
        }
    };
    let (start, forgotten_ms) = log.with_removals(|all| (all.trimmed_below, all.forgotten_ms));
    // This also completes another call's trim, whose entries the count has left out.
    if start > log.log_start_offset() {
        partition.propose_log_start(start).await.ok()?;
    }
    let is_total =
        earlier.is_some() || (id.is_some() && forgotten_ms < now_ms() - CALL_LIFETIME_MS);
    Some(QueueReply {
        next_offset: count as i64,
        offsets: Vec::from_iter(is_total.then_some(count as i64)),
        ..QueueReply::ok()
    })
}
