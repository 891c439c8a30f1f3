//! The one file operation of the commands that differs between operating systems.

/// The flags that make each write direct and durable. rustix defines `OFlags::DSYNC` as `O_SYNC`, which
/// also commits the modification time.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub const DURABLE_DIRECT_IO: Option<i32> = Some(libc::O_DIRECT | libc::O_DSYNC);

/// On macOS, `O_DSYNC` leaves the data in the drive's cache.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub const DURABLE_DIRECT_IO: Option<i32> = None;
