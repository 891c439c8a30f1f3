//! Client protocols. Each translates its requests into calls to [`partitions`](crate::partitions),
//! [`coordinator`](crate::coordinator) and [`metadata`](crate::metadata), and has its own errors.

pub mod kafka;
