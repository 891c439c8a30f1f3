//! The catalog: namespaces, queues, exchanges, bindings and policies.

mod attributes;
mod entries;
mod names;
mod roles;
mod ttl_history;

pub use attributes::*;
pub use entries::*;
pub use names::*;
pub use roles::*;
pub use tidelog_catalog::settings::*;
pub use ttl_history::TtlHistory;
