//! The budget for decompression, which bounds its memory and keeps it off the request threads.
//!
//! A request may decompress a little on its own thread ([`InlineAllowance`]). Other work takes one
//! of the process's slots: there is one per processor for batches of usual size, and one for all
//! larger batches, so that batches which expand enormously delay only each other.

use std::sync::LazyLock;
use std::thread::available_parallelism;
use tidelog_replication::host::Host;
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::compression::Compression;
use tokio::sync::Semaphore;

/// Decompressed bytes that one request may produce on its thread; less than a millisecond's work.
const INLINE_BYTES: usize = 256 << 10;
/// Compressing a byte costs about this much more than decompressing one.
const COMPRESSION_COST: usize = 16;
/// The ratio by which a batch is expected to expand before it is read.
const EXPECTED_RATIO: usize = 4;
/// The largest decompressed size in a slot for usual batches.
pub const USUAL_BYTES_MAX: usize = 8 << 20;

static USUAL_SLOTS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, usize::from)));
static LARGE_SLOT: Semaphore = Semaphore::const_new(1);
static LOOKUP_SLOTS: Semaphore = Semaphore::const_new(4);

/// A kind of slot.
#[derive(Debug, Clone, Copy)]
pub enum Slot {
    /// For at most [`USUAL_BYTES_MAX`].
    Usual,
    Large,
    /// For a search by timestamp, which may also wait for the disk.
    Lookup,
}

impl Slot {
    /// Waits for a slot, and does `work` on another thread; `None` if `work` panicked.
    pub async fn run<T: Send + 'static>(
        self,
        host: &Host,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let slots: &'static Semaphore = match self {
            Slot::Usual => &USUAL_SLOTS,
            Slot::Large => &LARGE_SLOT,
            Slot::Lookup => &LOOKUP_SLOTS,
        };
        let permit = slots.acquire().await.ok()?;
        // The work keeps the slot even if the caller stops waiting.
        let done = host.spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await.ok()
    }
}

/// The work that one request may still do on its own thread, in decompressed bytes.
#[derive(Debug)]
pub struct InlineAllowance(usize);

impl Default for InlineAllowance {
    fn default() -> InlineAllowance {
        InlineAllowance(INLINE_BYTES)
    }
}

impl InlineAllowance {
    /// The bytes to which a batch may decompress inline, if it is worth trying. `stored` is the codec
    /// of the topic. Uncompressed records that stay so are free: they are read like the request.
    pub fn limit(&self, header: &BatchHeader, stored: Option<Compression>) -> Option<usize> {
        let Some(cost) = cost_per_byte(header, stored) else {
            return Some(usize::MAX);
        };
        let limit = self.0 / cost;
        (header.size_in_bytes() * EXPECTED_RATIO <= limit).then_some(limit)
    }

    /// Subtracts the cost of a batch that decompressed to `bytes`.
    pub fn spend(&mut self, header: &BatchHeader, stored: Option<Compression>, bytes: usize) {
        if let Some(cost) = cost_per_byte(header, stored) {
            let bytes = bytes.max(header.size_in_bytes());
            self.0 = self.0.saturating_sub(bytes.saturating_mul(cost));
        }
    }
}

fn cost_per_byte(header: &BatchHeader, stored: Option<Compression>) -> Option<usize> {
    let sent = header.compression().ok()?;
    match stored {
        Some(stored) if stored != sent => Some(COMPRESSION_COST),
        _ => (sent != Compression::None).then_some(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_storage::batch::{BatchBuilder, rebuild};

    fn header(codec: Compression) -> BatchHeader {
        let mut batch = BatchBuilder::new(0, 0, 1000, None);
        batch.push(b"", Some(&[0; 1000]));
        BatchHeader::parse(&rebuild::recompressed(&batch.finish(), codec).unwrap()).unwrap()
    }

    #[test]
    fn the_batches_of_a_request_share_one_allowance() {
        let (zstd, plain) = (header(Compression::Zstd), header(Compression::None));
        let mut allowance = InlineAllowance::default();
        assert_eq!(allowance.limit(&zstd, None), Some(INLINE_BYTES));
        allowance.spend(&zstd, None, 1000);
        allowance.spend(&plain, None, 1 << 20);
        assert_eq!(allowance.limit(&zstd, None), Some(INLINE_BYTES - 1000));
        allowance.spend(&zstd, None, INLINE_BYTES);
        assert_eq!(allowance.limit(&zstd, None), None);
        assert_eq!(allowance.limit(&plain, Some(Compression::Gzip)), None);
        assert_eq!(allowance.limit(&plain, None), Some(usize::MAX));
    }
}
