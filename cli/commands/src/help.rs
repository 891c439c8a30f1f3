//! The layout of help: description, examples, the command's own arguments, and finally the shared
//! options.

use crate::aliases;
use crate::names::Names;
use clap::Command;

/// The heading of the options that commands share.
pub const SHARED: &str = "Shared options";
/// The heading of the TLS and authentication options. All commands that talk to a cluster accept
/// them, but only `profile` shows them in its help.
pub const AUTH: &str = "Encryption and authentication";

/// The commands whose help shows `--registry`.
const USE_REGISTRY: [&str; 5] = ["schema", "search", "produce", "consume", "queue"];
/// Commands keep their examples in `after_help`.
const TEMPLATE: &str = "{about}{after-help}\n\n{usage-heading} {usage}\n\n{all-args}";
/// Longer lines are hard to read on any terminal.
const WIDTH_MAX: usize = 100;

/// Applies this layout to the command and all its subcommands.
pub fn arrange(root: Command) -> Command {
    let root = with_layout(aliases::add_aliases(root));
    root.mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        arrange_subcommand(command, &name)
    })
}

fn arrange_subcommand(command: Command, first: &str) -> Command {
    let command = with_layout(aliases::add_aliases(command)).mut_args(|argument| {
        let argument = match argument.get_help_heading() {
            Some(AUTH) => argument.hide(first != "profile"),
            Some(SHARED) if argument.get_id() == "registry" => {
                argument.hide(!USE_REGISTRY.contains(&first))
            }
            _ => argument,
        };
        let names = Names::of(first, &argument).filter(|_| argument.get_help().is_none());
        match names {
            Some(names) => argument.help(names.help()),
            None => argument,
        }
    });
    command.mut_subcommands(|inner| arrange_subcommand(inner, first))
}

fn with_layout(command: Command) -> Command {
    command.help_template(TEMPLATE).max_term_width(WIDTH_MAX)
}
