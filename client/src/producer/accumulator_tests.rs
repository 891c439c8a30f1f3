use super::super::partition_state::{BatchId, Payload};
use super::*;
use crate::mock::partitions;
use crate::waits::FailureHistory;
use futures_util::FutureExt;

const RECORD_BYTES: usize = 1000;

fn record() -> Record {
    Record::new("t", vec![0; RECORD_BYTES - 100])
}

/// Has buffer space for four records, two of which fill a batch.
fn accumulator() -> Accumulator {
    let config = ProducerConfig::default()
        .with_buffer_bytes(4 * RECORD_BYTES)
        .with_batch_bytes(2 * RECORD_BYTES)
        .with_linger(Duration::from_secs(3600));
    Accumulator::new(&config)
}

fn put(accumulator: &Accumulator, partition: i32) {
    assert!(accumulator.try_reserve(RECORD_BYTES));
    let record = record().with_partition(partition);
    accumulator
        .append(&record, 0, &partitions(&[true; 2]), RECORD_BYTES)
        .expect("append succeeds");
}

/// Takes the batches that are due.
fn due(accumulator: &Accumulator) -> Vec<FilledBatch> {
    accumulator.take_due(Instant::now(), |_, _| false).0.into()
}

fn written(accumulator: &Accumulator, filled: FilledBatch) {
    let batch = Batch {
        id: BatchId::whole(filled.number),
        slot: 0,
        payload: Payload::Packing,
        count: filled.builder.count(),
        uncompressed_bytes: filled.builder.len(),
        stamp: None,
        maybe_written: false,
        is_in_doubt: false,
        deadline: filled.opened_at,
        reserved_bytes: filled.reserved_bytes,
        notifier: filled.notifier,
        causes: FailureHistory::default(),
    };
    accumulator.finish(batch, Ok(Written::default()));
}

/// If open batches were sent whenever a caller waits, each would be only as large as the space that
/// its predecessor freed.
#[tokio::test]
async fn open_batches_close_early_only_if_nothing_else_frees_space() {
    let accumulator = accumulator();
    for partition in [0, 0, 0, 1] {
        put(&accumulator, partition);
    }
    let mut waiting = Box::pin(accumulator.reserve(3 * RECORD_BYTES));
    assert!(waiting.as_mut().now_or_never().is_none());
    let full = due(&accumulator);
    assert_eq!(full.len(), 1);
    assert_eq!((full[0].partition, full[0].builder.count()), (0, 2));
    assert!(
        due(&accumulator).is_empty(),
        "the full batch will free space"
    );
    for batch in full {
        written(&accumulator, batch);
    }
    assert!(waiting.as_mut().now_or_never().is_none());
    let cut: Vec<i32> = due(&accumulator).iter().map(|b| b.partition).collect();
    assert_eq!(cut, [0, 1]);
}

#[test]
fn a_batch_preallocates_the_size_of_its_predecessor() {
    let accumulator = accumulator();
    for partition in [0, 0, 0, 0] {
        put(&accumulator, partition);
    }
    let state = accumulator.state.lock();
    let open = state.topics[0].partitions[0].open.as_ref();
    assert!(open.expect("an open batch").batch.builder.capacity() >= 2 * RECORD_BYTES - 200);
}

/// Later batches of the same size would be rejected too.
#[test]
fn a_too_large_batch_temporarily_reduces_the_batch_size() {
    let accumulator = accumulator();
    let name: Arc<str> = "t".into();
    put(&accumulator, 0);
    assert_eq!(
        accumulator.reduce_batch_size(&name, 2 * RECORD_BYTES),
        RECORD_BYTES
    );
    assert_eq!(
        accumulator.reduce_batch_size(&name, 3 * RECORD_BYTES),
        RECORD_BYTES
    );
    put(&accumulator, 0);
    let full = due(&accumulator);
    assert_eq!((full.len(), full[0].builder.count()), (1, 1));
    accumulator.state.lock().topics[0].reduced_size = Some((RECORD_BYTES, Instant::now()));
    for _ in 0..2 {
        put(&accumulator, 1);
    }
    assert!(
        due(&accumulator).is_empty(),
        "a batch holds two records again"
    );
}
