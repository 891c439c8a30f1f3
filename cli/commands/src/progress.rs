//! A progress line on standard error that is overwritten in place.

use std::io::IsTerminal;

/// Visible only if standard error is a terminal.
#[derive(Debug, Default)]
pub struct ProgressLine {
    shown: bool,
}

impl ProgressLine {
    pub fn new() -> ProgressLine {
        ProgressLine {
            shown: std::io::stderr().is_terminal(),
        }
    }

    /// A progress line that is never shown.
    pub fn hidden() -> ProgressLine {
        ProgressLine::default()
    }

    pub fn show(&self, text: &str) {
        if self.shown {
            eprint!("\r{text:<79.79}\r");
        }
    }

    /// Erases the line.
    pub fn clear(&self) {
        self.show("");
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.clear();
    }
}
