//! Moves options that precede the command, as in `tidelog -b kafka-1 topic list`, to after it.

use std::ffi::OsStr;

/// The connection and output options shared by all commands that talk to a cluster.
const SHARED: [&str; 17] = [
    "--bootstrap",
    "--registry",
    "--profile",
    "--output",
    "--command-config",
    "--tls-ca",
    "--tls-certificate",
    "--tls-key",
    "--sasl-mechanism",
    "--sasl-user",
    "--sasl-password-file",
    "--sasl-token-file",
    "--sasl-token-command",
    "--sasl-token-url",
    "--sasl-client",
    "--sasl-secret-file",
    "--sasl-scope",
];
/// Shared options that take no value.
const SHARED_FLAGS: [&str; 3] = ["--json", "--tls", "--tls-any-host"];
const SHARED_SHORT: &str = "-b";
/// An option of `tidelog` itself that takes a value.
const TOP_LEVEL: &str = "--color";

/// Returns the arguments with any leading shared options moved to directly after the command.
pub fn reorder<T: AsRef<OsStr>>(words: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut words = words.into_iter();
    let mut ordered: Vec<T> = words.next().into_iter().collect();
    let mut moved = Vec::new();
    while let Some(word) = words.next() {
        let text = word.as_ref().to_string_lossy().into_owned();
        let name = text.split_once('=').map_or(&*text, |(name, _)| name);
        if SHARED_FLAGS.contains(&&*text) {
            moved.push(word);
            continue;
        }
        if SHARED.contains(&name) || text.starts_with(SHARED_SHORT) {
            moved.push(word);
            if SHARED.contains(&&*text) || text == SHARED_SHORT {
                moved.extend(words.next());
            }
            continue;
        }
        ordered.push(word);
        if text == TOP_LEVEL {
            ordered.extend(words.next());
        } else if !text.starts_with('-') {
            break;
        }
    }
    ordered.extend(moved);
    ordered.extend(words);
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leading_options_move_after_the_command() {
        for (typed, ordered) in [
            ("tidelog -b a:1 topic list", "tidelog topic -b a:1 list"),
            (
                "tidelog --output=json -ba topic list x",
                "tidelog topic --output=json -ba list x",
            ),
            (
                "tidelog --help --profile p topic",
                "tidelog --help topic --profile p",
            ),
            (
                "tidelog --color never -b a:1 topic",
                "tidelog --color never topic -b a:1",
            ),
            ("tidelog topic -b a:1 list", "tidelog topic -b a:1 list"),
            (
                "tidelog --tls --sasl-user ann topic list",
                "tidelog topic --tls --sasl-user ann list",
            ),
            (
                "tidelog --tls-ca a.pem topic list",
                "tidelog topic --tls-ca a.pem list",
            ),
            ("tidelog --json topic list", "tidelog topic --json list"),
            ("tidelog -b", "tidelog -b"),
            ("tidelog", "tidelog"),
            ("", ""),
        ] {
            assert_eq!(reorder(typed.split(' ')).join(" "), ordered);
        }
    }
}
