//! Releases the memory that only the start of a broker needs.

use super::allocator::flush_thread_cache;
use rustix::mm::{Advice, madvise};
use std::io;
use std::ops::Range;
use std::ptr::with_exposed_provenance_mut;

/// Must run on the main thread, once the broker has started.
pub fn release() {
    // jemalloc trims a thread's cache only while that thread allocates, and the main thread now waits
    // for a signal.
    for result in [flush_thread_cache(), unmap_executable_pages()] {
        if let Err(error) = result {
            tracing::debug!("cannot release the memory of the startup: {error}");
        }
    }
}

/// Linux maps the neighbours of every page that a process touches, so the startup maps half of the
/// executable, including front ends that are off. The pages stay in the page cache, and those that
/// the broker uses return with a minor fault.
fn unmap_executable_pages() -> io::Result<()> {
    let executable = std::env::current_exe()?;
    let smaps = std::fs::read("/proc/self/smaps")?;
    let smaps = String::from_utf8_lossy(&smaps);
    for range in unmodified_mappings(&smaps, &executable.to_string_lossy()) {
        let start = with_exposed_provenance_mut(range.start);
        // SAFETY: the executable stays mapped for the life of the process. The range is read-only
        // and equal to the file, so the next access reads the same bytes.
        unsafe { madvise(start, range.len(), Advice::LinuxDontNeed) }?;
    }
    Ok(())
}

/// The first segment and the code of the file at `path`, unless a debugger has set breakpoints.
fn unmodified_mappings(smaps: &str, path: &str) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let mut candidate = None;
    for line in smaps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["Anonymous:" | "Swap:", kib, _] if kib != "0" => candidate = None,
            ["VmFlags:", ..] => ranges.extend(candidate.take()),
            // A later `r--p` mapping may hold the pointers that the loader has relocated.
            [addresses, "r-xp", ..] | [addresses, "r--p", "00000000", ..] => {
                let is_executable = line.find('/').is_some_and(|at| &line[at..] == path);
                candidate = parse_range(addresses).filter(|_| is_executable);
            }
            _ => {}
        }
    }
    ranges
}

fn parse_range(text: &str) -> Option<Range<usize>> {
    let (start, end) = text.split_once('-')?;
    let parse = |address| usize::from_str_radix(address, 16).ok();
    Some(parse(start)?..parse(end)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mappings_that_equal_the_executable_are_selected() {
        let path = "/opt/my tools/tidelog";
        let smaps = [
            ("1000-2000 r--p 00000000", path, 0, 0),
            ("2000-3000 r-xp 00001000", path, 0, 0),
            ("3000-4000 r-xp 00002000", path, 4, 0),
            ("4000-5000 r-xp 00003000", path, 0, 4),
            ("5000-6000 r--p 00004000", path, 0, 0),
            ("6000-7000 rw-p 00000000", path, 0, 0),
            (
                "7000-8000 r--p 00000000",
                "/data/opt/my tools/tidelog",
                0,
                0,
            ),
            ("8000-9000 r-xp 00000000", "", 0, 0),
        ]
        .map(|(head, file, anonymous, swap)| {
            format!(
                "{head} fe:00 7    {file}\nRss:  4 kB\nAnonymous:  {anonymous} kB\n\
                 Swap:  {swap} kB\nVmFlags: rd mr\n"
            )
        });
        assert_eq!(
            unmodified_mappings(&smaps.concat(), path),
            [0x1000..0x2000, 0x2000..0x3000]
        );
    }

    #[test]
    fn jemalloc_has_the_control_that_flushes_a_thread_cache() {
        flush_thread_cache().unwrap();
    }
}
