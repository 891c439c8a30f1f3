//! The checks of `tidelog-jepsen life` that go beyond the clients' history. Each is a function of
//! plain observations.

pub mod age;
pub mod growth;
pub mod placement;
pub mod repairs;
pub mod status;
