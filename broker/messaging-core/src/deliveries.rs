//! Turns the records from a queue's leader into deliveries, and charges their memory.

use crate::access::DeliveryPermit;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::DeliveredRecord;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_budget::Charge;
use tidelog_messaging::{Delivery, DeliveryId, DeliveryMemory, record};

/// The most bytes that are decoded inline. Decoding more takes so long that the thread's other
/// tasks move to another thread.
const INLINE_BYTES_MAX: usize = 32 << 20;

/// Returns the memory that the records take once they are decoded.
pub fn memory_bytes(records: &[DeliveredRecord]) -> usize {
    let of_record = |record: &DeliveredRecord| record::decoded_bytes(&record.fields);
    records.iter().map(of_record).sum()
}

/// Decodes the records into deliveries. `charge` should cover the [`memory_bytes`] of the records.
pub fn deliveries(
    _: &DeliveryPermit,
    partition: i32,
    records: Vec<DeliveredRecord>,
    charge: Charge,
) -> Vec<Delivery> {
    let is_large = charge.bytes() > INLINE_BYTES_MAX;
    let memory = DeliveryMemory(Some(Arc::new(charge)));
    let decode = |record| delivery(partition, record, memory.clone());
    let decode_all = || records.into_iter().map(decode).collect();
    match is_large {
        true => blocking(decode_all),
        false => decode_all(),
    }
}

fn delivery(partition: i32, record: DeliveredRecord, memory: DeliveryMemory) -> Delivery {
    Delivery {
        id: DeliveryId {
            partition,
            offset: record.offset,
            count: record.deliveries as u16,
        },
        failures: record.failures as u16,
        appended_ms: record.timestamp_ms,
        first_delivered_ms: record.first_delivered_ms,
        bytes: record.fields.len() as u64,
        message: record::decode(record.fields),
        memory,
    }
}
