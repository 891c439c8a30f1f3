//! Rules for every command. The tests find the commands in the help, so they cover a new one too.

#[cfg(all(
    feature = "amqp",
    feature = "link",
    feature = "mqtt",
    feature = "registry"
))]
mod complete_results;
mod dry_runs;
#[cfg(all(feature = "amqp", feature = "registry", feature = "rest"))]
mod lost_majority;
mod profiles;

use anyhow::{Context, Result};
use std::fs;
use std::process::{Command, Stdio};
use tempfile::TempDir;
use tidelog_tests::cluster::binary;
use tidelog_tests::dev;

/// The arguments of the commands for which `1` in each required place is not valid.
const ARGUMENTS: &[(&str, &str)] = &[
    ("apply", "cluster.toml"),
    ("audit rule add", "--topic 1 --read"),
    ("broker alter", "1 --config a=b"),
    ("broker maintenance", "1 on"),
    ("cluster force-recover", "--lost 2,3 --dry-run"),
    ("definitions import", "empty.json"),
    ("group alter", "1 --config a=b"),
    ("group reset-offsets", "1 --topic 1 --to earliest"),
    ("link create", "1 --source staging --topics 1"),
    ("link resync", "1 --save saved"),
    ("queue alter", "1 --ordered"),
    ("queue redrive", "1"),
    ("queue seek", "1 --to latest"),
    ("queue send", "1 1"),
    ("schema check", "1 text.avsc"),
    ("schema copy", "--from $REGISTRY"),
    ("schema get", "1"),
    ("schema register", "1 text.avsc"),
    ("search", "1 --key 1"),
    ("tenant alter", "1 --queues 1"),
    ("topic alter", "1 --partitions 2"),
    ("topic copy", "1 2"),
    ("topic erase", "1 --key 1"),
    ("topic move", "1 --to 1"),
    ("txn abort", "1"),
    ("webhook alter", "1 --on-failure wait"),
];

/// A command that runs without a further subcommand.
struct Leaf {
    path: String,
    help: String,
}

impl Leaf {
    fn has_option(&self, option: &str) -> bool {
        let (_, options) = self.help.split_once("\nUsage: ").unwrap_or_default();
        // The continuation of a description is indented further.
        let mut lines = options.lines().filter(|line| !line.starts_with("       "));
        lines.any(|line| line.split_whitespace().take(2).any(|word| word == option))
    }

    /// A valid command line. `registry` is the source of a schema copy.
    fn line(&self, registry: &str) -> Result<String> {
        let path = &self.path;
        if let Some((_, arguments)) = ARGUMENTS.iter().find(|(name, _)| *name == path.as_str()) {
            return Ok(format!(
                "{path} {}",
                arguments.replace("$REGISTRY", registry)
            ));
        }
        let mut lines = self.help.lines();
        let usage = lines
            .find_map(|line| line.strip_prefix("Usage: "))
            .context("a usage")?;
        let required = usage
            .split(' ')
            .skip(1)
            .filter(|word| !word.starts_with('['));
        let words = required.map(|word| if word.starts_with('<') { "1" } else { word });
        Ok(Vec::from_iter(words).join(" "))
    }
}

fn leaves() -> Result<Vec<Leaf>> {
    let (mut pending, mut leaves) = (vec![String::new()], Vec::new());
    while let Some(path) = pending.pop() {
        let words = Vec::from_iter(path.split_whitespace().chain(["-h"]));
        let help = String::from_utf8(dev::run(&words)?.stdout)?;
        let (_, listed) = help.split_once("\nCommands:\n").unwrap_or_default();
        for line in listed.lines().take_while(|line| !line.is_empty()) {
            let name = line[2..].split(' ').next().unwrap_or_default();
            if !["", "help"].contains(&name) {
                pending.push(format!("{path} {name}").trim().to_owned());
            }
        }
        let needs_subcommand = help
            .lines()
            .any(|line| line.starts_with("Usage: ") && line.ends_with("<COMMAND>"));
        if !needs_subcommand {
            leaves.push(Leaf { path, help });
        }
    }
    assert!(leaves.len() > 100, "the layout of the help has changed");
    Ok(leaves)
}

/// A directory with the files that commands need, and the profile `staging`.
struct Workspace(TempDir);

impl Workspace {
    fn new(profile: &str) -> Result<Workspace> {
        let dir = TempDir::new()?;
        fs::write(
            dir.path().join("profiles.toml"),
            format!("[profiles.staging]\n{profile}\n"),
        )?;
        for (name, text) in [
            ("cluster.toml", "[[topic]]\nname = \"orders\"\n"),
            ("empty.json", "{}"),
            ("password", "secret"),
            ("text.avsc", "\"string\""),
        ] {
            fs::write(dir.path().join(name), text)?;
        }
        Ok(Workspace(dir))
    }

    fn command(&self, line: &str) -> Result<Command> {
        let mut command = Command::new(binary()?.canonicalize()?);
        command
            .args(line.split_whitespace())
            .current_dir(self.0.path())
            .env_clear()
            .env("TIDELOG_PROFILES", self.0.path().join("profiles.toml"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        Ok(command)
    }
}
