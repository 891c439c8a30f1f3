//! Finds the memory of the machine or the container, and derives the sizes of the broker's buffers from it.

use rustix::process::{Resource, getrlimit};
use std::fs;
use std::path::Path;
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_broker_metadata::platform::machine_bytes;

/// The limit of the batches that wait for their replication through remote storage.
pub fn relay_bytes(config: &BrokerConfig) -> usize {
    let bytes = config.fixed.remote_replication_buffer_bytes;
    match config.configured("remote.replication.buffer.bytes") {
        Some(_) => bytes,
        // Each batch counts once for each follower.
        None => 2 * window_bytes(memory_bytes(), bytes / 2),
    }
}

/// The limit of the batches that are kept for consumers. Raft logs hold many of the same bytes.
pub fn recent_bytes() -> usize {
    follower_bytes()
}

/// The limit of a buffer whose size determines a rate.
pub(crate) fn window_bytes(memory_bytes: usize, bytes_min: usize) -> usize {
    (memory_bytes / 256).clamp(bytes_min, 1 << 30)
}

/// The memory for the entries that a start replays after a crash.
pub fn replay_bytes() -> usize {
    8 * follower_bytes()
}

/// The memory for the entries that lagging followers need.
pub fn follower_bytes() -> usize {
    window_bytes(memory_bytes(), 32 << 20)
}

/// The limit on a broker's producer states. By default they take about an eighth of its memory.
pub fn producer_states(config: &BrokerConfig) -> u64 {
    match config.fixed.max_broker_producer_states {
        0 => (memory_bytes() as u64 / 2048).max(250_000),
        limit => limit,
    }
}

/// The memory of the container or the machine, or 0 if it is unknown.
pub(crate) fn memory_bytes() -> usize {
    let limits = process_limit_bytes().into_iter().chain(machine_bytes());
    limits.min().unwrap_or(0)
}

/// The lowest limit of the process's control groups and of its data segment.
pub(crate) fn process_limit_bytes() -> Option<usize> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let of_groups = control_group_limit(Path::new("/sys/fs/cgroup"), &groups);
    let of_data = getrlimit(Resource::Data).current;
    let of_data = of_data.and_then(|bytes| usize::try_from(bytes).ok());
    of_data.into_iter().chain(of_groups).min()
}

/// `groups` has the format of `/proc/self/cgroup`. A container may see its own group as the root.
fn control_group_limit(root: &Path, groups: &str) -> Option<usize> {
    let mut limits = Vec::new();
    for line in groups.lines() {
        let (hierarchy, files, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            // Above `memory.high`, the kernel throttles the process.
            [_, "", group] => ("", &["memory.max", "memory.high"][..], group),
            [_, controllers, group] if controllers.split(',').any(|name| name == "memory") => {
                ("memory", &["memory.limit_in_bytes"][..], group)
            }
            _ => continue,
        };
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            for file in files {
                let text = fs::read_to_string(root.join(hierarchy).join(group).join(file));
                limits.extend(text.ok().and_then(|text| text.trim().parse::<usize>().ok()));
            }
        }
    }
    limits.into_iter().min()
}

/// Says at a broker's start if all sizes fall back to their minimums.
pub(crate) fn warn_if_unknown() {
    if memory_bytes() == 0 {
        tracing::warn!(
            "cannot find out how much memory this machine has, so the broker's buffers have their \
             smallest default sizes; set client.memory.max.bytes to give clients more"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_follow_the_memory_within_their_bounds() {
        let mib = [0, 2, 64, 1024].map(|gib| window_bytes(gib << 30, 128 << 20) >> 20);
        assert_eq!(mib, [128, 128, 256, 1024]);
    }

    #[test]
    fn the_lowest_limit_of_a_control_group_and_its_ancestors_applies() -> std::io::Result<()> {
        let root = tempfile::tempdir()?;
        for (group, file, limit) in [
            ("pods/one", "memory.max", "max\n"),
            ("pods", "memory.max", "2048\n"),
            ("pods/throttled", "memory.high", "1024\n"),
            ("memory", "memory.limit_in_bytes", "4096\n"),
        ] {
            fs::create_dir_all(root.path().join(group))?;
            fs::write(root.path().join(group).join(file), limit)?;
        }
        let limit = |groups| control_group_limit(root.path(), groups);
        assert_eq!(limit("0::/pods/one\n"), Some(2048));
        assert_eq!(limit("5:cpu:/x\n4:memory:/docker/x\n"), Some(4096));
        assert_eq!(limit("0::/pods/throttled\n"), Some(1024));
        assert_eq!(limit("0::/other\n"), None);
        Ok(())
    }
}
