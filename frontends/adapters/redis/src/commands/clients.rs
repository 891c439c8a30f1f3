//! The commands `CLIENT LIST` and `CLIENT INFO`.

use crate::arguments::Arguments;
use crate::context::Context;
use crate::error::{Result, failure, quoted};
use crate::reply::Reply;
use std::collections::BTreeSet;

/// The client types of Redis that Tidelog never has.
const OTHER_TYPES: [&str; 4] = ["master", "replica", "slave", "pubsub"];

pub async fn own(context: &Context, _: Arguments<'_>) -> Result<Reply> {
    let line = context.record.describe();
    context.spend(line.len()).map(|()| Reply::text(line))
}

pub async fn list(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let mut clients = context.server.clients.of_user(&context.client.user);
    if arguments.0.len() == 2 && arguments.accept("type") {
        if OTHER_TYPES.iter().any(|other| arguments.accept(other)) {
            clients.clear();
        } else if !arguments.accept("normal") {
            return Err(failure(format!(
                "Unknown client type {}",
                quoted(arguments.take()?)
            )));
        }
    } else if arguments.0.len() >= 2 && arguments.accept("id") {
        let mut ids = BTreeSet::new();
        while !arguments.is_empty() {
            ids.insert(arguments.integer_or("Invalid client ID")? as u64);
        }
        clients.retain(|client| ids.contains(&client.id));
    }
    arguments.finish()?;
    let mut text = String::new();
    for client in clients {
        let line = client.describe();
        context.spend(line.len())?;
        text.push_str(&line);
    }
    Ok(Reply::Bulk(text.into()))
}
