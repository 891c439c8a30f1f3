//! Process metrics, with the names that the Prometheus client libraries use.

use std::fs::{read_dir, read_to_string};
use tidelog_broker_metadata::platform::boot_time;
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};
use tidelog_broker_services::metrics::scrape::{Descriptor, Labels, Scrape};

/// The unit of process times on Linux, on every machine.
const TICKS_PER_SECOND: f64 = 100.0;

pub const METRICS: [Descriptor; 5] = [
    ("cpu_seconds", Counter, "CPU time used"),
    ("resident_memory_bytes", Gauge, "Resident memory"),
    ("open_fds", Gauge, "Open file descriptors"),
    ("max_fds", Gauge, "Limit on open file descriptors"),
    (
        "start_time_seconds",
        Gauge,
        "Start time of the process, in seconds since the Unix epoch",
    ),
];

/// Omits the metrics that this operating system does not provide.
pub fn collect(scrape: &mut Scrape) {
    let stat = read_to_string("/proc/self/stat").unwrap_or_default();
    let status = read_to_string("/proc/self/status").unwrap_or_default();
    let limits = read_to_string("/proc/self/limits").unwrap_or_default();
    let (used, started) = times(&stat).unzip();
    let booted = boot_time().map(|time| time.as_secs() as f64);
    let values = [
        used,
        number_after(&status, "VmRSS:").map(|kib| kib * 1024.0),
        read_dir("/proc/self/fd").ok().map(|fds| fds.count() as f64),
        number_after(&limits, "Max open files"),
        booted.zip(started).map(|(booted, after)| booted + after),
    ];
    for (descriptor, value) in METRICS.into_iter().zip(values) {
        scrape.add_with_prefix(
            "process_",
            descriptor,
            value.map(|value| (Labels::NONE, value)),
        );
    }
}

/// Parses `/proc/PID/stat`: the CPU seconds used, and the start time in seconds after boot.
fn times(stat: &str) -> Option<(f64, f64)> {
    // The program name is in parentheses and may contain any character.
    let (_, fields) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let ticks = |index: usize| fields.get(index)?.parse::<f64>().ok();
    let used = ticks(11)? + ticks(12)?;
    Some((used / TICKS_PER_SECOND, ticks(19)? / TICKS_PER_SECOND))
}

/// The number that follows `name` at the beginning of a line.
fn number_after(text: &str, name: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        let stat = "7 (a) b) S 1 7 7 0 -1 0 9 0 0 0 250 50 0 0 20 0 8 0 4200 1000 300";
        assert_eq!(times(stat), Some((3.0, 42.0)));
        let limits = "Max processes  5  6  processes\nMax open files  1024  4096  files\n";
        assert_eq!(number_after(limits, "Max open files"), Some(1024.0));
        assert_eq!(number_after(limits, "Max pending signals"), None);
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn all_process_metrics_are_reported() {
        let mut scrape = Scrape::default();
        collect(&mut scrape);
        let text = scrape.into_text();
        for (name, kind, _) in METRICS {
            let suffix = if matches!(kind, Counter) {
                "_total"
            } else {
                ""
            };
            let line = format!("\nprocess_{name}{suffix} ");
            let (_, value) = text.split_once(&line).expect(name);
            let value = value.lines().next().and_then(|v| v.parse::<f64>().ok());
            let least = if name == "cpu_seconds" { 0.0 } else { 1.0 };
            assert!(value.is_some_and(|v| v >= least), "{name}: {text}");
        }
    }
}
