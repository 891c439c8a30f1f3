//! Command aliases familiar from other tools. They are hidden from help, so that each command has
//! one name there.

use clap::Command;

/// Each command name with its equivalents in `kcat`, `rpk`, `nats` and shells.
const ALIASES: [(&str, &[&str]); 13] = [
    ("produce", &["pub"]),
    ("consume", &["sub"]),
    ("list", &["ls"]),
    ("describe", &["info", "show"]),
    ("show", &["describe"]),
    ("status", &["info", "health"]),
    ("create", &["add"]),
    ("add", &["create"]),
    ("delete", &["rm", "remove"]),
    ("remove", &["rm", "delete"]),
    ("move", &["reassign"]),
    ("reset-offsets", &["seek"]),
    ("delete-records", &["trim-prefix", "purge"]),
];

/// Adds aliases to the direct subcommands, except aliases that are already the name of a sibling.
pub fn add_aliases(command: Command) -> Command {
    let names: Vec<String> = command
        .get_subcommands()
        .map(|inner| inner.get_name().to_owned())
        .collect();
    command.mut_subcommands(|inner| {
        let entries = ALIASES
            .iter()
            .filter(|(canonical, _)| *canonical == inner.get_name());
        let words = entries.flat_map(|(_, words)| *words).copied();
        let free = words.filter(|word| !names.iter().any(|name| name == word));
        let free: Vec<&str> = free.collect();
        inner.aliases(free)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(word: &str) -> Option<String> {
        let topic =
            Command::new("topic").subcommands(["list", "create", "delete"].map(Command::new));
        let named = Command::new("user").subcommands(["info", "describe"].map(Command::new));
        let root = Command::new("tidelog").subcommands([add_aliases(topic), add_aliases(named)]);
        let found = root
            .try_get_matches_from(format!("tidelog {word}").split(' '))
            .ok()?;
        let (_, inner) = found.subcommand()?;
        inner.subcommand_name().map(str::to_owned)
    }

    #[test]
    fn aliases_from_other_tools_are_accepted() {
        for (word, canonical) in [
            ("topic ls", "list"),
            ("topic add", "create"),
            ("topic rm", "delete"),
        ] {
            assert_eq!(chosen(word).as_deref(), Some(canonical), "{word}");
        }
        assert_eq!(
            chosen("user info").as_deref(),
            Some("info"),
            "a real command takes precedence over an alias"
        );
        assert_eq!(chosen("topic seek"), None);
    }
}
