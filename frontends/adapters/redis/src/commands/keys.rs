//! The commands on keys. Only the streams that Redis clients have created are listed and deleted.

use crate::arguments::Arguments;
use crate::context::{Context, name};
use crate::database::Database;
use crate::error::{Result, failure, quoted, syntax};
use crate::glob;
use crate::reply::{OK, Reply};
use std::sync::Arc;
use tidelog_messaging::StreamAccess;
use tidelog_messaging::catalog::Queue;

/// Returns the streams of the connection's database that the user may describe, sorted by name.
fn streams(context: &Context) -> Vec<Arc<Queue>> {
    let (mut all, database) = (context.core().queues(&context.client), context.database());
    all.retain(|queue| Database::of(queue) == Some(database));
    all
}

fn matching(context: &Context, streams: &[Arc<Queue>], pattern: &str) -> Result<Reply> {
    let (mut keys, database) = (Vec::new(), context.database());
    for key in streams.iter().map(|stream| database.key_of(stream)) {
        context.spend(key.len())?;
        keys.extend(glob::matches(pattern.as_bytes(), key.as_bytes()).then(|| Reply::text(key)));
    }
    Ok(Reply::Array(keys))
}

pub async fn delete(context: &Context, keys: Arguments<'_>) -> Result<Reply> {
    let mut entries = std::collections::BTreeMap::new();
    for key in keys.0 {
        if let Some(stream) = context.open(key, StreamAccess::Delete).await? {
            let entry = stream
                .entry
                .filter(|entry| Database::of(entry).is_some() && stream.topic.partitions == 1);
            let refusal = || {
                failure(format!(
                    "{} is not a topic that a Redis client has created; use `tidelog topic delete`",
                    quoted(key)
                ))
            };
            entries.insert(&key[..], entry.ok_or_else(refusal)?);
        }
    }
    for entry in entries.values() {
        context.core().delete_stream(&context.client, entry).await?;
    }
    Ok(Reply::Integer(entries.len() as i64))
}

pub async fn exists(context: &Context, keys: Arguments<'_>) -> Result<Reply> {
    let mut count = 0;
    for key in keys.0 {
        count += i64::from(context.open(key, StreamAccess::Describe).await?.is_some());
    }
    Ok(Reply::Integer(count))
}

pub async fn kind(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let stream = context
        .open(arguments.take()?, StreamAccess::Describe)
        .await?;
    Ok(Reply::Status(stream.map_or("none", |_| "stream")))
}

/// Executes `SCAN`. The cursor is a queue id, so a scan finds each stream that exists throughout it
/// exactly once, on any broker.
pub async fn scan(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let cursor = arguments.integer_or("invalid cursor")? as u64;
    let (mut pattern, mut count, mut wants_streams) = ("*", 10, true);
    while !arguments.is_empty() {
        if arguments.accept("match") {
            pattern = name(arguments.take()?)?;
        } else if arguments.accept("type") {
            wants_streams = arguments.take()?.eq_ignore_ascii_case(b"stream");
        } else if arguments.accept("count")
            && let wanted @ 1.. = arguments.integer()?
        {
            count = wanted.min(1000) as usize;
        } else {
            return Err(syntax());
        }
    }
    let mut streams = streams(context);
    streams.retain(|queue| wants_streams && queue.id.0 >= cursor);
    streams.sort_by_key(|queue| queue.id);
    let next = streams.get(count).map_or(0, |queue| queue.id.0);
    streams.truncate(count);
    Ok(Reply::array([
        Reply::text(next),
        matching(context, &streams, pattern)?,
    ]))
}

pub async fn list(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    matching(context, &streams(context), name(arguments.take()?)?)
}

pub async fn count(context: &Context, _: Arguments<'_>) -> Result<Reply> {
    Ok(Reply::Integer(streams(context).len() as i64))
}

/// Executes `TTL` and the related commands. No key expires, so the reply only says whether the key
/// exists.
pub async fn expiry(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let stream = context
        .open(arguments.take()?, StreamAccess::Describe)
        .await?;
    Ok(Reply::Integer(stream.map_or(-2, |_| -1)))
}

pub async fn flush_database(context: &Context, arguments: Arguments<'_>) -> Result<Reply> {
    flush(context, arguments, streams(context)).await
}

pub async fn flush_all(context: &Context, arguments: Arguments<'_>) -> Result<Reply> {
    let mut streams = context.core().queues(&context.client);
    streams.retain(|queue| Database::of(queue).is_some());
    flush(context, arguments, streams).await
}

async fn flush(
    context: &Context,
    mut arguments: Arguments<'_>,
    streams: Vec<Arc<Queue>>,
) -> Result<Reply> {
    let _ = arguments.accept("sync") || arguments.accept("async");
    arguments.finish()?;
    if !context.server.settings.allows_flush {
        return Err(failure("FLUSHDB and FLUSHALL need redis.flush.enable"));
    }
    for stream in streams {
        context
            .core()
            .delete_stream(&context.client, &stream)
            .await?;
    }
    Ok(OK)
}
