//! Brokers validate records before they store them.

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use tidelog_client::{Compression, Consumer, ConsumerConfig, StartPosition};
use tidelog_tests::batch::{Batch, put_record, put_varint};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::produce::{PRODUCE_VERSION, request};
use tidelog_tests::txn::TxnProducer;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, wait};

use super::RECOVERY_TIMEOUT;
use super::record_responses::{create_and_connect, start};

const INVALID_RECORD: i16 = 87;
const TRANSACTIONAL: i16 = 0x10;

fn compressed(mut batch: Batch, codec: Compression) -> Result<Batch> {
    batch.records = codec.compress(&batch.records, Vec::new())?.into();
    batch.attributes |= codec.id();
    Ok(batch)
}

/// One record with a key and `bytes` zeros, in a few KB of zstd.
fn zeros(bytes: usize) -> Result<Batch> {
    let batch = Batch::keyed(&[(Some(b"key"), &vec![0; bytes])]);
    compressed(batch, Compression::Zstd)
}

fn produce_request(topic: &str, batch: Bytes) -> ProduceRequest {
    request(topic, 0, batch).with_timeout_ms(600_000)
}

async fn send(wire: &mut Wire, request: &ProduceRequest) -> Result<i32> {
    let (correlation_id, frame) = wire.encode(request, PRODUCE_VERSION)?;
    wire.send_frame(&frame).await?;
    Ok(correlation_id)
}

/// The error code and base offset of each batch of the request.
async fn receive(wire: &mut Wire, correlation_id: i32) -> Result<Vec<(i16, i64)>> {
    let mut frame = wire.receive_frame().await?.context("no response")?;
    let response = Wire::decode::<ProduceRequest>(&mut frame, PRODUCE_VERSION, correlation_id)?;
    let partitions = response.responses.iter();
    let partitions = partitions.flat_map(|topic| &topic.partition_responses);
    Ok(partitions.map(|p| (p.error_code, p.base_offset)).collect())
}

async fn produce(wire: &mut Wire, topic: &str, batch: &Batch) -> Result<(i16, i64)> {
    let correlation_id = send(wire, &produce_request(topic, batch.encode())).await?;
    Ok(receive(wire, correlation_id).await?[0])
}

/// The offset and the length of the value of the first `count` records.
async fn consume(cluster: &Cluster, topic: &str, count: usize) -> Result<Vec<(i64, usize)>> {
    let mut consumer =
        Consumer::new(client(&cluster.bootstrap()), ConsumerConfig::default()).await?;
    let start = (topic.to_owned(), 0, StartPosition::Earliest);
    consumer.assign([start]).await?;
    let mut records = Vec::new();
    while records.len() < count {
        let fetched = tokio::time::timeout(RECOVERY_TIMEOUT, consumer.next()).await??;
        let lengths = fetched.records.iter();
        records.extend(lengths.map(|r| (r.offset, r.value.as_ref().map_or(0, Bytes::len))));
    }
    Ok(records)
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_would_stop_consumers_are_rejected() -> Result<()> {
    let cluster = start().await?;
    let mut wire = create_and_connect(&cluster, "checked", &[]).await?;
    // Length 10, attributes, two deltas, a null key, a null value, and the header count.
    let mut record = BytesMut::from(&[20, 0, 0, 0, 1, 1][..]);
    put_varint(&mut record, i32::MAX);
    let too_many_headers = Batch {
        records: record.freeze(),
        ..Batch::of(&[b""])
    };
    let too_many_records = Batch {
        count: i32::MAX,
        last_offset_delta: i32::MAX - 1,
        ..Batch::of(&[b"one"])
    };
    for codec in Compression::ALL {
        for batch in [&too_many_headers, &too_many_records] {
            let batch = compressed(batch.clone(), codec)?;
            let (code, _) = produce(&mut wire, "checked", &batch).await?;
            ensure!(code == INVALID_RECORD, "{codec}, {batch:?}: {code}");
        }
        if codec != Compression::None {
            let mut not_compressed = Batch::of(&[b"these bytes are not compressed"]);
            not_compressed.attributes = codec.id();
            let (code, _) = produce(&mut wire, "checked", &not_compressed).await?;
            ensure!(code == INVALID_RECORD, "{codec}: {code}");
        }
    }
    let first = produce(&mut wire, "checked", &Batch::of(&[b"good"])).await?;
    ensure!(first == (0, 0), "{first:?}");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn wrong_offset_deltas_are_corrected() -> Result<()> {
    let cluster = start().await?;
    let mut wire = create_and_connect(&cluster, "deltas", &[]).await?;
    let mut records = BytesMut::new();
    put_record(&mut records, 1_000_000, b"a");
    put_record(&mut records, 0, b"bb");
    let batch = Batch {
        records: records.freeze(),
        ..Batch::of(&[b"", b""])
    };
    for (codec, offset) in [(Compression::None, 0), (Compression::Lz4, 2)] {
        let batch = compressed(batch.clone(), codec)?;
        ensure!(produce(&mut wire, "deltas", &batch).await? == (0, offset));
    }
    let read = consume(&cluster, "deltas", 4).await?;
    ensure!(read == [(0, 1), (1, 2), (2, 1), (3, 2)], "{read:?}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_decompressed_size_is_limited_by_max_message_bytes() -> Result<()> {
    let cluster = start().await?;
    let mut wire = create_and_connect(&cluster, "default", &[]).await?;
    create_and_connect(&cluster, "raised", &[("max.message.bytes", "2097152")]).await?;
    let large = zeros(31 << 20)?;
    let (code, _) = produce(&mut wire, "default", &large).await?;
    ensure!(code == ResponseError::MessageTooLarge.code(), "{code}");
    ensure!(produce(&mut wire, "raised", &large).await? == (0, 0));
    ensure!(produce(&mut wire, "default", &zeros(29 << 20)?).await? == (0, 0));
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn small_batches_do_not_overtake_batches_that_are_still_being_decompressed() -> Result<()> {
    let cluster = start().await?;
    let mut wire = create_and_connect(&cluster, "ordered", &[]).await?;
    let sizes = [9 << 20, 1, 1 << 20, 2, 3, 9 << 20, 4];
    for (first, producer_id) in [(0, -1), (7, 42)] {
        let mut sent = Vec::new();
        for (sequence, size) in (0..).zip(sizes) {
            let mut batch = zeros(size)?;
            if producer_id >= 0 {
                batch = batch.with_producer(producer_id, 0, sequence);
            }
            sent.push(send(&mut wire, &produce_request("ordered", batch.encode())).await?);
        }
        for (offset, correlation_id) in (first..).zip(sent) {
            let received = receive(&mut wire, correlation_id).await?;
            ensure!(received == [(0, offset)], "{received:?} at {offset}");
        }
    }
    // A producer with `acks=0` closes its connection right after sending.
    let mut wire = create_and_connect(&cluster, "unacknowledged", &[]).await?;
    for size in sizes {
        let request = produce_request("unacknowledged", zeros(size)?.encode()).with_acks(0);
        send(&mut wire, &request).await?;
    }
    drop(wire);
    let read = consume(&cluster, "unacknowledged", sizes.len()).await?;
    ensure!(read == (0..).zip(sizes).collect::<Vec<_>>(), "{read:?}");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn without_acknowledgements_a_rejected_batch_cancels_no_other() -> Result<()> {
    let cluster = start().await?;
    let mut wire = create_and_connect(&cluster, "partly", &[]).await?;
    let mut request = produce_request("partly", zeros(9 << 20)?.encode()).with_acks(0);
    let partitions = &mut request.topic_data[0].partition_data;
    partitions.insert(0, partitions[0].clone().with_index(7));
    send(&mut wire, &request).await?;
    ensure!(wire.receive_frame().await?.is_none());
    ensure!(consume(&cluster, "partly", 1).await? == [(0, 9 << 20)]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_may_begin_with_a_batch_that_is_decompressed_off_the_request_thread()
-> Result<()> {
    let cluster = start().await?;
    let mut wire = create_and_connect(&cluster, "ledger", &[]).await?;
    let mut producer = TxnProducer::init(&cluster, "large", 60_000, false).await?;
    let mut batch = zeros(1 << 20)?.with_producer(producer.producer_id, producer.epoch, 0);
    batch.attributes |= TRANSACTIONAL;
    let request = producer.request_of("ledger", 0, batch.encode());
    wait::until("the batch is written", RECOVERY_TIMEOUT, async || {
        let correlation_id = send(&mut wire, &request).await?;
        Ok((receive(&mut wire, correlation_id).await? == [(0, 0)]).then_some(()))
    })
    .await?;
    ensure!(producer.end(&cluster, true).await? == 0);
    ensure!(consume(&cluster, "ledger", 1).await? == [(0, 1 << 20)]);
    Ok(())
}

/// Without a limit, the flood would decompress to 2 TB.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn batches_that_expand_enormously_delay_no_other_producer() -> Result<()> {
    let cluster = start().await?;
    create_and_connect(&cluster, "flooded", &[("cleanup.policy", "compact")]).await?;
    let mut other = create_and_connect(&cluster, "other", &[]).await?;
    let mut flood = produce_request("flooded", zeros(250 << 20)?.encode());
    let partitions = &mut flood.topic_data[0].partition_data;
    partitions.resize(500, partitions[0].clone());
    let mut flooders = Vec::new();
    for _ in 0..16 {
        let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
        send(&mut wire, &flood).await?;
        flooders.push(wire);
    }
    // The first batch is decompressed on the request thread, and the second off it.
    for (offset, size) in [(0, 100), (1, 1 << 20)] {
        let batch = zeros(size)?;
        let produced = tokio::time::timeout(RECOVERY_TIMEOUT, produce(&mut other, "other", &batch));
        ensure!(produced.await?? == (0, offset));
    }
    let pid = cluster
        .broker(1)
        .pid()
        .context("the broker is not running")?;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak_kib: u64 = peak
        .context("VmHWM")?
        .trim_end_matches("kB")
        .trim()
        .parse()?;
    ensure!(peak_kib < 400 << 10, "{peak_kib} KiB");
    Ok(())
}
