//! The plain data of cluster linking, which brokers, the link service and commands share. `state` and
//! `coverage` are stored in the metadata, and `request` has the messages that manage them. `standby`
//! has what a link copies besides records, if it copies a whole cluster. `check` has the results of
//! comparing two clusters, and [`deleted_entries`] serves that comparison and backups.
//! [`restored_progress`] sets the progress of a queue in a restore. [`erasure`] has the orders that erase
//! records, which a standby follows.

mod check;
mod coverage;
pub mod deleted_entries;
pub mod erasure;
mod request;
pub mod restored_progress;
mod standby;
mod state;

pub use check::*;
pub use coverage::*;
pub use request::*;
pub use standby::*;
pub use state::*;
