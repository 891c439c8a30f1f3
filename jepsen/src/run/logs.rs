//! Finds the errors in the brokers' logs, and decides which of them a fault explains.

use std::collections::BTreeSet;

use super::schedule::{OLDER_COPY, STORE_KINDS};

/// Part of the line with which a broker reports an older copy of a data directory.
pub(super) const OLDER_COPY_REPORT: &str = "is an older copy";
/// Part of the line with which a broker reports a conflict. No fault explains one, because a peer
/// that knows of an older copy is always reachable.
const CONFLICT_REPORT: &str = "conflicting histories";

/// The panics, errors, and reports of copies and conflicts in a log, with their byte offsets.
pub(super) fn error_lines(log: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut at = 0;
    for line in log.split_inclusive('\n') {
        if is_panic(line) || is_about_histories(line) || line.contains(" ERROR ") {
            found.push((at, line.trim_end().chars().take(300).collect()));
        }
        at += line.len();
    }
    found
}

/// Whether a failing disk explains an error line.
pub(super) fn is_disk_error(line: &str) -> bool {
    !is_panic(line) && !is_about_histories(line)
}

fn is_about_histories(line: &str) -> bool {
    line.contains(OLDER_COPY_REPORT) || line.contains(CONFLICT_REPORT)
}

fn is_panic(line: &str) -> bool {
    line.contains("panicked at") || line.contains("assertion")
}

/// Whether a selected fault explains an error line, such as a full disk or detected corruption. A
/// panic is never explained.
pub(super) fn is_explained(line: &str, faults: &BTreeSet<String>) -> bool {
    let contains_any = |words: &[&str]| words.iter().any(|word| line.contains(word));
    let any = |kinds: &[&str]| kinds.iter().any(|kind| faults.contains(*kind));
    if is_panic(line) || line.contains(CONFLICT_REPORT) {
        return false;
    }
    if line.contains(OLDER_COPY_REPORT) {
        return any(&[OLDER_COPY]);
    }
    let store_errors = [
        "cannot read from remote storage",
        "cannot maintain remote storage",
        "cannot upload to remote storage",
        "has not been downloaded",
    ];
    // Store faults never corrupt an object.
    (any(&STORE_KINDS) && contains_any(&store_errors) && !line.contains("corrupt"))
        || (any(&["disk-full"])
            && contains_any(&["No space left", "no space left", "disk is full"]))
        || (any(&["damage", "join-damage"]) && contains_any(&["damaged", "corrupt"]))
        || (any(&["wipe-return"]) && line.contains("has been replaced"))
}

pub(super) fn without_digits(line: &str) -> String {
    let message = line
        .split_once(" ERROR ")
        .map_or(line, |(_, message)| message);
    message.replace(|c: char| c.is_ascii_digit(), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_copy_explains_the_report_of_one_and_nothing_explains_a_conflict() {
        let log = "t WARN the corrupt directory is an older copy\nt WARN conflicting histories\n";
        let lines = error_lines(log);
        let explained_by = |kind: &str| -> Vec<bool> {
            let faults = BTreeSet::from([kind.to_owned()]);
            let each = lines.iter().map(|(_, line)| is_explained(line, &faults));
            each.collect()
        };
        assert_eq!(explained_by(OLDER_COPY), [true, false]);
        assert_eq!(explained_by("damage"), [false, false]);
        assert!(!lines.iter().any(|(_, line)| is_disk_error(line)));
    }

    #[test]
    fn panics_and_errors_in_logs_are_reported() {
        let log = "a INFO x\nthread 'main' panicked at y\nb ERROR z\n";
        let offsets: Vec<usize> = error_lines(log).iter().map(|(at, _)| *at).collect();
        assert_eq!(offsets, [9, 37]);
        let line = "t ERROR the journal is corrupt (FILE at byte 4096)";
        let faults = |kind: &str| BTreeSet::from([kind.to_owned()]);
        assert!(is_explained(line, &faults("damage")));
        assert!(!is_explained(line, &faults("kill")));
        let object =
            |state| format!("t ERROR cannot read from remote storage: object o is {state}");
        assert!(is_explained(&object("missing"), &faults("store-loss")));
        assert!(!is_explained(&object("missing"), &faults("kill")));
        assert!(!is_explained(&object("corrupt"), &faults("store-loss")));
        assert!(!is_explained(
            &format!("panicked at {line}"),
            &faults("damage")
        ));
    }
}
