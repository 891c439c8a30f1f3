//! Host name resolution in a statically linked binary.

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    /// From `<nss.h>`: overrides a line of `/etc/nsswitch.conf`.
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Resolves hosts through `/etc/hosts` and then the DNS servers in `/etc/resolv.conf`, both of
/// which are built into the binary.
///
/// For any other service in `/etc/nsswitch.conf` (`resolve`, `myhostname`, `mdns4_minimal`), glibc
/// would load the machine's shared libraries. They belong to a different glibc and crash the
/// process.
pub fn use_builtin_resolver() {
    // SAFETY: both arguments are static C strings, and no lookup is running yet. The call can only
    // fail for lack of memory, in which case the machine's configuration applies.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
}
