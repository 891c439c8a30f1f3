//! Protocol-independent access to partitions: [`find`] locates local replicas, and [`read`] reads
//! their records. Both have their own error types, which each protocol maps to its codes. Writes go
//! through [`crate::produce`].

pub mod find;
pub mod read;
