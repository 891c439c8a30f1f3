//! Separates corruption from the changes that a running broker makes while its files are read.
//!
//! A reading that compaction, retention or the journal's writer overtakes finds gaps that never existed.
//! Corruption stays at its location, so the next reading finds it again.

use anyhow::Result;
use std::collections::BTreeSet;

const READINGS_MAX: usize = 4;

/// Repeats `read` until it has no `faults` but those of the previous reading. Returns the last
/// reading, and the locations of the faults that both have.
///
/// # Errors
/// Fails if the last attempt fails.
pub fn confirm<T>(
    mut read: impl FnMut() -> Result<T>,
    faults: impl Fn(&T) -> BTreeSet<String>,
) -> Result<(T, BTreeSet<String>)> {
    let mut previous = BTreeSet::new();
    for _ in 1..READINGS_MAX {
        // The broker may have deleted a file that was listed.
        let Ok(reading) = read() else { continue };
        let found = faults(&reading);
        if found.is_subset(&previous) {
            return Ok((reading, found));
        }
        previous = found;
    }
    let reading = read()?;
    let found = faults(&reading);
    for location in found.difference(&previous) {
        eprintln!("cannot verify {location} while the broker changes it; repeat the command");
    }
    Ok((reading, &found & &previous))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;

    /// Each letter is a fault, and `None` is a reading that fails. All readings must be used.
    fn confirmed(readings: &[Option<&'static str>]) -> Option<String> {
        let mut readings = readings.iter().copied();
        let read = || readings.next().expect("a reading is left").context("gone");
        let faults = |text: &&str| text.chars().map(String::from).collect();
        let outcome = confirm(read, faults).ok();
        assert_eq!(readings.next(), None);
        outcome.map(|(_, confirmed)| String::from_iter(confirmed))
    }

    #[test]
    fn only_a_fault_that_stays_at_its_location_is_confirmed() {
        for (readings, expected) in [
            (&[Some("")][..], Some("")),
            (&[Some("a"), Some("")][..], Some("")),
            (&[Some("ab"), Some("a")][..], Some("a")),
            (&[None, Some("a"), None, Some("a")][..], Some("a")),
            (&["ax", "bx", "cx", "dx"].map(Some)[..], Some("x")),
            (&[None; READINGS_MAX][..], None),
        ] {
            assert_eq!(confirmed(readings).as_deref(), expected, "{readings:?}");
        }
    }
}
