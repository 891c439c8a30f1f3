//! The table of commands.

pub mod add;
mod clients;
mod delete;
mod groups;
mod info;
mod keys;
mod pending;
pub mod permissions;
mod range;
mod read;
mod server;
mod trim;

pub use server::REDIS_VERSION;

use crate::arguments::Arguments;
use crate::context::Context;
use crate::error::{Result, arity, failure, quoted};
use crate::reply::Reply;
use bytes::Bytes;
use futures_util::future::BoxFuture;

pub type Handler = for<'a> fn(&'a Context, Arguments<'a>) -> BoxFuture<'a, Result<Reply>>;

#[derive(Clone, Copy)]
pub enum Action {
    Add,
    /// The command is `XACK` or `XDEL`, which finish the work on entries. Several of them can be in
    /// flight together.
    Acknowledge(Handler),
    Delete(Handler),
    Read(Handler),
    Write(Handler),
    /// The command changes the state of the connection.
    Session,
    Transaction,
}

pub struct Command {
    /// The name of the command, followed by `|` and the name of the subcommand if it has one.
    pub name: &'static str,
    /// The number of words of a request, including the command's name. A negative value is the
    /// negated minimum.
    arity: i64,
    /// The position of the first key, or 0 if the command has none.
    key: i64,
    pub action: Action,
}

macro_rules! commands {
    ($($name:literal $arity:literal $key:literal $action:ident $($handler:path)?;)*) => {
        &[$(Command {
            name: $name,
            arity: $arity,
            key: $key,
            action: Action::$action $((|context, arguments| Box::pin($handler(context, arguments))))?,
        }),*]
    };
}

static COMMANDS: &[Command] = commands! {
    "xadd" -5 1 Add;
    "xack" -4 1 Acknowledge pending::acknowledge;
    "xdel" -3 1 Delete delete::delete;
    "xread" -4 0 Read read::read;
    "xreadgroup" -7 0 Write read::read_group;
    "xlen" 2 1 Read range::length;
    "xrange" -4 1 Read range::forwards;
    "xrevrange" -4 1 Read range::backwards;
    "xtrim" -4 1 Write trim::trim;
    "xpending" -3 1 Read pending::pending;
    "xclaim" -6 1 Write pending::claim;
    "xautoclaim" -6 1 Write pending::auto_claim;
    "xgroup|create" -5 2 Write groups::create;
    "xgroup|setid" -5 2 Write groups::set_id;
    "xgroup|destroy" 4 2 Write groups::destroy;
    "xgroup|createconsumer" 5 2 Write groups::create_consumer;
    "xgroup|delconsumer" 5 2 Write groups::delete_consumer;
    "xinfo|stream" -3 2 Read info::stream;
    "xinfo|groups" 3 2 Read info::groups;
    "xinfo|consumers" 4 2 Read info::consumers;
    "del" -2 1 Write keys::delete;
    "unlink" -2 1 Write keys::delete;
    "exists" -2 1 Read keys::exists;
    "type" 2 1 Read keys::kind;
    "scan" -2 0 Read keys::scan;
    "keys" 2 0 Read keys::list;
    "dbsize" 1 0 Read keys::count;
    "ttl" 2 1 Read keys::expiry;
    "pttl" 2 1 Read keys::expiry;
    "expiretime" 2 1 Read keys::expiry;
    "pexpiretime" 2 1 Read keys::expiry;
    "flushdb" -1 0 Write keys::flush_database;
    "flushall" -1 0 Write keys::flush_all;
    "ping" -1 0 Read server::ping;
    "echo" 2 0 Read server::ping;
    "select" 2 0 Read server::select;
    "info" -1 0 Read server::info;
    "time" 1 0 Read server::time;
    "role" 1 0 Read server::role;
    "command" -1 0 Read server::command;
    "hello" -1 0 Session;
    "auth" -2 0 Session;
    "quit" -1 0 Session;
    "client|id" 2 0 Session;
    "client|getname" 2 0 Session;
    "client|setname" 3 0 Session;
    "client|setinfo" 4 0 Session;
    "client|list" -2 0 Read clients::list;
    "client|info" 2 0 Read clients::own;
    "multi" 1 0 Transaction;
    "exec" 1 0 Transaction;
    "discard" 1 0 Transaction;
};

/// Finds the command of a request, and checks the number of its arguments.
pub fn find(request: &[Bytes]) -> Result<(&'static Command, Arguments<'_>)> {
    let (mut parent, words) = (None, request.len() as i64);
    for command in COMMANDS {
        let (mut arguments, mut names) = (Arguments(request), command.name.split('|'));
        let Some(name) = names.next().filter(|name| arguments.accept(name)) else {
            continue;
        };
        parent = Some(name);
        if names.all(|name| arguments.accept(name)) {
            let fits = words == command.arity || (command.arity < 0 && words >= -command.arity);
            return fits
                .then_some((command, arguments))
                .ok_or_else(|| arity(command.name));
        }
    }
    Err(match (parent, request.get(1)) {
        (Some(name), None) => arity(name),
        (Some(_), Some(word)) => failure(format!("unknown subcommand {}", quoted(word))),
        (None, _) => failure(format!(
            "unknown command {}: Tidelog serves only streams",
            quoted(&request[0])
        )),
    })
}
