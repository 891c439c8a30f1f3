//! One budget for the memory and the processor time of all clients of a broker, on every listener.
//!
//! Each connection has an [`Account`], which belongs to an [`Owner`]. Whatever the broker keeps for the
//! connection is covered by a [`Charge`] to that account. An owner may take only a part of what the
//! other owners leave, so that some memory is always free for the next one.
//!
//! A charge that does not fit waits or is refused. Memory that is already allocated is charged
//! regardless. [`Budget::reclaim`] closes the connections that hold memory without making progress
//! while others need it, and the largest ones if the budget is exceeded. Deliveries stop earlier than
//! requests ([`Account::read_ahead`]), so that busy consumers cause no such shortage.
//!
//! `docs/reference/limits.md` describes the rules for operators. This crate opens no socket or file.

mod account;
mod budget;
mod charge;
mod error;
mod ledger;
mod lines;
mod places;
mod read_ahead;
mod reclaim;
mod share;
#[cfg(test)]
mod tests;
mod upload;
mod work;

pub use account::{Account, Terms};
pub use budget::{Budget, Usage};
pub use charge::{Charge, Copied};
pub use error::BudgetError;
pub use places::Places;
pub use share::{Owner, SMALL_BYTES_MAX};
pub use upload::{BodyError, Upload};
pub use work::blocking;
