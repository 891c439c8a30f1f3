//! The control of a broker's process and memory, which differs between operating systems.
//!
//! `linux` and `portable` have the same interface, which `linux` documents.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

use std::path::PathBuf;
use std::{env, io};

/// This program, to start it again. On Linux without `/proc`, that is the name it was started by.
pub fn executable() -> io::Result<PathBuf> {
    env::current_exe().or_else(|error| env::args_os().next().map(PathBuf::from).ok_or(error))
}
