//! Syncs many logs in sequence.
//!
//! On its own, each sync would wait for its pages and then for the file system's journal commit
//! before the next sync could start. Instead, writeback is started for several logs first. Their
//! pages are written in parallel, and one file system commit covers them all.

use super::PartitionLog;

/// Maximum number of logs whose writeback starts together.
const LOGS_MAX: usize = 64;
/// No further log joins a batch after this many bytes, because journal writes queue behind them on
/// the disk.
const BYTES_MAX: u64 = 2 * 1024 * 1024;

/// Yields `all` in order, for the caller to sync their logs. Writeback of each log has started by
/// the time it is yielded. Blocks on disk I/O.
pub fn with_batched_writeback<'a, T>(
    all: &'a [T],
    log_of: impl Fn(&T) -> Option<&PartitionLog> + 'a,
) -> impl Iterator<Item = &'a T> {
    let mut started = 0;
    all.iter().enumerate().map(move |(index, item)| {
        if index == started {
            let mut bytes = 0;
            for next in all[index..].iter().take(LOGS_MAX) {
                bytes += log_of(next).map_or(0, PartitionLog::start_writeback);
                started += 1;
                if bytes >= BYTES_MAX {
                    break;
                }
            }
        }
        item
    })
}

impl PartitionLog {
    /// Starts writeback of the active segment. Returns an upper bound on the bytes written.
    fn start_writeback(&self) -> u64 {
        let active = self.segments.read().last().cloned();
        active.map_or(0, |segment| segment.start_writeback())
    }
}
