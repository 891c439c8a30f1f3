//! The implementation for Linux.

use super::posix;
use rustix::process::{getpid, getpriority_process, setpriority_process};
use rustix::time::ClockId;
use std::time::Duration;
use std::{fs, io};

/// Gives the calling thread a nice value that exceeds the process's by `niceness`.
///
/// # Errors
/// Fails if the system does not permit or support that.
pub fn lower_thread_priority(niceness: i32) -> io::Result<()> {
    // The main thread's priority is the reference, because this thread may have inherited a lower one.
    let main = getpriority_process(Some(getpid()))?;
    Ok(setpriority_process(None, main + niceness)?)
}

/// The memory of the machine.
pub fn machine_bytes() -> Option<usize> {
    // The file comes first, because LXC shows a container's limit there.
    reported_memory_bytes().or_else(posix::machine_bytes)
}

fn reported_memory_bytes() -> Option<usize> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: usize = line.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

/// The time of the machine's start, since the Unix epoch.
pub fn boot_time() -> Option<Duration> {
    posix::start_of(ClockId::Boottime)
}

/// Identifies the running kernel among all machines.
pub fn boot_id() -> Option<String> {
    match fs::read_to_string("/proc/sys/kernel/random/boot_id") {
        Ok(id) => Some(id.trim().to_owned()),
        Err(_) => posix::boot_id(boot_time()?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_calls_agree_with_proc() {
        assert!(posix::machine_bytes() >= reported_memory_bytes());
        let stat = fs::read_to_string("/proc/stat").unwrap();
        let booted = stat.lines().find_map(|line| line.strip_prefix("btime "));
        let booted: u64 = booted.unwrap().parse().unwrap();
        assert!(boot_time().unwrap().as_secs().abs_diff(booted) <= 1);
    }
}
