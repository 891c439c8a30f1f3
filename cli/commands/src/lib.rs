//! The `tidelog` commands that use only the Kafka protocol to talk to a cluster.
//!
//! They do not depend on the broker, so this crate builds in parallel with it. Each command is one
//! module. [`output`] holds the connection and output options; [`color`], [`progress`] and
//! [`waiting`] report to the terminal; [`places`], [`arguments`], [`amounts`] and [`date_time`]
//! parse user input.

pub mod acl;
pub mod amounts;
pub mod arguments;
pub mod bench;
pub mod broker;
pub mod cluster;
pub mod color;
pub mod completion;
pub mod consume;
pub mod group;
pub mod help;
mod interrupts;
mod names;
pub mod output;
mod places;
pub mod produce;
pub mod profile;
pub mod progress;
pub mod queue;
pub mod quota;
mod refused;
mod settings;
mod synonyms;
pub mod token;
pub mod topic;
pub mod txn;
pub mod unknown;
pub mod user;
mod waiting;

use tidelog_values::date_time;
