//! Computes completion candidates for a partial command line.

use crate::arguments;
use crate::help;
use crate::names::Names;
use crate::output::Target;
use clap::builder::{StyledStr, ValueHint};
use clap::{Arg, Command};
use clap_complete::Shell;

/// One completion candidate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate {
    pub text: String,
    /// A description, for shells that can show one.
    pub help: String,
}

/// The kind of value expected at the cursor.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Expected {
    /// Fixed candidates that start with the typed prefix.
    Candidates(Vec<Candidate>),
    /// A resource name from the cluster, to be appended to `head`.
    Names {
        names: Names,
        head: String,
        prefix: String,
    },
    /// A file name, which the shell completes itself.
    File,
}

/// A command line up to the cursor.
pub(super) struct Line<'a> {
    /// The word being typed, without quotes.
    pub current: String,
    pub target: Target,
    pub expected: Expected,
    command: &'a Command,
    /// The first word after `tidelog`.
    first: String,
}

impl<'a> Line<'a> {
    /// `root` must be built, so that every command has the shared options.
    pub(super) fn read(root: &'a Command, line: &str) -> Line<'a> {
        let mut words = split(line);
        let current = words.pop().unwrap_or_default();
        let mut read = Line {
            current,
            target: Target::default(),
            expected: Expected::Candidates(Vec::new()),
            command: root,
            first: String::new(),
        };
        let mut option: Option<&Arg> = None;
        let mut positionals = 0;
        let mut only_values = false;
        for word in arguments::reorder(words).into_iter().skip(1) {
            if let Some(option) = option.take() {
                read.take_value(option, &word);
            } else if word == "--" {
                only_values = true;
            } else if word.len() > 1 && word.starts_with('-') && !only_values {
                option = read.take_option(&word);
            } else if let Some(inner) = read.subcommand(&word, positionals) {
                if read.first.is_empty() {
                    read.first = word;
                }
                read.command = inner;
            } else {
                positionals += 1;
            }
        }
        read.expected = read.expect(option, positionals, only_values);
        read
    }

    fn subcommand(&self, word: &str, positionals: usize) -> Option<&'a Command> {
        let command = self.command;
        command.find_subcommand(word).filter(|_| positionals == 0)
    }

    /// Records connection options, which are needed to list names from the cluster.
    fn take_value(&mut self, option: &Arg, value: &str) {
        self.target.set(option.get_id().as_str(), value);
    }

    /// Parses an option. Returns it if its value is in the next word.
    fn take_option(&mut self, word: &str) -> Option<&'a Arg> {
        if let Some(long) = word.strip_prefix("--") {
            let (name, value) = match long.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (long, None),
            };
            let option = self.long(name)?;
            return match value {
                Some(value) => {
                    self.take_value(option, value);
                    None
                }
                None if takes_value(option) => Some(option),
                None => {
                    self.target.set_flag(option.get_id().as_str());
                    None
                }
            };
        }
        let mut letters = word[1..].chars();
        while let Some(letter) = letters.next() {
            let options = self.command.get_arguments();
            let mut options = options.filter(|option| option.get_short() == Some(letter));
            let Some(option) = options.next().filter(|option| takes_value(option)) else {
                continue;
            };
            let value = letters.as_str();
            if value.is_empty() {
                return Some(option);
            }
            self.take_value(option, value.trim_start_matches('='));
            return None;
        }
        None
    }

    fn long(&self, name: &str) -> Option<&'a Arg> {
        let mut options = self.command.get_arguments();
        options.find(|option| {
            let aliases = option.get_all_aliases().unwrap_or_default();
            option.get_long() == Some(name) || aliases.contains(&name)
        })
    }

    fn expect(&self, option: Option<&Arg>, positionals: usize, only_values: bool) -> Expected {
        if let Some(option) = option {
            return self.values(option, "", &self.current);
        }
        if self.current.starts_with('-') && !only_values {
            if let Some((name, prefix)) = self.current.split_once('=') {
                let option = name.strip_prefix("--").and_then(|name| self.long(name));
                return match option {
                    Some(option) => self.values(option, &format!("{name}="), prefix),
                    None => Expected::Candidates(Vec::new()),
                };
            }
            let is_shown = |o: &&Arg| !o.is_hide_set() || o.get_help_heading() == Some(help::AUTH);
            let options = self.command.get_arguments().filter(is_shown);
            let options = options.filter_map(|option| {
                let text = format!("--{}", option.get_long()?);
                Some((text, first_line(option.get_help())))
            });
            return Expected::Candidates(matching("", &self.current, options));
        }
        let subcommands = self.command.get_subcommands().filter(|c| !c.is_hide_set());
        let subcommands = subcommands.filter(|_| positionals == 0).map(|command| {
            let help = first_line(command.get_about());
            (command.get_name().to_owned(), help)
        });
        let subcommands = matching("", &self.current, subcommands);
        // The last positional argument may take multiple values.
        let positional_args: Vec<&Arg> = self.command.get_positionals().collect();
        let last = positional_args
            .last()
            .filter(|last| last.get_num_args().is_some_and(|n| n.max_values() > 1));
        match positional_args.get(positionals).or(last) {
            Some(arg) if subcommands.is_empty() => self.values(arg, "", &self.current),
            _ => Expected::Candidates(subcommands),
        }
    }

    fn values(&self, argument: &Arg, head: &str, prefix: &str) -> Expected {
        let possible = argument.get_possible_values();
        if !possible.is_empty() {
            let possible = possible.iter().filter(|value| !value.is_hide_set());
            let possible = possible.map(|value| {
                let help = first_line(value.get_help());
                (value.get_name().to_owned(), help)
            });
            return Expected::Candidates(matching(head, prefix, possible));
        }
        // A value name such as `none|gzip|zstd` lists the possible values.
        let named = argument.get_value_names().and_then(<[_]>::first);
        if let Some(named) = named.filter(|named| named.contains('|')) {
            let values = named
                .split('|')
                .map(|value| (value.to_owned(), String::new()));
            return Expected::Candidates(matching(head, prefix, values));
        }
        // A topic being created has a new name, so do not offer existing ones.
        let new = self.command.get_name() == "create";
        if let Some(names) = Names::of(&self.first, argument).filter(|_| !new) {
            // The value may be a comma-separated list.
            let at = prefix.rfind(',').map_or(0, |comma| comma + 1);
            return Expected::Names {
                names,
                head: format!("{head}{}", &prefix[..at]),
                prefix: prefix[at..].to_owned(),
            };
        }
        match argument.get_value_hint() {
            ValueHint::AnyPath | ValueHint::FilePath | ValueHint::DirPath => Expected::File,
            _ => Expected::Candidates(Vec::new()),
        }
    }
}

/// Whether the next word is the option's value.
fn takes_value(option: &Arg) -> bool {
    option.get_action().takes_values() && !option.is_require_equals_set()
}

fn first_line(help: Option<&StyledStr>) -> String {
    let help = help.map(ToString::to_string).unwrap_or_default();
    help.lines().next().unwrap_or_default().to_owned()
}

/// The candidates that start with `prefix`, each appended to `head`.
pub(super) fn matching(
    head: &str,
    prefix: &str,
    all: impl Iterator<Item = (String, String)>,
) -> Vec<Candidate> {
    let matching = all.filter(|(text, _)| text.starts_with(prefix));
    let matching = matching.map(|(text, help)| Candidate {
        text: format!("{head}{text}"),
        help,
    });
    matching.collect()
}

/// Splits a line into words as a shell does. The last word is empty after a trailing space.
fn split(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    let mut prefix = false;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        let space = quote.is_none() && character.is_whitespace();
        if space {
            if std::mem::take(&mut prefix) {
                words.push(String::new());
            }
            continue;
        }
        prefix = true;
        let taken = match character {
            _ if quote == Some(character) => {
                quote = None;
                None
            }
            '\'' | '"' if quote.is_none() => {
                quote = Some(character);
                None
            }
            '\\' if quote != Some('\'') => characters.next(),
            other => Some(other),
        };
        if let Some(word) = words.last_mut() {
            word.extend(taken);
        }
    }
    words
}

/// Formats a candidate for the shell's completion script. `current` is the word it replaces.
pub(super) fn show(word: &Candidate, shell: Shell, current: &str) -> String {
    let Candidate { text, help } = word;
    match shell {
        Shell::Fish | Shell::Elvish => format!("{text}\t{help}"),
        Shell::PowerShell => {
            // An unquoted comma creates an array in PowerShell.
            let is_plain = |c: char| c.is_alphanumeric() || "-_./:=+".contains(c);
            if text.chars().all(is_plain) {
                format!("{text}\t{help}")
            } else {
                format!("'{}'\t{help}", text.replace('\'', "''"))
            }
        }
        Shell::Zsh => {
            let text = text.replace('\\', "\\\\").replace(':', "\\:");
            // Omit the separator if there is no description.
            if help.is_empty() {
                text
            } else {
                format!("{text}:{help}")
            }
        }
        // Bash starts a new word after `:` and `=`, and keeps the text before.
        _ => {
            let kept = current.rfind([':', '=']).map_or(0, |at| at + 1);
            let text = text.get(kept..).unwrap_or_default();
            let mut escaped = String::new();
            for character in text.chars() {
                let plain = character.is_alphanumeric() || "-_.,:=/@%+".contains(character);
                if !plain {
                    escaped.push('\\');
                }
                escaped.push(character);
            }
            escaped
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Args;
    use proptest::prelude::*;

    fn root() -> Command {
        use crate::{completion::Completion, group::Group, produce::Produce};
        use crate::{queue::Queue, schema::Schema, topic::Topic};
        let mut root = Command::new("tidelog")
            .subcommand(Produce::augment_args(Command::new("produce")))
            .subcommand(Topic::augment_args(Command::new("topic")))
            .subcommand(Group::augment_args(Command::new("group")))
            .subcommand(Queue::augment_args(Command::new("queue")))
            .subcommand(Schema::augment_args(Command::new("schema")))
            .subcommand(Completion::augment_args(Command::new("completion")));
        root.build();
        root
    }

    fn texts(line: &str) -> Vec<String> {
        match Line::read(&root(), line).expected {
            Expected::Candidates(words) => words.into_iter().map(|word| word.text).collect(),
            other => panic!("{line}: {other:?}"),
        }
    }

    fn names(line: &str) -> (Names, String, String) {
        match Line::read(&root(), line).expected {
            Expected::Names {
                names,
                head,
                prefix,
            } => (names, head, prefix),
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn completes_commands_options_and_values() {
        assert_eq!(texts("tidelog pr"), ["produce"]);
        assert_eq!(texts("tidelog topic desc"), ["describe"]);
        assert_eq!(texts("tidelog topic --boot"), ["--bootstrap"]);
        assert_eq!(texts("tidelog produce --acks l"), ["leader"]);
        assert_eq!(texts("tidelog produce --output=j"), ["--output=json"]);
        assert_eq!(texts("tidelog completion b"), ["bash"]);
        assert_eq!(texts("tidelog topic create "), [""; 0]);
        let file = Line::read(&root(), "tidelog produce t --file ").expected;
        assert_eq!(file, Expected::File);
    }

    #[test]
    fn names_come_from_the_cluster_that_the_line_names() {
        let none = String::new;
        for line in ["tidelog produce ", "tidelog produce --acks all -b a:1 "] {
            assert_eq!(names(line), (Names::Topics, none(), none()), "{line}");
        }
        for (line, kind) in [
            ("tidelog queue take ", Names::Groups),
            ("tidelog queue take --decode ", Names::Groups),
            ("tidelog schema get ", Names::Subjects),
            ("tidelog produce t --key-schema ", Names::Subjects),
            ("tidelog group reset-offsets g --to-group ", Names::Groups),
            ("tidelog queue redrive --dead-letter-topic ", Names::Topics),
        ] {
            assert_eq!(names(line), (kind, none(), none()), "{line}");
        }
        let (kind, head, prefix) = names("tidelog topic move orders --to 1,2");
        assert_eq!((kind, &*head, &*prefix), (Names::Brokers, "1,", "2"));
        for line in [
            "tidelog topic --bootstrap a:1 describe or",
            "tidelog topic describe --bootstrap='a:1' or",
            "tidelog topic describe -b a:1 or",
            "tidelog topic describe -ba:1 or",
            "tidelog -b a:1 topic describe or",
        ] {
            let root = root();
            let read = Line::read(&root, line);
            assert_eq!(read.target.client().unwrap().bootstrap, ["a:1"], "{line}");
        }
    }

    #[test]
    fn lines_are_split_as_a_shell_does() {
        assert_eq!(
            split(r#"a  'b c' d\ e "f\"" "#),
            ["a", "b c", "d e", "f\"", ""]
        );
        assert_eq!(split("a '' b"), ["a", "", "b"]);
        assert_eq!(split(""), [""]);
    }

    #[test]
    fn candidates_are_formatted_for_each_shell() {
        let word = Candidate {
            text: "--output=my word".to_owned(),
            help: "For people".to_owned(),
        };
        let shown = |shell| show(&word, shell, "--output=m");
        assert_eq!(shown(Shell::Bash), "my\\ word");
        assert_eq!(shown(Shell::Fish), "--output=my word\tFor people");
        assert_eq!(shown(Shell::Zsh), "--output=my word:For people");
        assert_eq!(shown(Shell::Elvish), "--output=my word\tFor people");
        assert_eq!(shown(Shell::PowerShell), "'--output=my word'\tFor people");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]

        #[test]
        fn every_candidate_extends_the_typed_prefix(
            parts in proptest::collection::vec(
                prop_oneof![
                    "tidelog|topic|produce|describe|--|-b|--output|--output=|--config|-|=|'|\"|\\\\",
                    "\\PC{0,6}",
                ],
                0..8,
            ),
        ) {
            let line = parts.join(" ");
            let root = root();
            let read = Line::read(&root, &line);
            if let Expected::Candidates(words) = &read.expected {
                for word in words {
                    prop_assert!(word.text.starts_with(&read.current), "{line}: {word:?}");
                    show(word, Shell::Bash, &read.current);
                }
            }
        }
    }
}
