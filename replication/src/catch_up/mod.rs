//! Copies the committed batches that a replica is missing from the segments of another replica. Catching
//! up, rebuilds and reassignments all copy in this way (decision 0059).
//!
//! A `transfer` brings one log to the state of a snapshot. Its `reader` sends each `request` when the
//! `scheduler` has space in the `window` of the source. `progress` sums up all transfers, and `disk` runs
//! their writes. The source's side is `partition/copy_source.rs`.

mod disk;
mod progress;
mod reader;
mod request;
mod scheduler;
mod transfer;
mod window;

pub(crate) use disk::{blocking, retry_while_disk_full};
pub use progress::{CopyOutlook, CopyProgress};
pub use reader::Recipient;
pub(crate) use request::{Absent, CorruptSource, read_batches, read_corrupt_bytes};
pub use scheduler::{CopyNeed, PAUSE_MAX, Scheduler, SpaceCheck, Urgency};
pub use transfer::Transfer;
pub use window::WINDOW_BYTES_MAX;
