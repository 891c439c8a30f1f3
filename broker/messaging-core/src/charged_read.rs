//! Reads records from a partition's leader, within the budget of the client.
//!
//! A response takes memory from its arrival on, but its reader can charge it only later. Thousands of
//! clients may read at once, so the leader withholds records that exceed what the reader has charged
//! by more than an allowance. The reader then charges their size, and reads again.

use super::Core;
use super::deliveries::memory_bytes;
use tidelog_broker_cluster::rpc::QueueReply;
use tidelog_broker_cluster::rpc::keyed::KeyedReply;
use tidelog_budget::Charge;
use tidelog_messaging::Result;
use tokio::sync::Semaphore;

/// The allowance of any read. It is less than the fixed charge of a consumer.
const SMALL_ALLOWANCE_BYTES: usize = 4 << 10;
/// The allowance that spares a consumer with a backlog its second request.
const LARGE_ALLOWANCE_BYTES: usize = 1 << 20;
const LARGE_ALLOWANCES: usize = 16;

/// The large allowances of a broker. No read waits for one.
pub struct Allowances(Semaphore);

impl Default for Allowances {
    fn default() -> Allowances {
        Allowances(Semaphore::new(LARGE_ALLOWANCES))
    }
}

/// A response whose contents the leader may have withheld.
pub trait Withheld {
    /// The memory that its contents take.
    fn memory_bytes(&self) -> usize;
    /// The memory that the withheld contents would take.
    fn withheld_bytes(&self) -> u64;
}

impl Withheld for QueueReply {
    fn memory_bytes(&self) -> usize {
        memory_bytes(&self.records)
    }

    fn withheld_bytes(&self) -> u64 {
        self.withheld_bytes
    }
}

impl Withheld for KeyedReply {
    fn memory_bytes(&self) -> usize {
        self.field_bytes()
    }

    fn withheld_bytes(&self) -> u64 {
        self.withheld_bytes
    }
}

/// Returns the leader's response, and a charge that covers its records. `request` gets the call's
/// `bytes_max`. `expects_records` is false for a read that will probably wait at the end of the log.
pub async fn read_charged<R: Withheld, F: Future<Output = Result<R>>>(
    core: &Core,
    mut charge: Charge,
    mut expects_records: bool,
    mut request: impl FnMut(Option<u64>) -> F,
) -> Result<(R, Charge)> {
    loop {
        let bytes = {
            let large = expects_records.then(|| core.read_allowances.0.try_acquire());
            let allowance = match large {
                Some(Ok(_)) => LARGE_ALLOWANCE_BYTES,
                _ => SMALL_ALLOWANCE_BYTES,
            };
            let reply = request(Some((charge.bytes() + allowance) as u64)).await?;
            let bytes = reply.memory_bytes() + reply.withheld_bytes() as usize;
            if reply.withheld_bytes() == 0 && charge.resize_if_free(bytes) {
                return Ok((reply, charge));
            }
            bytes
        };
        charge.resize_from(0, bytes).await?;
        expects_records = true;
    }
}

/// Replaces the records of the leader's response with their size, if they exceed `bytes_max`.
pub fn withhold_excess(reply: QueueReply, bytes_max: Option<u64>) -> QueueReply {
    let bytes: usize = reply.records.iter().map(|it| it.fields.len()).sum();
    if bytes_max.is_none_or(|max| bytes as u64 <= max) {
        return reply;
    }
    QueueReply {
        withheld_bytes: memory_bytes(&reply.records) as u64,
        ..QueueReply::ok()
    }
}
