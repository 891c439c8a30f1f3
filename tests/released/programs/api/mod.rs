//! The public items of the client crate in the latest release. Each function is called, each field
//! is read and each variant is named, with the types that it had. These modules are only compiled:
//! if that fails, users' programs fail to compile too.

mod access;
mod cluster;
mod connections;
mod consumers;
mod errors;
mod producers;
mod queues;
mod registry;
mod topics;

/// A value of any type.
fn any<T>() -> T {
    unreachable!("these modules are only compiled")
}
