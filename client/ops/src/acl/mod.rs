//! Human-readable ACL handling, shared by the command line and the console.
//!
//! [`format`] formats ACLs as sentences and commands. [`evaluate`] evaluates whether a principal is
//! authorized, and why, as brokers do. [`warnings`] points out surprising effects of an ACL that is
//! about to be created. [`visibility`] finds out whether ACLs hide topics or groups from a client.

pub mod evaluate;
pub mod format;
pub mod visibility;
pub mod warnings;
