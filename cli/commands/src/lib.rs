//! The commands of `tidelog` that work against a cluster by Kafka's protocol alone.
//!
//! A crate of their own, as they need nothing of a broker and so are built beside it. The rooms:
//! one module a command; [`output`] where a cluster is and how to print, [`color`], [`progress`],
//! [`waiting`] what is told of it, [`places`], [`arguments`], [`amounts`] and [`date_time`] what
//! people type.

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
