//! Checks the permissions of a command when a transaction queues it, as Redis does. A denial then aborts
//! the whole transaction. Each command is authorized again when it runs.

use super::add::Add;
use super::groups::Group;
use super::{Command, read};
use crate::arguments::Arguments;
use crate::context::Context;
use crate::error::Result;
use tidelog_messaging::{EntryAccess, StreamAccess};

/// Fails only for a missing permission. All other errors belong into the reply to `EXEC`.
pub async fn check(context: &Context, command: &Command, arguments: Arguments<'_>) -> Result<()> {
    match try_access(context, command, arguments).await {
        Err(failure) if failure.0.starts_with("NOPERM") => Err(failure),
        _ => Ok(()),
    }
}

async fn try_access(context: &Context, command: &Command, arguments: Arguments<'_>) -> Result<()> {
    let words = arguments.0;
    let (keys, group) = match command.name {
        "xread" | "xreadgroup" => read::targets(arguments, command.name == "xreadgroup")?,
        "del" | "unlink" | "exists" => (words.iter().collect(), None),
        _ if command.key == 0 => return Ok(()),
        "xack" | "xpending" | "xclaim" | "xautoclaim" | "xinfo|consumers" => {
            (vec![&words[0]], words.get(1))
        }
        name => (
            vec![&words[0]],
            words.get(1).filter(|_| name.starts_with("xgroup")),
        ),
    };
    let (access, creates) = match command.name {
        "xadd" => {
            let add = Add::parse(arguments)?;
            if add.trims() {
                context.open(add.key, StreamAccess::Delete).await?;
            }
            (StreamAccess::Write, add.creates)
        }
        "xgroup|create" => (
            StreamAccess::Read,
            words[3..]
                .iter()
                .any(|word| word.eq_ignore_ascii_case(b"mkstream")),
        ),
        "xdel" | "xtrim" | "del" | "unlink" => (StreamAccess::Delete, false),
        name if name.starts_with('x') && name != "xlen" => (StreamAccess::Read, false),
        _ => (StreamAccess::Describe, false),
    };
    let check = |name: &str, access: EntryAccess| {
        context
            .core()
            .check_entry_access(&context.client, name, access)
    };
    for key in keys {
        match (context.open(key, access).await?, group) {
            (None, _) if creates => {
                check(&context.database().stream_name(key)?, EntryAccess::Create)?
            }
            (Some(stream), Some(group)) => {
                let group = Group::of(context, stream, key, group)?;
                check(&group.subscription, EntryAccess::Consume(&group.stream))?;
                match command.name {
                    "xgroup|create" => check(&group.subscription, EntryAccess::Create)?,
                    "xgroup|destroy" => check(&group.subscription, EntryAccess::Delete)?,
                    _ => {}
                }
            }
            _ => {}
        }
    }
    Ok(())
}
