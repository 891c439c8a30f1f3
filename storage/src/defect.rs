//! Injectable defects, which prove that the cluster tests would detect such bugs.
//!
//! They exist only in debug builds and with the `defects` feature, which no production build has. The
//! environment variable `TIDELOG_DEFECT` selects one; see `docs/internals/testing.md`.

/// A deliberate bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// `ack-before-write`: the journal reports entries as durable some time before it writes them.
    AckBeforeWrite,
    /// `ack-before-fsync`: the journal writes but never syncs.
    AckBeforeFsync,
    /// `journal-without-flush`: the journal writes with `O_DIRECT` but without `O_DSYNC`, so its
    /// entries can remain in the device's volatile cache.
    JournalWithoutFlush,
    /// `reference-without-flush`: the journal refers to batches in a segment that was not synced.
    ReferenceWithoutFlush,
    /// `checkpoint-without-flush`: a checkpoint does not sync the segments that it covers.
    CheckpointWithoutFlush,
    /// `state-without-flush`: a checkpoint refers to a state file that was not synced.
    StateWithoutFlush,
    /// `apply-before-commit`: the leader commits entries that only it has, by counting sent entries
    /// as acknowledged.
    ApplyBeforeCommit,
    /// `no-dedupe`: a retried batch is written again.
    NoDedupe,
    /// `last-stable-offset`: the last stable offset is one past the first record of an open
    /// transaction.
    LastStableOffset,
    /// `erase-skips-segments`: an erasure leaves the segments as they are.
    EraseSkipsSegments,
    /// `erase-skips-journal`: an erasure leaves the journal as it is.
    EraseSkipsJournal,
    /// `erase-skips-objects`: an erasure leaves the objects in remote storage as they are.
    EraseSkipsObjects,
    /// `erase-skips-cache`: an erasure leaves the cache of those objects as it is.
    EraseSkipsCache,
    /// `erase-skips-retained`: an erasure leaves MQTT's retained messages as they are.
    EraseSkipsRetained,
}

impl Defect {
    /// Whether this defect is enabled.
    #[cfg(any(feature = "defects", debug_assertions))]
    pub fn is_on(self) -> bool {
        use std::sync::OnceLock;
        static ON: OnceLock<String> = OnceLock::new();
        let on = ON.get_or_init(|| std::env::var("TIDELOG_DEFECT").unwrap_or_default());
        let name = match self {
            Defect::AckBeforeWrite => "ack-before-write",
            Defect::AckBeforeFsync => "ack-before-fsync",
            Defect::JournalWithoutFlush => "journal-without-flush",
            Defect::ReferenceWithoutFlush => "reference-without-flush",
            Defect::CheckpointWithoutFlush => "checkpoint-without-flush",
            Defect::StateWithoutFlush => "state-without-flush",
            Defect::ApplyBeforeCommit => "apply-before-commit",
            Defect::NoDedupe => "no-dedupe",
            Defect::LastStableOffset => "last-stable-offset",
            Defect::EraseSkipsSegments => "erase-skips-segments",
            Defect::EraseSkipsJournal => "erase-skips-journal",
            Defect::EraseSkipsObjects => "erase-skips-objects",
            Defect::EraseSkipsCache => "erase-skips-cache",
            Defect::EraseSkipsRetained => "erase-skips-retained",
        };
        on == name
    }

    /// Always false in a production build.
    #[cfg(not(any(feature = "defects", debug_assertions)))]
    pub const fn is_on(self) -> bool {
        false
    }
}
