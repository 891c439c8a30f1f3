//! Reads keystores and truststores in the formats that Kafka users have: PEM, PKCS#12 and JKS.
//!
//! [`Store::read`] detects the format and decrypts the keys. [`Certificate`] has the fields of a
//! certificate, [`name`] formats a distinguished name, and [`der`] decodes keys. Nothing here
//! verifies a certificate: [`trust`](crate::trust) does.

mod ber;
mod certificate;
mod cipher;
pub mod der;
mod jks;
pub mod name;
mod pem;
mod pkcs12;
mod store;

pub use certificate::Certificate;
pub use store::{Passwords, Store, StoreKind};
