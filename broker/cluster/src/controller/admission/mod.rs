//! Admits a broker with a new data directory to an existing cluster.
//!
//! The [`applicant`] asks any member, its *sponsor*. The [`sponsor`] asks all other brokers with a
//! [`probe`], and `decision` chooses from their responses: an id that was never used is registered,
//! and a used one gets its next generation if its replicas can be rebuilt. An [`older_copy`] asks
//! whether an empty directory would be admitted, before it makes room for one.

pub mod applicant;
mod decision;
pub mod older_copy;
pub mod probe;
pub mod sponsor;
