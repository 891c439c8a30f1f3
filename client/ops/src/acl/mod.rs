//! Human-readable ACL handling, shared by the command line and the console.
//!
//! [`words`] formats ACLs as sentences and commands. [`verdict`] evaluates whether a principal is
//! authorized, and why, as brokers do. [`warnings`] points out surprising effects of an ACL that is
//! about to be created.

pub mod verdict;
pub mod warnings;
pub mod words;
