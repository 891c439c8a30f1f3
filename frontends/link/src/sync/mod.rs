//! Copies the state that is not in the logs: `topics` with their settings, the `offsets` of groups,
//! and `acls`. `groups` has the requests for offsets. `selection` finds the topics without a mirror, and
//! `deleted_records` the mirrors that begin too late.

pub mod acls;
pub mod deleted_records;
mod groups;
pub mod offsets;
pub mod selection;
pub mod topics;
