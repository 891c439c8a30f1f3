//! Authenticates Kafka clients by their Kerberos tickets, if the build has the feature `kerberos`.

#[cfg(not(feature = "kerberos"))]
mod absent;
#[cfg(feature = "kerberos")]
mod acceptor;

#[cfg(not(feature = "kerberos"))]
pub use absent::{Acceptor, Login};
#[cfg(feature = "kerberos")]
pub use acceptor::{Acceptor, Login};
