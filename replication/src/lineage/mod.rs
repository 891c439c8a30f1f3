//! Decides which data directories may work together.
//!
//! Each kind of evidence detects another fault. The [`roster`] has the incarnations, by which the
//! [`fence`] keeps replaced directories out. The [`history`] lists the forced recoveries, and the
//! timelines of [`crate::copies`] reveal copies. A [`verdict`] weighs all three for one handshake, and
//! [`conflicts`] records the peers with another history. [`addresses`] keeps a copy from calling the
//! cluster of its original.

pub mod addresses;
pub mod conflicts;
pub mod fence;
pub mod history;
pub mod roster;
pub mod verdict;
