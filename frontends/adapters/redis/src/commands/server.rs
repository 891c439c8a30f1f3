//! The commands that describe the server, and those that clients send when they connect.

use super::{Action, COMMANDS, Command};
use crate::arguments::Arguments;
use crate::context::Context;
use crate::database::Database;
use crate::error::{Result, arity, failure, quoted};
use crate::reply::{OK, Reply};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};

/// The Redis version whose replies clients can expect.
pub const REDIS_VERSION: &str = "7.2.0";
/// The maximum size of a reply to `INFO`, or of one command's description.
const DESCRIPTION_BYTES: usize = 1024;

pub async fn ping(_: &Context, arguments: Arguments<'_>) -> Result<Reply> {
    match arguments.0 {
        [] => Ok(Reply::Status("PONG")),
        [text] => Ok(Reply::Bulk(text.clone())),
        _ => Err(arity("ping")),
    }
}

pub async fn select(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    context.record.activity.lock().database = Database::numbered(arguments.integer()?)?;
    Ok(OK)
}

pub async fn time(_: &Context, _: Arguments<'_>) -> Result<Reply> {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Ok(Reply::array([
        Reply::text(now.as_secs()),
        Reply::text(now.subsec_micros()),
    ]))
}

/// Executes `ROLE`. Every broker accepts writes, so each one reports that it is a master without
/// replicas.
pub async fn role(_: &Context, _: Arguments<'_>) -> Result<Reply> {
    Ok(Reply::array([
        Reply::text("master"),
        Reply::Integer(0),
        Reply::array([]),
    ]))
}

/// Returns the section `keyspace` of `INFO`, which has one line for each database with streams that
/// the user may describe.
fn keyspace(context: &Context) -> String {
    let (mut counts, mut lines) = (BTreeMap::<Database, usize>::new(), String::new());
    for queue in context.core().queues(&context.client) {
        if let Some(database) = Database::of(&queue) {
            *counts.entry(database).or_default() += 1;
        }
    }
    for (Database(number), keys) in counts {
        let _ = write!(lines, "db{number}:keys={keys},expires=0,avg_ttl=0\r\n");
    }
    lines
}

pub async fn info(context: &Context, arguments: Arguments<'_>) -> Result<Reply> {
    context.spend(DESCRIPTION_BYTES)?;
    let version = env!("CARGO_PKG_VERSION");
    let server = format!(
        "redis_version:{REDIS_VERSION}\r\ntidelog_version:{version}\r\nredis_mode:standalone\r\narch_bits:64"
    );
    let sections = [
        ("Server", &*server),
        ("Persistence", "loading:0"),
        ("Replication", "role:master"),
        ("Cluster", "cluster_enabled:0"),
    ];
    let is_named = |name: &str| {
        arguments
            .0
            .iter()
            .any(|word| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    let wants_all =
        arguments.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let wanted = sections
        .iter()
        .filter(|(name, _)| wants_all || is_named(name));
    let mut texts: Vec<_> = wanted
        .map(|(name, lines)| format!("# {name}\r\n{lines}\r\n"))
        .collect();
    if wants_all || is_named("keyspace") {
        texts.push(format!("# Keyspace\r\n{}", keyspace(context)));
    }
    Ok(Reply::text(texts.join("\r\n")))
}

fn parent(command: &Command) -> &'static str {
    command.name.split('|').next().unwrap_or_default()
}

fn describe(command: &Command) -> Reply {
    let name = parent(command);
    let flag = match command.action {
        Action::Read(_) => "readonly",
        Action::Add | Action::Acknowledge(_) | Action::Delete(_) | Action::Write(_) => "write",
        Action::Session | Action::Transaction => "fast",
    };
    let arity = if name == command.name {
        command.arity
    } else {
        -2
    };
    let last_key = if matches!(name, "del" | "unlink" | "exists") {
        -1
    } else {
        command.key
    };
    let mut parts = vec![
        Reply::text(name),
        Reply::Integer(arity),
        Reply::array([Reply::Status(flag)]),
    ];
    parts.extend([command.key, last_key, command.key.min(1)].map(Reply::Integer));
    // The ACL categories, the tips, the key specifications and the subcommands are left empty.
    parts.resize(10, Reply::array([]));
    Reply::Array(parts)
}

pub async fn command(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let mut all: Vec<_> = COMMANDS.iter().collect();
    all.dedup_by_key(|command| parent(command));
    context.spend(DESCRIPTION_BYTES * all.len().max(arguments.0.len()))?;
    let has_names = arguments.accept("info");
    if arguments.is_empty() {
        Ok(Reply::array(all.into_iter().map(describe)))
    } else if has_names {
        Ok(Reply::array(arguments.0.iter().map(|name| {
            let found = all
                .iter()
                .find(|command| name.eq_ignore_ascii_case(parent(command).as_bytes()));
            found.map_or(Reply::Null, |command| describe(command))
        })))
    } else if arguments.accept("count") {
        arguments
            .finish()
            .map(|()| Reply::Integer(all.len() as i64))
    } else {
        // `COMMAND DOCS` is not needed, because redis-cli uses its built-in help without it.
        Err(failure(format!(
            "unknown subcommand {}",
            quoted(arguments.take()?)
        )))
    }
}
