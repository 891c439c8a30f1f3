//! Protocol-independent access to partitions: [`produce`] appends records, [`read`] reads them, and
//! [`find`] locates local replicas. They have their own error types, which each protocol maps to
//! its codes.

pub mod find;
pub mod read;
