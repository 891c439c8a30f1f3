//! Benchmarks a fetch served from the log: reading the batches of several partitions and encoding
//! one response.
//!
//! `cargo bench -p tidelog-broker --bench fetch` writes to the disk that holds the target
//! directory.

use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use std::hint::black_box;
use std::time::Duration;
use tidelog_broker_kafka::api::records::fetch_encode::{
    FetchResult, PartitionResult, TopicResult, encode,
};
use tidelog_broker_kafka::wire::response::EncodedResponse;
use tidelog_broker_kafka::wire::response::Head;
use tidelog_storage::batch::BatchBuilder;
use tidelog_storage::log::{AppendBatch, BatchOrigin, LogConfig, PartitionLog};

const HEAD: Head = Head {
    version: 12,
    correlation_id: 1,
};
const BATCHES: usize = 16;
const BATCH_RECORDS: usize = 16;
const MAX_PARTITION_BYTES: usize = 1 << 20;

fn fill(log: &PartitionLog) {
    let mut builder = BatchBuilder::new(0, -1, 1_700_000_000_000, None);
    for _ in 0..BATCH_RECORDS {
        builder.push(b"", Some(&[7; 1000]));
    }
    let batch = AppendBatch {
        bytes: builder.finish(),
        index: 0,
        leader_epoch: 1,
        origin: BatchOrigin::Client,
    };
    log.append(&vec![batch; BATCHES]).expect("applied");
}

fn build_response(logs: &[PartitionLog]) -> EncodedResponse {
    let partitions = logs.iter().enumerate().map(|(index, log)| {
        let end = log.log_end_offset();
        let read = log
            .read_as(0, end, MAX_PARTITION_BYTES, true)
            .expect("batches");
        PartitionResult {
            index: index as i32,
            high_watermark: end,
            last_stable_offset: end,
            log_start_offset: 0,
            records: read.slices,
            ..PartitionResult::default()
        }
    });
    let topic = TopicResult {
        name: TopicName(StrBytes::from_static_str("topic")),
        partitions: partitions.collect(),
        ..TopicResult::default()
    };
    let response = FetchResult {
        topics: vec![topic],
        ..FetchResult::default()
    };
    encode(HEAD, response).expect("a response")
}

fn assemble(criterion: &mut Criterion) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    let mut group = criterion.benchmark_group("fetch assembly");
    for count in [1, 6, 100] {
        let open = |partition: i32| {
            let log_dir = dir.path().join(format!("{count}-{partition}"));
            let config = LogConfig::default();
            let log = PartitionLog::open(&log_dir, [1; 16], config, None);
            let log = log.expect("a log");
            fill(&log);
            log
        };
        let logs: Vec<PartitionLog> = (0..count).map(open).collect();
        let id = BenchmarkId::from_parameter(format!("{count} partitions of 256 KB"));
        group.bench_function(id, |bencher| {
            bencher.iter(|| black_box(build_response(&logs)))
        });
    }
    group.finish();
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(20)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2));
    targets = assemble
}
criterion_main!(benches);
