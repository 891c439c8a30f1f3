use super::state::CHUNK_COST_MIN;
use super::*;
use bytes::Bytes;
use tidelog_remote::memory::{Fault, MemoryStore};
use tidelog_storage::batch::BatchBuilder;
use tidelog_storage::log::{Adoption, LogConfig, ObjectWriter, RemoteChange};

const KEY: PartitionKey = PartitionKey {
    topic: uuid::Uuid::nil(),
    partition: 0,
};
const TIMEOUT: Duration = Duration::from_secs(30);

/// A log of 100 offsets, in objects of ten.
struct Fixture {
    store: MemoryStore,
    cache: Arc<ChunkCache>,
    log: Arc<PartitionLog>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    /// Each offset is a chunk. Consumers have room for eight chunks, and other readers for two.
    fn new() -> Fixture {
        Fixture::with(1, 10 * CHUNK_COST_MIN)
    }

    fn with(chunk_bytes: u64, capacity: u64) -> Fixture {
        let (dir, store) = (
            tempfile::tempdir().expect("a directory"),
            MemoryStore::default(),
        );
        let object = |base: i64| {
            let (mut writer, mut bytes) = (ObjectWriter::new(chunk_bytes), Vec::new());
            for offset in base..base + 10 {
                let mut batch = BatchBuilder::new(offset, 0, 1, None);
                batch.push(b"", Some(b"value"));
                bytes.extend(batch.finish());
            }
            writer.push(&bytes).expect("whole batches");
            let (range, footer) = writer
                .finish((1, base as u64), &[], 0, 0)
                .expect("an object");
            bytes.extend(footer);
            store.insert(&KEY.object(&range), Bytes::from(bytes));
            range
        };
        let adoption = Adoption {
            start_offset: 0,
            ranges: (0..100).step_by(10).map(object).collect(),
            ..Adoption::default()
        };
        let log = PartitionLog::open(dir.path(), [0; 16], LogConfig::default(), None);
        let log = Arc::new(log.expect("a log"));
        assert!(log.apply_remote(&RemoteChange::Adopted(adoption)));
        let bucket = Arc::new(Bucket::new(Arc::new(store.clone()), TIMEOUT));
        Fixture {
            cache: ChunkCache::new(bucket, Host::System, dir.path(), capacity),
            store,
            log,
            _dir: dir,
        }
    }

    async fn read(&self, offset: i64, reader: ReaderKind) -> Result<(), RemoteError> {
        let chunk = self.cache.wait(KEY, &self.log, offset, reader).await?;
        assert!((chunk.info().base..chunk.info().end).contains(&offset));
        self.cache.record_read(KEY, &chunk, offset + 1);
        Ok(())
    }

    /// The cached offsets, once all downloads have ended. The paused clock advances only then.
    async fn cached(&self) -> Vec<i64> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let is_cached = |offset: &i64| self.cache.peek(KEY, &self.log, *offset).is_some();
        (0..100).filter(is_cached).collect()
    }

    fn downloads(&self) -> u64 {
        self.cache.bucket.status.downloads.load(Ordering::Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn read_ahead_grows_for_a_sequential_reader_and_crosses_objects() {
    let fixture = Fixture::new();
    fixture
        .read(17, ReaderKind::Consumer)
        .await
        .expect("a chunk");
    assert_eq!(fixture.cached().await, [17, 18]);
    fixture
        .read(18, ReaderKind::Consumer)
        .await
        .expect("a chunk");
    assert_eq!(fixture.cached().await, [17, 18, 19, 20, 21, 22]);
    for offset in 19..100 {
        fixture
            .read(offset, ReaderKind::Consumer)
            .await
            .expect("a chunk");
        assert!(fixture.cache.bytes() <= 8 * CHUNK_COST_MIN);
    }
    assert_eq!(fixture.downloads(), 83);
}

#[tokio::test(start_paused = true)]
async fn a_scan_does_not_evict_the_chunks_of_consumers() {
    let fixture = Fixture::new();
    fixture
        .read(0, ReaderKind::Consumer)
        .await
        .expect("a chunk");
    assert_eq!(fixture.cached().await, [0, 1, 2, 3, 4]);
    for offset in 0..100 {
        fixture
            .read(offset, ReaderKind::Scan)
            .await
            .expect("a chunk");
    }
    assert_eq!(fixture.cached().await[..5], [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn more_readers_than_fit_all_make_progress() {
    let fixture = Fixture::new();
    fixture.store.set_latency(Duration::from_millis(50));
    let readers = (0..100)
        .step_by(3)
        .map(|offset| fixture.read(offset, ReaderKind::Consumer));
    futures_util::future::try_join_all(readers)
        .await
        .expect("all chunks");
    assert!(fixture.cache.bytes() <= 8 * CHUNK_COST_MIN);
    tokio::time::sleep(Duration::from_secs(1)).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    fixture.cache.maintain(false);
    assert_eq!(fixture.cache.bytes(), 0);
}

/// Ten consumers read one chunk of ten batches each, in a cache with room for three.
#[tokio::test(start_paused = true)]
async fn a_small_cache_delays_readers_and_does_not_multiply_downloads() {
    // A reader that is away for long loses its chunk once.
    for (pause_ms, downloads_max) in [(100, 12), (8_000, 22)] {
        let fixture = Fixture::with(u64::MAX, 4 * CHUNK_COST_MIN);
        fixture.store.set_latency(Duration::from_millis(50));
        let consume = async |base: i64| {
            for offset in base..base + 10 {
                fixture
                    .read(offset, ReaderKind::Consumer)
                    .await
                    .expect("a chunk");
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
        };
        futures_util::future::join_all((0..100).step_by(10).map(consume)).await;
        let downloads = fixture.downloads();
        assert!(
            downloads <= downloads_max,
            "{downloads} with pauses of {pause_ms} ms"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_reader_gets_its_turn_before_the_next_chunk_of_another() {
    let fixture = Fixture::with(u64::MAX, CHUNK_COST_MIN);
    fixture
        .read(0, ReaderKind::Consumer)
        .await
        .expect("a chunk");
    let get = |offset| {
        fixture
            .cache
            .get(KEY, &fixture.log, offset, ReaderKind::Consumer)
    };
    for offset in [50, 50, 10, 10] {
        assert_eq!(get(offset).err(), Some(Miss::Pending));
        assert_eq!(fixture.cached().await, Vec::from_iter(0..10));
    }
    fixture
        .read(9, ReaderKind::Consumer)
        .await
        .expect("a chunk");
    assert_eq!(fixture.cached().await, Vec::from_iter(50..60));
    // A reader that never returns delays the others only briefly.
    fixture
        .read(10, ReaderKind::Consumer)
        .await
        .expect("a chunk");
}

#[tokio::test(start_paused = true)]
async fn a_failure_stands_until_a_retry_succeeds() {
    for fault in [Fault::Down, Fault::Hang, Fault::CutBodies] {
        let fixture = Fixture::new();
        fixture.store.set_fault(Some(fault));
        assert!(
            fixture.read(0, ReaderKind::Lookup).await.is_err(),
            "{fault:?}"
        );
        fixture.store.set_fault(None);
        let get = || {
            fixture
                .cache
                .get(KEY, &fixture.log, 0, ReaderKind::Lookup)
                .err()
        };
        assert!(matches!(
            get(),
            Some(Miss::Failed {
                is_retrying: false,
                ..
            })
        ));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(matches!(
            get(),
            Some(Miss::Failed {
                is_retrying: true,
                ..
            })
        ));
        fixture.read(0, ReaderKind::Lookup).await.expect("a chunk");
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_ends_a_wait_for_a_hanging_store() {
    let fixture = Fixture::new();
    fixture.store.set_fault(Some(Fault::Hang));
    let began = Instant::now();
    let (read, ()) = tokio::join!(fixture.read(0, ReaderKind::Consumer), async {
        fixture.cache.stop();
    });
    assert!(read.is_err() && began.elapsed() < TIMEOUT);
}
