//! The progress line and final summary of a run on a terminal.

use super::resume::count;
use crate::progress::ProgressLine;
use crate::units::duration;
use std::io::{IsTerminal, stderr};
use std::time::Duration;
use tokio::time::Instant;

pub const SHOW_EVERY: Duration = Duration::from_millis(200);
/// A rate is only meaningful for a run of at least this length.
const RATE_AFTER: Duration = Duration::from_secs(1);

pub struct Meter {
    line: ProgressLine,
    began: Instant,
    shown: Instant,
    /// The size of the input; unknown for a pipe.
    size_bytes: Option<u64>,
    read_bytes: u64,
}

impl Meter {
    pub fn new(size_bytes: Option<u64>, has_progress: bool) -> Meter {
        let now = Instant::now();
        Meter {
            line: if has_progress {
                ProgressLine::new()
            } else {
                ProgressLine::hidden()
            },
            began: now,
            shown: now,
            size_bytes,
            read_bytes: 0,
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Records how many input bytes have been read.
    pub fn read(&mut self, read_bytes: u64) {
        self.read_bytes = read_bytes;
    }

    pub fn show(&mut self, records: u64) {
        if self.shown.elapsed() >= SHOW_EVERY {
            self.shown = Instant::now();
            let text = progress(records, self.read_bytes, self.size_bytes, self.elapsed());
            self.line.show(&text);
        }
    }

    /// Clears the progress line and prints the summary, if any.
    pub fn end(&self, message: Option<&str>) {
        self.line.clear();
        if let Some(message) = message
            && stderr().is_terminal()
        {
            eprintln!("{message}");
        }
    }

    pub fn end_with_total(&self, records: u64, bytes: u64) {
        self.end(Some(&summary(records, bytes, self.elapsed())));
    }
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

/// Formats bytes in kB or MB, so that small amounts do not round to zero.
fn format_bytes(bytes: f64) -> String {
    if bytes < 1e5 {
        format!("{:.1} kB", bytes / 1e3)
    } else {
        format!("{:.1} MB", bytes / 1e6)
    }
}

fn progress(records: u64, read_bytes: u64, size_bytes: Option<u64>, took: Duration) -> String {
    let read = megabytes(read_bytes);
    let rate = format_bytes(read_bytes as f64 / took.as_secs_f64().max(1e-3));
    let of = size_bytes.map_or(String::new(), |size| format!(" of {:.1}", megabytes(size)));
    let mut text = format!("{records} records, {read:.1}{of} MB, {rate}/s");
    if let Some(size) = size_bytes
        && read_bytes > 0
    {
        let left = size.saturating_sub(read_bytes) as f64 / read_bytes as f64;
        let left = duration(took.as_secs_f64() * left);
        text.push_str(&format!(", {left} left"));
    }
    text
}

fn summary(records: u64, bytes: u64, took: Duration) -> String {
    let mut text = format!("{} written", count(records, "record"));
    if took >= RATE_AFTER {
        let (seconds, bytes) = (took.as_secs_f64(), bytes as f64);
        text.push_str(&format!(
            ", {} in {seconds:.1} s: {:.0} records/s, {}/s",
            format_bytes(bytes),
            records as f64 / seconds,
            format_bytes(bytes / seconds)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_remaining_time_is_shown_when_the_size_is_known() {
        assert_eq!(
            progress(70, 2_000_000, None, 4 * SECOND),
            "70 records, 2.0 MB, 0.5 MB/s"
        );
        assert_eq!(
            progress(70, 2_000_000, Some(50_000_000), 4 * SECOND),
            "70 records, 2.0 of 50.0 MB, 0.5 MB/s, 1 min 36 s left"
        );
        assert!(progress(0, 0, Some(5), SECOND).ends_with("0.0 kB/s"));
        assert_eq!(duration(7_260.0), "2 h 1 min");
    }

    #[test]
    fn a_short_run_has_no_rate() {
        assert_eq!(summary(1, 5, SECOND / 2), "1 record written");
        assert_eq!(
            summary(3000, 6_000_000, 2 * SECOND),
            "3000 records written, 6.0 MB in 2.0 s: 1500 records/s, 3.0 MB/s"
        );
        assert_eq!(
            summary(300, 24_000, 10 * SECOND),
            "300 records written, 24.0 kB in 10.0 s: 30 records/s, 2.4 kB/s"
        );
    }
}
