//! Describes the machine without `/proc`, which macOS lacks and systemd's `ProcSubset=pid` mostly hides.

use rustix::time::{ClockId, clock_gettime};
use std::ffi::CStr;
use std::time::Duration;

pub fn machine_bytes() -> Option<usize> {
    // SAFETY: the call takes no pointer.
    let pages = usize::try_from(unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) }).ok()?;
    pages
        .checked_mul(rustix::param::page_size())
        .filter(|&bytes| bytes > 0)
}

/// The time at which `clock` was zero, since the Unix epoch.
pub fn start_of(clock: ClockId) -> Option<Duration> {
    let read = |clock| Duration::try_from(clock_gettime(clock)).ok();
    // A delay between the two readings only makes a result smaller.
    (0..3)
        .filter_map(|_| read(ClockId::Realtime)?.checked_sub(read(clock)?))
        .max()
}

/// The host's name alone would not distinguish the clones of a virtual machine.
pub fn boot_id(boot_time: Duration) -> Option<String> {
    let mut name = [0_u8; 256];
    // SAFETY: the call writes at most the buffer's length.
    let status = unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len()) };
    let name = CStr::from_bytes_until_nul(&name).ok()?.to_string_lossy();
    (status == 0).then(|| format!("{name}@{}", boot_time.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_has_memory_and_one_id_for_each_boot() {
        assert!(machine_bytes() > Some(64 << 20));
        let booted = || start_of(ClockId::Monotonic).unwrap();
        assert_eq!(boot_id(booted()), boot_id(booted()));
        assert_ne!(boot_id(booted()), boot_id(Duration::ZERO));
    }
}
