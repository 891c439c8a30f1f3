//! Background maintenance: limiting the size of replicas ([`retention`], [`consumed`],
//! [`cleaner`], [`producer_expiry`]), placing replicas ([`balance`]) and leaders ([`preferred`]),
//! releasing the memory of [`recent_batches`], and removing expired delegation tokens from the metadata
//! ([`token_expiry`]).

pub mod balance;
pub mod cleaner;
pub mod consumed;
pub mod preferred;
pub mod producer_expiry;
pub mod recent_batches;
pub mod retention;
pub mod token_expiry;
