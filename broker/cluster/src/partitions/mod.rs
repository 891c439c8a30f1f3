//! Protocol-independent access to partitions: [`find`] locates local replicas, [`reader`] reads the
//! records of one, and [`read`] serves a fetch of several. Each has its own error type, which each
//! protocol maps to its codes. Writes go through `produce` in `broker/services`.

pub mod find;
pub mod read;
pub mod reader;
mod segments;
