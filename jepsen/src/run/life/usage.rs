//! Measures what a broker's process and its data directory use.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::probe::KEPT;
use crate::check::life::growth::{Resource, Usage};
use crate::run::process::Process;

/// The most that any of the running brokers uses of each resource.
pub fn highest<'a>(brokers: impl Iterator<Item = &'a Process>) -> Usage {
    let mut highest = Usage::new();
    for (resource, amount) in brokers.filter_map(measure).flatten() {
        let most = highest.entry(resource).or_default();
        *most = amount.max(*most);
    }
    highest
}

fn measure(broker: &Process) -> Option<Usage> {
    let process = Path::new("/proc").join(broker.pid()?.to_string());
    let descriptors = fs::read_dir(process.join("fd")).ok()?.flatten();
    let targets = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    let (sockets, files): (Vec<_>, Vec<_>) =
        targets.partition(|target| target.to_string_lossy().starts_with("socket:"));
    let data = &broker.directories.data;
    let maps = fs::read_to_string(process.join("maps")).ok()?;
    Some(Usage::from([
        (Resource::DiskKib, disk_bytes(data) >> 10),
        (Resource::Files, files.len() as u64),
        (
            Resource::Mappings,
            maps.matches(data.to_str()?).count() as u64,
        ),
        (Resource::Sockets, sockets.len() as u64),
        (Resource::MemoryKib, broker.anonymous_bytes()? >> 10),
    ]))
}

/// The allocated size of a directory, without the partitions that keep all their records.
fn disk_bytes(dir: &Path) -> u64 {
    let size = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let is_kept = name
            .rsplit_once('-')
            .is_some_and(|(topic, _)| KEPT.contains(&topic));
        let metadata = entry.metadata().ok().filter(|_| !is_kept)?;
        let below = if metadata.is_dir() {
            disk_bytes(&entry.path())
        } else {
            0
        };
        Some(metadata.blocks() * 512 + below)
    };
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(size)
        .sum()
}
