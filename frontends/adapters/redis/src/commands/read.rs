//! The commands `XREAD` and `XREADGROUP`.
//!
//! A blocked command waits for the logs to grow, and then reads again. It takes no entry while it
//! waits, so a timeout or a closed connection leaves no entry pending.

use super::groups::Group;
use super::range::{Order, entries, listed};
use crate::arguments::{Arguments, after, id};
use crate::context::Context;
use crate::error::{Result, failure, syntax};
use crate::reply::Reply;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use std::time::Duration;
use tidelog_messaging::{
    EntryId, EntryIds, Error, LeaseRange, NamedCall, NamedDelivery, Selection, Stream, StreamAccess,
};
use tokio::time::{Instant, sleep};

const STREAMS_MAX: usize = 1000;
/// The minimum time for which a read that has seen the creation of a stream waits for its first
/// entry. Redis creates a stream together with that entry, which a reader that repeats `$` must not
/// miss, but here the entry follows later.
const FIRST_ENTRY_WAIT: Duration = Duration::from_secs(2);
const NO_GROUP_SUFFIX: &str = " in XREADGROUP with GROUP option";

#[derive(Clone, Copy)]
enum Start {
    After(EntryId),
    /// The read asks for new entries, with `$` or `>`.
    New,
    /// The id of a topic, and the offset that `$` stood for in it.
    Offset([u8; 16], i64),
}

enum Found {
    Entries(Reply),
    /// The stream has no new entry, and its next entry will have at least this offset. A group's
    /// read also has the name of its subscription.
    Nothing(Stream, i64, Option<String>),
    NoStream,
}

#[derive(Default)]
struct Options<'a> {
    count: usize,
    block: Duration,
    /// The names of the group and of the consumer, for `XREADGROUP`.
    group: Option<(&'a Bytes, &'a Bytes)>,
    is_settled: bool,
}

/// Returns the keys of a read, and its group.
pub fn targets(arguments: Arguments<'_>, has_group: bool) -> Result<(Vec<&Bytes>, Option<&Bytes>)> {
    let (options, starts) = parse(arguments, has_group)?;
    let keys = starts.into_iter().map(|(key, _)| key).collect();
    Ok((keys, options.group.map(|(group, _)| group)))
}

fn parse(
    mut arguments: Arguments<'_>,
    has_group: bool,
) -> Result<(Options<'_>, Vec<(&Bytes, Start)>)> {
    let mut options = Options {
        count: usize::MAX,
        ..Options::default()
    };
    while !arguments.accept("streams") {
        if arguments.accept("count") {
            options.count = Some(arguments.integer()?)
                .filter(|count| *count > 0)
                .map_or(usize::MAX, |count| count as usize);
        } else if arguments.accept("block") {
            options.block =
                match arguments.integer_or("timeout is not an integer or out of range")? {
                    ..0 => return Err(failure("timeout is negative")),
                    0 => Duration::MAX,
                    ms => Duration::from_millis(ms as u64),
                };
        } else if has_group && arguments.accept("group") {
            options.group = Some((arguments.take()?, arguments.take()?));
        } else if has_group && arguments.accept("noack") {
            options.is_settled = true;
        } else {
            return Err(syntax());
        }
    }
    let (command, new) = if has_group {
        ("xreadgroup", ">")
    } else {
        ("xread", "$")
    };
    let (keys, ids) = arguments.0.split_at(arguments.0.len() / 2);
    if keys.len() != ids.len() {
        return Err(failure(format!(
            "Unbalanced '{command}' list of streams: for each stream key an ID or '{new}' must be specified."
        )));
    } else if !(1..=STREAMS_MAX).contains(&keys.len()) {
        return Err(failure(format!(
            "a read must name 1 to {STREAMS_MAX} streams"
        )));
    } else if has_group && options.group.is_none() {
        return Err(failure("Missing GROUP option for XREADGROUP"));
    }
    let start = |text: &Bytes| {
        if text == new {
            Ok(Start::New)
        } else {
            id(text).map(Start::After)
        }
    };
    let streams = keys
        .iter()
        .zip(ids)
        .map(|(key, text)| Ok((key, start(text)?)));
    Ok((options, streams.collect::<Result<_>>()?))
}

pub async fn read(context: &Context, arguments: Arguments<'_>) -> Result<Reply> {
    let (options, streams) = parse(arguments, false)?;
    serve(context, &options, streams).await
}

pub async fn read_group(context: &Context, arguments: Arguments<'_>) -> Result<Reply> {
    let (options, streams) = parse(arguments, true)?;
    if let Some((name, _)) = options.group
        && streams.len() > 1
    {
        // Each group is checked first, because a missing group must fail the command before another
        // group has delivered entries.
        for (key, _) in &streams {
            let group = Group::open(context, key, name, NO_GROUP_SUFFIX).await?;
            group
                .call(NamedCall::Acknowledge(EntryIds::default()))
                .await?;
        }
    }
    serve(context, &options, streams).await
}

async fn serve(
    context: &Context,
    options: &Options<'_>,
    mut streams: Vec<(&Bytes, Start)>,
) -> Result<Reply> {
    let (began, mut may_block) = (Instant::now(), context.may_block.subscribe());
    let (mut block, mut were_missing) = (options.block, vec![false; streams.len()]);
    loop {
        let (mut replies, mut waits) = (Vec::new(), FuturesUnordered::new());
        for ((key, start), was_missing) in streams.iter_mut().zip(&mut were_missing) {
            let found = find(context, options, key, start).await;
            if *was_missing && matches!(found, Ok(Found::Nothing(..))) {
                block = block.max(began.elapsed() + FIRST_ENTRY_WAIT);
            }
            *was_missing = matches!(found, Ok(Found::NoStream));
            match found {
                Ok(Found::Entries(entries)) => replies.push(((*key).clone(), entries)),
                Ok(found) => waits.push(wait(context, key, found)),
                // The error is dropped, because the client must get the entries that have already
                // become pending.
                Err(_) if options.group.is_some() && !replies.is_empty() => break,
                Err(failure) => return Err(failure),
            }
            if context.has_large_reply() && !replies.is_empty() {
                break;
            }
        }
        if !replies.is_empty() {
            return Ok(Reply::Streams(replies));
        }
        let Some(left) = block.checked_sub(began.elapsed()) else {
            return Ok(Reply::NullArray);
        };
        context.record.activity.lock().is_blocked = true;
        let reads_again = tokio::select! {
            biased;
            _ = may_block.wait_for(|may| !may) => false,
            // `XREAD` reads once more at its timeout, because a client that repeats `$` would miss
            // an entry that has arrived since the last read.
            () = sleep(left) => options.group.is_none(),
            _ = waits.next() => true,
        };
        context.record.activity.lock().is_blocked = false;
        if !reads_again {
            return Ok(Reply::NullArray);
        }
    }
}

/// Waits until there may be a new entry, or until the stream or the group has been created or
/// deleted. It ignores errors, because the next read reports them.
async fn wait(context: &Context, key: &[u8], found: Found) {
    let (core, client) = (context.core(), &*context.client);
    let Ok(name) = context.database().stream_name(key) else {
        return;
    };
    let Found::Nothing(stream, end, subscription) = found else {
        return core.await_replacement(client, &name, None, None).await;
    };
    tokio::select! {
        // The leader responds to this scan every few seconds, so the next read notices a revoked
        // permission.
        _ = core.scan(stream.log(), end..end, Selection::All) => {}
        () = core.await_replacement(client, &name, Some(&stream), subscription.as_deref()) => {}
    }
}

async fn find(
    context: &Context,
    options: &Options<'_>,
    key: &[u8],
    start: &mut Start,
) -> Result<Found> {
    let Some((name, consumer)) = options.group else {
        return find_in_log(context, options.count, key, start).await;
    };
    let group = Group::open(context, key, name, NO_GROUP_SUFFIX).await?;
    let (holder, count) = (consumer.clone(), options.count as u64);
    let call = match *start {
        Start::After(id) => NamedCall::Redeliver(LeaseRange {
            first: after(id),
            last: EntryId::MAX,
            count,
            holder: Some(holder),
            idle_min_ms: 0,
        }),
        _ => NamedCall::Deliver(NamedDelivery {
            holder,
            count,
            is_settled: options.is_settled,
        }),
    };
    let reply = group.call(call).await?;
    match start {
        Start::New if reply.leases.is_empty() => Ok(Found::Nothing(
            group.stream,
            reply.cursor.offset,
            Some(group.subscription),
        )),
        _ => group.entries(&reply.leases).map(Found::Entries),
    }
}

async fn find_in_log(
    context: &Context,
    count: usize,
    key: &[u8],
    start: &mut Start,
) -> Result<Found> {
    let Some(stream) = context.open(key, StreamAccess::Read).await? else {
        if matches!(start, Start::New) {
            *start = Start::After(EntryId::MIN);
        }
        return Ok(Found::NoStream);
    };
    let first = match *start {
        Start::After(id) => after(id),
        Start::New => EntryId::MAX,
        Start::Offset(..) => EntryId::MIN,
    };
    let mut offsets = match context.core().locate(&stream, first..EntryId::MAX).await {
        Err(Error::NotFound { .. }) => return Ok(Found::NoStream),
        located => located?,
    };
    match *start {
        Start::New => *start = Start::Offset(stream.topic.id, offsets.end),
        Start::Offset(topic, offset) if topic == stream.topic.id => {
            offsets.start = offsets.start.max(offset)
        }
        _ => {}
    }
    let found = entries(context, &stream, offsets.clone(), count, Order::Partial).await?;
    Ok(match found.is_empty() {
        true => Found::Nothing(stream, offsets.end, None),
        false => Found::Entries(listed(found)),
    })
}
