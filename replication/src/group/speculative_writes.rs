//! Decides whether new batches are written to the journal, or speculatively to their segment.

/// The backlog that is worth a segment sync on a volume with enough bandwidth.
const BYTES_DEFAULT: usize = 64 * 1024;
/// Small batches move to the segment at this multiple of that backlog. It exceeds what a producer
/// with Kafka's defaults has in flight: five batches of 16 KiB.
const BACKLOG_FACTOR: usize = 4;

/// When a broker writes batches speculatively.
#[derive(Debug, Default)]
pub struct SpeculativeWrites {
    /// Minimum bytes of a partition that must be waiting for the disk; 0 disables speculative
    /// writes. With `None`, the state of the volume decides.
    pub bytes_min: Option<usize>,
}

/// What the decision remembers about one partition.
#[derive(Debug, Default, Clone, Copy)]
pub struct BacklogHistory {
    /// The largest backlog of the latest appends, which decays with each append.
    peak_bytes: usize,
    was_worthwhile: bool,
}

/// The batches that a partition is about to append.
#[derive(Debug, Clone, Copy)]
pub struct Backlog {
    pub new_bytes: usize,
    /// The partition's earlier batches that still wait for the disk.
    pub unsynced_bytes: usize,
}

impl SpeculativeWrites {
    /// Whether new batches are worth a segment sync. `volume_bytes_min` is the backlog that the
    /// journal asks for while its volume is short of bandwidth.
    pub(super) fn is_worthwhile(
        &self,
        backlog: Backlog,
        volume_bytes_min: Option<u64>,
        history: &mut BacklogHistory,
    ) -> bool {
        let total = backlog.unsynced_bytes + backlog.new_bytes;
        history.peak_bytes = total.max(history.peak_bytes - history.peak_bytes / 8);
        history.was_worthwhile = match (self.bytes_min, volume_bytes_min) {
            (Some(0), _) => false,
            // Each sync empties the backlog, but the batches that follow gather for the next one.
            (None, Some(bytes_min)) => history.peak_bytes as u64 >= bytes_min,
            // Bytes that wait for the journal do not share the sync. A backlog that barely reaches
            // the threshold would sync the segment for its last batch alone, so small batches need
            // a larger backlog to move to the segment than to stay there.
            (bytes_min, _) => {
                let bytes_min = bytes_min.unwrap_or(BYTES_DEFAULT);
                let factor = if history.was_worthwhile {
                    1
                } else {
                    BACKLOG_FACTOR
                };
                backlog.new_bytes >= bytes_min || total >= bytes_min.saturating_mul(factor)
            }
        };
        history.was_worthwhile
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decides for appends of `(new, unsynced)` KiB in turn.
    fn decisions(
        setting: Option<usize>,
        volume: Option<u64>,
        appends: &[(usize, usize)],
    ) -> Vec<bool> {
        let writes = SpeculativeWrites {
            bytes_min: setting.map(|kib| kib << 10),
        };
        let mut history = BacklogHistory::default();
        let decide = |(new, unsynced): &(usize, usize)| {
            let backlog = Backlog {
                new_bytes: new << 10,
                unsynced_bytes: unsynced << 10,
            };
            writes.is_worthwhile(backlog, volume.map(|kib| kib << 10), &mut history)
        };
        appends.iter().map(decide).collect()
    }

    #[test]
    fn small_batches_need_a_larger_backlog_to_move_to_the_segment_than_to_stay() {
        let appends = [(16, 64), (16, 239), (16, 240), (16, 48), (16, 47), (64, 0)];
        let expected = [false, false, true, true, false, true];
        assert_eq!(decisions(None, None, &appends), expected);
    }

    #[test]
    fn a_volume_that_lacks_bandwidth_takes_small_batches_while_their_partition_is_busy() {
        let appends = [(16, 0), (16, 32), (16, 0), (16, 0), (16, 0), (16, 0)];
        let expected = [false, true, true, true, true, false];
        assert_eq!(decisions(None, Some(32), &appends), expected);
        assert_eq!(decisions(None, Some(256), &[(64, 0)]), [false]);
    }

    #[test]
    fn the_setting_overrides_the_state_of_the_volume() {
        assert_eq!(
            decisions(Some(64), Some(12), &[(16, 64), (64, 0)]),
            [false, true]
        );
        assert_eq!(decisions(Some(8), Some(256), &[(16, 0)]), [true]);
        assert_eq!(decisions(Some(0), Some(12), &[(640, 640)]), [false]);
    }
}
