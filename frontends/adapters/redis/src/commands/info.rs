//! The command `XINFO`.

use super::groups::{Group, names};
use super::pending::list;
use super::range::{Order, entries, last, listed};
use crate::arguments::Arguments;
use crate::context::Context;
use crate::error::Result;
use crate::reply::Reply::{self, Array, Bulk, Id, Integer, Map, Null};
use std::ops::Range;
use tidelog_messaging::{
    Cursor, EntryId, Error, LeaseRange, NamedCall, NamedReply, PendingEntry, Stream, StreamAccess,
};

/// The maximum size of the description of a group or a consumer.
const DESCRIPTION_BYTES: usize = 512;

type Fields = Vec<(&'static str, Reply)>;

/// Returns the fields that describe a group's position. `deleted` is the number of deleted entries
/// after the cursor, which the group will not read.
fn position(cursor: Cursor, offsets: &Range<i64>, deleted: i64) -> Fields {
    let read = match cursor.offset <= offsets.start || offsets.is_empty() {
        true => offsets.start,
        false => cursor.entries_read.unwrap_or(cursor.offset),
    };
    vec![
        ("last-delivered-id", Id(cursor.last_delivered)),
        ("entries-read", cursor.entries_read.map_or(Null, Integer)),
        (
            "lag",
            Integer(offsets.end.max(cursor.offset) - read - deleted),
        ),
    ]
}

/// Describes the consumers of a group, with up to `count` pending entries of the group and of each
/// consumer.
async fn details(
    context: &Context,
    group: &Group<'_>,
    state: NamedReply,
    count: usize,
) -> Result<Fields> {
    let range = |holder| LeaseRange {
        last: EntryId::MAX,
        count: count as u64,
        holder,
        ..LeaseRange::default()
    };
    let mut consumers = Vec::new();
    for holder in state.holders {
        context.spend(DESCRIPTION_BYTES)?;
        let render = |lease: PendingEntry, _| {
            Reply::array([
                Id(lease.id),
                Integer(lease.delivered_ms),
                Integer(lease.deliveries),
            ])
        };
        let pending = list(context, group, range(Some(holder.name.clone())), render).await?;
        consumers.push(Map(vec![
            ("name", Bulk(holder.name)),
            ("seen-time", Integer(holder.seen_ms)),
            ("active-time", Integer(holder.active_ms.unwrap_or(-1))),
            ("pel-count", Integer(holder.leases)),
            ("pending", pending),
        ]));
    }
    let render = |lease: PendingEntry, _| {
        Reply::array([
            Id(lease.id),
            Bulk(lease.holder),
            Integer(lease.delivered_ms),
            Integer(lease.deliveries),
        ])
    };
    let pending = list(context, group, range(None), render).await?;
    Ok(vec![
        ("pel-count", Integer(state.count)),
        ("pending", pending),
        ("consumers", Array(consumers)),
    ])
}

/// Describes the groups that the user may read. `full` is the count of `XINFO STREAM FULL`, if the
/// command has that option.
async fn describe_groups(
    context: &Context,
    stream: &Stream,
    key: &[u8],
    full: Option<usize>,
) -> Result<Reply> {
    let (offsets, mut all) = (
        context.offsets_from(stream, EntryId::MIN).await?,
        Vec::new(),
    );
    for name in names(context, stream) {
        context.spend(DESCRIPTION_BYTES)?;
        let group = Group::of(context, stream.clone(), key, name.as_bytes())?;
        let state = match group.try_call(NamedCall::Describe(())).await {
            Ok(Some(state)) => state,
            Ok(None) | Err(Error::Forbidden { .. }) => continue,
            Err(error) => return Err(error.into()),
        };
        let mut fields = vec![("name", Reply::text(name))];
        if full.is_none() {
            fields.extend([
                ("consumers", Integer(state.holders.len() as i64)),
                ("pending", Integer(state.count)),
            ]);
        }
        let deleted = context
            .core()
            .deleted_from(stream, state.cursor.offset)
            .await?;
        fields.extend(position(state.cursor, &offsets, deleted.count));
        if let Some(count) = full {
            fields.extend(details(context, &group, state, count).await?);
        }
        all.push(Map(fields));
    }
    Ok(Array(all))
}

pub async fn groups(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let key = arguments.take()?;
    describe_groups(
        context,
        &context.existing(key, StreamAccess::Read).await?,
        key,
        None,
    )
    .await
}

pub async fn consumers(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let key = arguments.take()?;
    let group = Group::of(
        context,
        context.existing(key, StreamAccess::Read).await?,
        key,
        arguments.take()?,
    )?;
    let state = group.call(NamedCall::Describe(())).await?;
    context.spend(DESCRIPTION_BYTES * state.holders.len())?;
    let since = |time_ms: i64| (state.now_ms - time_ms).max(0);
    Ok(Reply::array(state.holders.into_iter().map(|holder| {
        Map(vec![
            ("name", Bulk(holder.name)),
            ("pending", Integer(holder.leases)),
            ("idle", Integer(since(holder.seen_ms))),
            ("inactive", Integer(holder.active_ms.map_or(-1, since))),
        ])
    })))
}

pub async fn stream(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let key = arguments.take()?;
    let stream = &context.existing(key, StreamAccess::Read).await?;
    let mut full = arguments.accept("full").then_some(10);
    if full.is_some() && arguments.accept("count") {
        full = match arguments.integer()? {
            ..0 => full,
            0 => Some(usize::MAX),
            count => Some(count as usize),
        };
    }
    arguments.finish()?;
    let offsets = context.offsets_from(stream, EntryId::MIN).await?;
    let mut first = entries(
        context,
        stream,
        offsets.clone(),
        full.unwrap_or(1),
        Order::Forwards,
    )
    .await?;
    let (last_id, last_entry) = last(context, stream, offsets.clone()).await?;
    let deleted = context.core().deleted_from(stream, offsets.start).await?;
    let mut fields = vec![
        (
            "length",
            Integer((offsets.end - offsets.start - deleted.count).max(0)),
        ),
        ("radix-tree-keys", Integer(0)),
        ("radix-tree-nodes", Integer(0)),
        ("last-generated-id", Id(last_id)),
        (
            "max-deleted-entry-id",
            Id(deleted.last.unwrap_or(EntryId::MIN)),
        ),
        ("entries-added", Integer(offsets.end)),
        (
            "recorded-first-entry-id",
            Id(first.first().map_or(EntryId::MIN, |(id, _)| *id)),
        ),
    ];
    match full {
        Some(_) => fields.extend([
            ("entries", listed(first)),
            ("groups", describe_groups(context, stream, key, full).await?),
        ]),
        None => fields.extend([
            ("groups", Integer(names(context, stream).len() as i64)),
            ("first-entry", first.pop().map_or(Null, |(_, entry)| entry)),
            ("last-entry", last_entry),
        ]),
    }
    Ok(Map(fields))
}
