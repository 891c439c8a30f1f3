//! Many logs that are synced one after the other.
//!
//! Each sync would wait for its own pages, then for the file system's note of where they are, and
//! only then could the next one begin. So the pages of several logs are sent to the disk first: they
//! are written side by side, and one note of the file system serves them all.

use super::PartitionLog;

/// Logs whose pages are sent together,
const LOGS_MAX: usize = 64;
/// and bytes after which no other follows: journals wait for what the disk was given before.
const BYTES_MAX: u64 = 2 * 1024 * 1024;

/// Gives `all` in their order, for the caller to sync their logs. Their pages are on the way to the
/// disk by then. Blocks on the disk.
pub fn in_turn_to_sync<'a, T>(
    all: &'a [T],
    log_of: impl Fn(&T) -> Option<&PartitionLog> + 'a,
) -> impl Iterator<Item = &'a T> {
    let mut sent = 0;
    all.iter().enumerate().map(move |(place, one)| {
        if place == sent {
            let mut bytes = 0;
            for next in all[place..].iter().take(LOGS_MAX) {
                bytes += log_of(next).map_or(0, PartitionLog::send_unsynced);
                sent += 1;
                if bytes >= BYTES_MAX {
                    break;
                }
            }
        }
        one
    })
}

impl PartitionLog {
    /// Of the segment being written; how many bytes that is at most.
    fn send_unsynced(&self) -> u64 {
        let active = self.segments.read().last().cloned();
        active.map_or(0, |segment| segment.send_unsynced())
    }
}
