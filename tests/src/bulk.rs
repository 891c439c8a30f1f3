//! Writes many large records, to make followers lag far behind.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ListOffsetsRequest, ProduceRequest};
use tidelog_jepsen::History;

use crate::load::key_of;
use crate::produce::{PRODUCE_VERSION, batch, request};
use crate::read::topic_name;
use crate::wait;
use crate::wire::Wire;

/// The size of one record. Each record is its own batch.
pub const RECORD_BYTES: usize = 64 << 10;

const SERVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum requests in flight.
const IN_FLIGHT_MAX: usize = 8;

/// The first value, far above those of a [`crate::load::Load`].
const FIRST_VALUE: u64 = 2_000_000_000;

/// The history process ID of these writes is this value plus the partition index.
const PROCESS: u32 = 2_000;

/// Writes `bytes` to one partition through its leader and adds each record to `history`. Each call
/// for the same partition needs a different `round`.
///
/// # Errors
/// Fails on any error, since no faults are injected while this runs.
pub async fn write(
    leader: SocketAddr,
    topic: &str,
    partition: i32,
    bytes: u64,
    round: u64,
    history: &mut History,
) -> Result<()> {
    let mut wire = Wire::connect(leader).await?;
    wait_until_serving(&mut wire, topic, partition).await?;
    let key = key_of(topic, partition);
    let first = FIRST_VALUE + round * 100_000_000;
    let count = bytes.div_ceil(RECORD_BYTES as u64);
    let mut sent = Vec::new();
    for n in 0..count + IN_FLIGHT_MAX as u64 {
        if n < count {
            let records = batch([value(first + n).into()])?;
            let (id, body) = wire.encode(&request(topic, partition, records), PRODUCE_VERSION)?;
            wire.send_frame(&body).await?;
            sent.push(id);
        }
        let Some(completed) = n.checked_sub(IN_FLIGHT_MAX as u64).filter(|a| *a < count) else {
            continue;
        };
        let mut frame = wire.receive_frame().await?.context("a response")?;
        let id = sent[usize::try_from(completed)?];
        let response = Wire::decode::<ProduceRequest>(&mut frame, PRODUCE_VERSION, id)?;
        let result = &response.responses[0].partition_responses[0];
        ensure!(result.error_code == 0, "{key}: error {}", result.error_code);
        let process = PROCESS + partition.cast_unsigned();
        history.send_ok(process, &key, first + completed, Some(result.base_offset));
    }
    Ok(())
}

/// Waits until the leader is serving. On a busy machine, a newly elected leader fails the writes it
/// has accepted if it does not reach a majority in time.
async fn wait_until_serving(wire: &mut Wire, topic: &str, partition: i32) -> Result<()> {
    let query = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_timestamp(-1);
    let query = ListOffsetsTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![query]);
    let request = ListOffsetsRequest::default().with_topics(vec![query]);
    wait::until("the leader to serve requests", SERVE_TIMEOUT, async || {
        let result = wire.call(&request, 5).await?;
        Ok((result.topics[0].partitions[0].error_code == 0).then_some(()))
    })
    .await
}

/// Returns `n` followed by bytes derived from it, so that all records differ.
fn value(n: u64) -> Vec<u8> {
    let mut value = format!("{n} ").into_bytes();
    let mut state = n;
    while value.len() < RECORD_BYTES {
        // Steele, Lea and Flood's SplitMix64: fast, with incompressible output.
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = state;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        value.extend_from_slice(&(word ^ (word >> 31)).to_le_bytes());
    }
    value
}
