//! A separate wall clock for each broker, shifted with `libfaketime`.
//!
//! The library is preloaded into the broker and reads the clock offset from a file once a second.
//! The monotonic clock and file times are not affected.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

/// Where Debian and other distributions install the multi-threaded variant of the library.
const LIBRARY_DIRS: [&str; 4] = [
    "/usr/lib/x86_64-linux-gnu/faketime",
    "/usr/lib/aarch64-linux-gnu/faketime",
    "/usr/lib64/faketime",
    "/usr/lib/faketime",
];
const LIBRARY: &str = "libfaketimeMT.so.1";

/// The clock of one broker.
pub struct Clock {
    library: PathBuf,
    file: PathBuf,
}

impl Clock {
    /// The path of `libfaketime`.
    ///
    /// # Errors
    /// Fails if it is not installed.
    pub fn library() -> Result<PathBuf> {
        let mut candidates = LIBRARY_DIRS.iter().map(|dir| Path::new(dir).join(LIBRARY));
        match candidates.find(|path| path.exists()) {
            Some(library) => Ok(library),
            None => bail!("libfaketime is not installed (Debian: apt install libfaketime)"),
        }
    }

    /// A clock with offset zero, controlled through `file`.
    ///
    /// # Errors
    /// Fails if the library is missing or the file cannot be written.
    pub fn create(file: PathBuf) -> Result<Self> {
        let clock = Self {
            library: Self::library()?,
            file,
        };
        clock.set(0)?;
        Ok(clock)
    }

    /// Sets the clock's offset in seconds.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn set(&self, seconds: i64) -> Result<()> {
        // Replace the file atomically, so that the broker never reads a partial number.
        let new = self.file.with_extension("new");
        fs::write(&new, format!("{seconds:+}\n"))
            .and_then(|()| fs::rename(&new, &self.file))
            .context("set a broker's clock")
    }

    /// The environment variables that make a program use this clock, as arguments for `env`.
    #[must_use]
    pub fn environment(&self) -> Vec<OsString> {
        let with = |name: &str, value: &Path| {
            let mut variable = OsString::from(name);
            variable.push("=");
            variable.push(value);
            variable
        };
        vec![
            with("LD_PRELOAD", &self.library),
            with("FAKETIME_TIMESTAMP_FILE", &self.file),
            OsString::from("FAKETIME_CACHE_DURATION=1"),
            // The old and the new name of the same option.
            OsString::from("DONT_FAKE_MONOTONIC=1"),
            OsString::from("FAKETIME_DONT_FAKE_MONOTONIC=1"),
            OsString::from("NO_FAKE_STAT=1"),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    /// The output of `date +%s` in the given environment.
    fn seconds(environment: &[OsString]) -> i64 {
        let mut date = Command::new("env");
        let output = date.args(environment).args(["date", "+%s"]).output();
        let output = String::from_utf8(output.expect("date").stdout).expect("text");
        output.trim().parse().expect("seconds")
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
    fn a_program_sees_the_shifted_clock() {
        if let Err(error) = Clock::library() {
            eprintln!("skipped: {error}");
            return;
        }
        let dir = tempfile::tempdir().expect("a temporary directory");
        let clock = Clock::create(dir.path().join("clock")).expect("a clock");
        for off in [0, 3600, -3600] {
            clock.set(off).expect("set");
            let is = seconds(&clock.environment()) - seconds(&[]);
            assert!((is - off).abs() <= 2, "{is} seconds off, set to {off}");
        }
    }
}
