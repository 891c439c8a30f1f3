//! Cluster linking: mirrors the topics of another cluster with the same offsets and bytes.
//! docs/internals/linking.md explains the design.
//!
//! The service reaches its broker through `LinkHost`, and is an ordinary client of each source. All
//! decisions are in the metadata and the logs, so every task can be interrupted at any point.
//!
//! | Runs on | Modules |
//! |---|---|
//! | the broker that gets a request | `actions` changes links, `status` describes them, `check` compares them with their sources |
//! | each partition's leader | `fetch` copies batches, `modes` seals and opens logs |
//! | the controller | `sync` copies topics, offsets and ACLs, and `standby` the rest of a whole cluster; `coverage` reports what is not copied; `promotion` and `transitions` move topics between states; `conflicts` watches former sources |

mod actions;
mod check;
mod conflicts;
mod context;
mod coverage;
mod error;
mod fetch;
mod modes;
mod pattern;
mod peer;
mod progress;
mod promotion;
mod service;
mod standby;
mod status;
mod sync;
mod transitions;

pub use service::Service;
