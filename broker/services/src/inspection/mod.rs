//! Serves the requests of [`tidelog_proto_inspection`]. The caller authorizes them.
//!
//! [`connections`] and [`mqtt_sessions`] list the clients. [`diagnostics`] and [`recent_log`] supply
//! the parts of a debug bundle.

pub mod connections;
pub mod diagnostics;
pub mod mqtt_sessions;
pub mod recent_log;
