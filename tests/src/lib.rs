//! Support for cluster tests, which run real broker processes and real clients and kill the
//! processes.
//!
//! - [`cluster`]: broker processes on free ports of 127.0.0.1: start, kill -9, pause, resume.
//! - [`broker`]: one broker process.
//! - [`browser`]: a minimal browser for the console.
//! - [`batch`]: record batches encoded field by field.
//! - [`dev`]: `tidelog dev` as a process, and other invocations of the binary.
//! - [`load`]: an idempotent producer that keeps running through faults and writes a Jepsen
//!   history.
//! - [`group`]: raw consumer group requests.
//! - [`bulk`]: large numbers of large records.
//! - [`keyed`]: writes and reads keyed records, for compaction tests.
//! - [`read`]: reads a whole topic, through a client or directly from one broker.
//! - [`topics`]: creates topics and looks up leaders.
//! - [`produce`]: sends one Produce request to one broker, without retries.
//! - [`segments`]: reads the segment files of a partition, batch by batch.
//! - [`files`]: finds the files that contain a text.
//! - [`small_disk`]: a file system that can be filled completely.
//! - [`faulty_disk`]: a file system that fails, rots, hangs or fills on request.
//! - [`txn`]: a transactional producer and a `read_committed` reader built on raw requests.
//! - [`txn_offsets`]: transactional offset commits.
//! - [`client_suite`]: tests the Rust client's guarantees against any cluster.
//! - [`wire`]: raw Kafka frames, for requests that no client would send.
//! - [`wait`]: polls for a condition instead of sleeping.
//!
//! It may depend on the client and `jepsen`. Brokers run as separate processes.

pub mod batch;
pub mod broker;
pub mod browser;
pub mod bulk;
pub mod client_suite;
pub mod cluster;
pub mod dev;
pub mod files;
pub mod group;
pub mod keyed;
pub mod load;
pub mod produce;
pub mod read;
pub mod segments;
pub mod small_disk;
pub mod topics;
pub mod txn;
pub mod txn_offsets;
pub mod wait;
pub mod wire;

pub use broker::{Broker, BrokerId};
pub use cluster::{Cluster, ClusterOptions};
pub use tidelog_faulty_disk as faulty_disk;
