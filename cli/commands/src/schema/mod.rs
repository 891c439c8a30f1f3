//! `tidelog schema`: the subjects and settings of a schema registry, Tidelog's or any other.
//!
//! [`selector`] parses `SUBJECT[:VERSION]`, `source` reads schema files, and [`hints`] explains
//! errors. The other modules are commands.

mod copy;
mod delete;
mod get;
pub(crate) mod hints;
mod list;
mod register;
pub(crate) mod selector;
mod settings;
mod source;

use crate::color::{plain, plain_json};
use crate::output::{self, Target};
use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::Value;
use std::io::{IsTerminal, Write};

/// The number of requests in flight while many subjects are read.
const REQUESTS_MAX: usize = 8;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog schema register orders-value order.avsc\n  \
                        tidelog schema list\n  tidelog schema get orders-value"
)]
pub struct Schema {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List subjects with their latest version
    #[command(after_help = "Examples:\n  tidelog schema list\n  \
                            tidelog schema list 'orders-*' --versions --deleted")]
    List(list::List),
    /// Print a schema
    #[command(alias = "describe", alias = "show")]
    #[command(after_help = "Examples:\n  tidelog schema get orders-value\n  \
                            tidelog schema get orders-value:2 --long\n  tidelog schema get --id 17")]
    Get(get::Get),
    /// Register a schema as the next version of a subject
    #[command(alias = "create", alias = "add")]
    #[command(
        after_help = "Examples:\n  tidelog schema register orders-value order.avsc\n  \
                            tidelog schema register orders-value order.proto --reference money.proto=money:1"
    )]
    Register(register::Register),
    /// Check whether a schema is compatible, without registering it
    ///
    /// If it is not, the command prints the reasons and exits with 1.
    #[command(
        after_help = "Examples:\n  tidelog schema check orders-value order.avsc\n  \
                            tidelog schema check orders-value:1 --type avro < order.json"
    )]
    Check(register::Check),
    /// Delete a subject or one version
    ///
    /// A deleted schema still decodes existing records, unless it is deleted permanently.
    #[command(after_help = "Examples:\n  tidelog schema delete orders-value:1\n  \
                            tidelog schema delete orders-value --permanent --execute")]
    Delete(delete::Delete),
    /// Show or change the compatibility level of a subject or of the registry
    #[command(after_help = "Examples:\n  tidelog schema config\n  \
                            tidelog schema config orders-value --compatibility FULL")]
    Config(settings::ConfigCommand),
    /// Show or change the mode of a subject or of the registry
    #[command(after_help = "Examples:\n  tidelog schema mode\n  \
                            tidelog schema mode orders-value --set READONLY")]
    Mode(settings::ModeCommand),
    /// Copy another registry into this one, keeping ids and versions
    ///
    /// The source is only read. The target is in IMPORT mode meanwhile, and refuses other
    /// registrations. Another run copies only what has changed.
    #[command(
        after_help = "Examples:\n  tidelog schema copy --from http://old-registry:8081 --dry-run\n  \
                            tidelog schema copy --from https://old --from-user ann --from-password-file ann.txt"
    )]
    Copy(copy::CopyCommand),
}

impl Schema {
    /// # Errors
    /// Fails if the registry is unreachable or rejects a request.
    pub fn run(self) -> Result<()> {
        output::run(async {
            let (registry, json) = (&self.target.registry()?, self.target.json());
            match self.command {
                Command::List(list) => list.run(registry, json).await,
                Command::Get(get) => get.run(registry, json).await,
                Command::Register(register) => register.run(registry, json).await,
                Command::Check(check) => check.run(registry, json).await,
                Command::Delete(delete) => delete.run(registry, json).await,
                Command::Config(config) => config.run(registry, json).await,
                Command::Mode(mode) => mode.run(registry, json).await,
                Command::Copy(copy) => copy.run(registry, json).await,
            }
        })
    }
}

/// An object as a line for standard output.
fn json_line(object: &Value) -> String {
    match std::io::stdout().is_terminal() {
        true => plain_json(object.to_string()),
        false => object.to_string(),
    }
}

/// Prints a result as a JSON object or as text.
pub(crate) fn print_result(json: bool, object: &Value, text: &str) -> Result<()> {
    let line = if json { json_line(object) } else { plain(text) };
    Ok(writeln!(std::io::stdout(), "{line}")?)
}
