//! Suggestions for an unknown command: where it exists, or which commands are available.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};
use std::ffi::OsStr;

/// A word with more matches than this gets no suggestion of its own.
const SHOWN_MAX: usize = 4;

/// Adds a tip to an unknown-command error. clap already suggests similar spellings; this covers
/// other words, and commands that exist at another level.
pub fn explain(mut error: Error, root: &Command, typed: &[impl AsRef<OsStr>]) -> Error {
    let unknown = match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(name)) if error.kind() == ErrorKind::InvalidSubcommand => {
            name.clone()
        }
        _ => return error,
    };
    let mut elsewhere = Vec::new();
    find(root, root.get_name(), &unknown, &mut elsewhere);
    let tip = if !elsewhere.is_empty() && elsewhere.len() <= SHOWN_MAX {
        error.remove(ContextKind::SuggestedSubcommand);
        format!("did you mean `{}`?", elsewhere.join("`, `"))
    } else if error.get(ContextKind::SuggestedSubcommand).is_none() {
        let names = names(parent_command(root, typed, &unknown));
        format!("available commands: {}", names.join(", "))
    } else {
        return error;
    };
    error.insert(
        ContextKind::Suggested,
        ContextValue::StyledStrs(vec![tip.into()]),
    );
    error
}

fn shown(command: &Command) -> impl Iterator<Item = &Command> {
    let inner = command.get_subcommands();
    inner.filter(|inner| !inner.is_hide_set() && inner.get_name() != "help")
}

fn names(command: &Command) -> Vec<&str> {
    shown(command).map(Command::get_name).collect()
}

/// Collects the full paths of all nested commands with this name.
fn find(command: &Command, path: &str, name: &str, found: &mut Vec<String>) {
    for inner in shown(command) {
        let path = format!("{path} {}", inner.get_name());
        find(inner, &path, name, found);
        if inner.get_name() == name {
            found.push(path);
        }
    }
}

/// The command that precedes the unknown word.
fn parent_command<'a>(
    root: &'a Command,
    typed: &[impl AsRef<OsStr>],
    unknown: &str,
) -> &'a Command {
    let words = typed.iter().skip(1).map(AsRef::as_ref);
    let before = words.take_while(|word| *word != unknown);
    before.fold(root, |command, word| {
        command.find_subcommand(word).unwrap_or(command)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_for(line: &str) -> String {
        let leaf = |name: &'static str| Command::new(name);
        let topic = leaf("topic").subcommands(["list", "create", "delete"].map(leaf));
        let cluster = leaf("cluster").subcommands(["status", "backup"].map(leaf));
        let root = leaf("tidelog").subcommands([topic, cluster, leaf("start")]);
        let typed: Vec<&str> = line.split(' ').collect();
        let error = root.clone().try_get_matches_from(&typed).unwrap_err();
        explain(error, &root, &typed).to_string()
    }

    #[test]
    fn an_unknown_command_lists_the_available_commands() {
        let message = error_for("tidelog topic purge");
        assert!(
            message.contains("tip: available commands: list, create, delete\n"),
            "{message}"
        );
        let message = error_for("tidelog purge");
        assert!(
            message.contains("tip: available commands: topic, cluster, start\n"),
            "{message}"
        );
    }

    #[test]
    fn an_exact_match_at_another_level_beats_a_similar_spelling() {
        let message = error_for("tidelog status");
        assert!(
            message.contains("tip: did you mean `tidelog cluster status`?\n"),
            "{message}"
        );
        assert!(!message.contains("'start'"), "{message}");
    }

    #[test]
    fn other_errors_are_unchanged() {
        assert!(error_for("tidelog topic lsit").contains("a similar subcommand exists: 'list'"));
        assert!(!error_for("tidelog topic list --odd").contains("available commands"));
    }
}
