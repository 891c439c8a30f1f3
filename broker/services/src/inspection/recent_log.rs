//! Keeps the latest log lines of this process in memory, because the broker cannot read back its
//! standard error.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use tracing::{Level, Metadata};

const BYTES_MAX: usize = 1 << 20;
const LINE_BYTES_MAX: usize = 4 << 10;
/// The audit log has the names of failed logins, which are sometimes passwords. The registry's state
/// quotes malformed records.
const EXCLUDED_TARGETS: [&str; 2] = ["tidelog_broker::audit", "tidelog_registry::store::state"];

static RECENT: Mutex<Lines> = Mutex::new(Lines::new());

struct Lines {
    lines: VecDeque<String>,
    bytes: usize,
}

impl Lines {
    const fn new() -> Lines {
        Lines {
            lines: VecDeque::new(),
            bytes: 0,
        }
    }

    fn push(&mut self, mut line: &str) {
        if line.len() > LINE_BYTES_MAX {
            // A word is dropped whole, because the password in half a URL cannot be recognized.
            let start = &line[..line.floor_char_boundary(LINE_BYTES_MAX)];
            line = start.rsplit_once(' ').map_or("", |(words, _)| words);
        }
        let line = [line.trim_end(), "\n"].concat();
        self.bytes += line.len();
        self.lines.push_back(line);
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

/// Whether an event may appear in a debug bundle. Debug events and the events of libraries may quote
/// requests, records and credentials.
pub fn accepts(event: &Metadata<'_>) -> bool {
    let target = event.target();
    *event.level() <= Level::INFO
        && target.starts_with("tidelog")
        && !EXCLUDED_TARGETS.contains(&target)
}

pub fn record(line: &str) {
    RECENT.lock().push(line);
}

/// The recorded lines, oldest first.
pub fn text() -> String {
    RECENT.lock().lines.iter().map(String::as_str).collect()
}

/// Records each write as one line.
pub struct Writer;

impl io::Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        record(&String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_lines_stay_within_the_limit() {
        let (mut recent, padding) = (Lines::new(), "é ".repeat(LINE_BYTES_MAX));
        (0..1000).for_each(|number| recent.push(&format!("{number} {padding}\n")));
        let bytes: usize = recent.lines.iter().map(String::len).sum();
        assert!((BYTES_MAX - LINE_BYTES_MAX..=BYTES_MAX).contains(&bytes));
        assert!(recent.lines.back().unwrap().starts_with("999 é"));
    }
}
