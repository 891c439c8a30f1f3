//! The measurements, the estimates and the warnings, as text and as JSON.

use super::estimate::{
    BYTES_PER_OPERATION, Estimate, LARGE_BATCHES_SHARE, SEPARATE_JOURNAL_SHARE, WRITTEN_ONCE_SHARE,
    WRITTEN_TWICE_SHARE,
};
use super::loads::{
    APPEND_BYTES, APPENDED_FILES, BLOCK_BYTES, LARGE_WRITE_BYTES, LARGE_WRITERS, Measured,
    SMALL_WRITERS,
};
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::PathBuf;

/// A bandwidth that falls below this share of its initial value is reported.
const FALLEN_SHARE: f64 = 2.0 / 3.0;
const LABEL_WIDTH: usize = 18;

pub struct Report {
    pub dir: PathBuf,
    pub is_in_memory: bool,
    pub measured: Measured,
}

fn rate(bytes_per_second: f64) -> String {
    format!("{:.1} MB/s", bytes_per_second / 1e6)
}

fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

fn row(out: &mut impl Write, label: &str, text: &str) -> io::Result<()> {
    writeln!(out, "{label:LABEL_WIDTH$}{text}")
}

impl Report {
    fn estimate(&self) -> Estimate {
        let measured = &self.measured;
        Estimate::of(measured.bytes_per_second, measured.operations_per_second)
    }

    pub fn warnings(&self) -> Vec<String> {
        let measured = &self.measured;
        let warning = if self.is_in_memory {
            format!(
                "{} is in memory (tmpfs or ramfs), so these figures describe no disk, and a \
                 broker would lose its data there at a reboot",
                self.dir.display()
            )
        } else if measured.bytes_per_second < FALLEN_SHARE * measured.initial_bytes_per_second {
            format!(
                "the bandwidth fell from {} to {} during the run; the disk has used up its burst \
                 credits or its cache, or another process is using it",
                rate(measured.initial_bytes_per_second),
                rate(measured.bytes_per_second)
            )
        } else {
            "a cloud volume with burst credits is slower once they are used up, which can take an \
             hour or more; compare these figures with its baseline, or raise --seconds"
                .to_owned()
        };
        vec![warning]
    }

    pub fn as_json(&self) -> Value {
        let (measured, estimate) = (&self.measured, self.estimate());
        json!({
            "dir": self.dir.to_string_lossy(),
            "direct_io": measured.is_direct_io,
            "in_memory": self.is_in_memory,
            "write_ms": measured.lone_writes.as_json(),
            "megabytes_per_second": measured.bytes_per_second / 1e6,
            "operations_per_second": measured.operations_per_second,
            "appends_per_second": measured.appends_per_second,
            "estimate": {
                "acknowledgement_ms": measured.lone_writes.quantile_ms(0.5),
                "large_batches_megabytes_per_second": estimate.large_batches / 1e6,
                "small_batches_megabytes_per_second": estimate.small_batches / 1e6,
                "small_batches_with_journal_dir_megabytes_per_second":
                    estimate.small_batches_with_journal_dir / 1e6,
                "short_of_operations": estimate.is_short_of_operations,
            },
            "warnings": self.warnings(),
        })
    }

    pub fn write_text(&self, out: &mut impl Write) -> io::Result<()> {
        self.write_measurements(out)?;
        writeln!(out)?;
        self.write_estimates(out)
    }

    fn write_measurements(&self, out: &mut impl Write) -> io::Result<()> {
        let measured = &self.measured;
        let method = match measured.is_direct_io {
            true => "direct I/O",
            false => "fdatasync instead of direct I/O",
        };
        writeln!(out, "Measured in {}, with {method}:", self.dir.display())?;
        row(out, "lone write", &measured.lone_writes.summary())?;
        let bandwidth = format!(
            "{} ({LARGE_WRITERS} concurrent writes of {} MiB)",
            rate(measured.bytes_per_second),
            LARGE_WRITE_BYTES >> 20
        );
        row(out, "bandwidth", &bandwidth)?;
        let operations = format!(
            "{:.0} per second ({SMALL_WRITERS} concurrent writes of {} KiB)",
            measured.operations_per_second,
            BLOCK_BYTES >> 10
        );
        row(out, "operations", &operations)?;
        let appends = format!(
            "{:.0} per second, {} ({} KiB and a sync each, to {APPENDED_FILES} files)",
            measured.appends_per_second,
            rate(measured.appends_per_second * APPEND_BYTES as f64),
            APPEND_BYTES >> 10
        );
        row(out, "appends", &appends)
    }

    fn write_estimates(&self, out: &mut impl Write) -> io::Result<()> {
        let estimate = self.estimate();
        writeln!(out, "Estimates for a broker that only this disk limits:")?;
        let write_ms = self.measured.lone_writes.quantile_ms(0.5).unwrap_or(0.0);
        let latency = format!("{write_ms:.2} ms for one write, plus a network round trip");
        row(out, "acknowledgement", &latency)?;
        let large = format!(
            "{}: written once, they reach about {} of the bandwidth",
            rate(estimate.large_batches),
            percent(LARGE_BATCHES_SHARE)
        );
        row(out, "large batches", &large)?;
        let small = format!(
            "{}: written twice up to about {} of the bandwidth, and then once",
            rate(estimate.small_batches),
            percent(WRITTEN_TWICE_SHARE)
        );
        row(out, "small batches", &small)?;
        let operations = format!(
            "up to {}; that takes an operation per {} KiB, which this disk {}",
            percent(WRITTEN_ONCE_SHARE),
            BYTES_PER_OPERATION >> 10,
            match estimate.is_short_of_operations {
                true => "lacks",
                false => "has",
            }
        );
        row(out, "", &operations)?;
        let separate = format!(
            "{}: small batches reach about {} with the journal on another volume",
            rate(estimate.small_batches_with_journal_dir),
            percent(SEPARATE_JOURNAL_SHARE)
        );
        row(out, "with journal.dir", &separate)?;
        writeln!(
            out,
            "Every replica counts: a cluster takes this rate times its brokers, divided by the \
             replication factor."
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::latencies::Latencies;
    use std::time::Duration;

    fn report(initial_bytes_per_second: f64, operations_per_second: f64) -> Report {
        let mut lone_writes = Latencies::default();
        lone_writes.push(Duration::from_micros(4_300));
        lone_writes.sort();
        Report {
            dir: "/data".into(),
            is_in_memory: false,
            measured: Measured {
                is_direct_io: true,
                lone_writes,
                initial_bytes_per_second,
                bytes_per_second: 25e6,
                operations_per_second,
                appends_per_second: 200.0,
            },
        }
    }

    #[test]
    fn a_falling_bandwidth_is_reported() {
        let steady = report(26e6, 600.0).warnings().concat();
        assert!(steady.contains("with burst credits"), "{steady}");
        let fallen = report(100e6, 600.0).warnings().concat();
        assert!(fallen.contains("from 100.0 MB/s to 25.0 MB/s"), "{fallen}");
    }

    #[test]
    fn the_text_says_whether_the_disk_lacks_operations() {
        for (operations_per_second, reason) in [(100.0, "disk lacks"), (10_000.0, "disk has")] {
            let (report, mut text) = (report(25e6, operations_per_second), Vec::new());
            report.write_text(&mut text).unwrap();
            let text = String::from_utf8(text).unwrap();
            let small = format!(
                "small batches     {}:",
                rate(report.estimate().small_batches)
            );
            for expected in [reason, &small, "acknowledgement   4.30 ms"] {
                assert!(text.contains(expected), "{text}");
            }
        }
    }
}
