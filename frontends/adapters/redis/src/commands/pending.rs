//! The commands `XACK`, `XPENDING`, `XCLAIM` and `XAUTOCLAIM`.

use super::groups::Group;
use crate::arguments::{Arguments, first_id, id, last_id};
use crate::context::Context;
use crate::error::{Result, failure, quoted};
use crate::reply::Reply;
use tidelog_messaging::{
    EntryId, EntryIds, LeaseRange, NamedCall, NamedReply, PendingEntry, StreamAccess, Transfer,
};

pub async fn acknowledge(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let (key, group) = (arguments.take()?, arguments.take()?);
    let Some(stream) = context.open(key, StreamAccess::Read).await? else {
        return Ok(Reply::Integer(0));
    };
    let ids = arguments
        .0
        .iter()
        .map(|text| id(text))
        .collect::<Result<_>>()?;
    let reply = Group::of(context, stream, key, group)?
        .try_call(NamedCall::Acknowledge(EntryIds { ids }))
        .await?;
    Ok(Reply::Integer(reply.map_or(0, |reply| reply.count)))
}

/// Renders the pending entries in a range. `render` gets each entry and the leader's current time.
pub(super) async fn list(
    context: &Context,
    group: &Group<'_>,
    mut range: LeaseRange,
    render: fn(PendingEntry, i64) -> Reply,
) -> Result<Reply> {
    let mut all = Vec::new();
    loop {
        let page = group.call(NamedCall::List(range.clone())).await?;
        range.count = range.count.saturating_sub(page.leases.len() as u64);
        for lease in page.leases {
            context.spend(4 * size_of::<Reply>() + lease.holder.len())?;
            all.push(render(lease, page.now_ms));
        }
        match page.next {
            Some(next) if range.count > 0 => range.first = next,
            _ => return Ok(Reply::Array(all)),
        }
    }
}

fn summary(context: &Context, group: NamedReply) -> Result<Reply> {
    let [first, last] = &group.leases[..] else {
        return Ok(Reply::array([
            Reply::Integer(0),
            Reply::Null,
            Reply::Null,
            Reply::NullArray,
        ]));
    };
    let mut holders = Vec::new();
    for holder in group.holders.into_iter().filter(|holder| holder.leases > 0) {
        context.spend(2 * size_of::<Reply>() + holder.name.len())?;
        holders.push(Reply::array([
            Reply::Bulk(holder.name),
            Reply::text(holder.leases),
        ]));
    }
    Ok(Reply::array([
        Reply::Integer(group.count),
        Reply::Id(first.id),
        Reply::Id(last.id),
        Reply::Array(holders),
    ]))
}

pub async fn pending(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let group = Group::open(context, arguments.take()?, arguments.take()?, "");
    if arguments.is_empty() {
        return summary(context, group.await?.call(NamedCall::Describe(())).await?);
    }
    let range = LeaseRange {
        idle_min_ms: if arguments.accept("idle") {
            arguments.integer()?
        } else {
            0
        },
        first: first_id(arguments.take()?)?,
        last: last_id(arguments.take()?)?,
        count: arguments.integer()?.max(0) as u64,
        holder: arguments.take().ok().cloned(),
    };
    arguments.finish()?;
    let render = |lease: PendingEntry, now_ms: i64| {
        let idle_ms = (now_ms - lease.delivered_ms).max(0);
        Reply::array([
            Reply::Id(lease.id),
            Reply::Bulk(lease.holder),
            Reply::Integer(idle_ms),
            Reply::Integer(lease.deliveries),
        ])
    };
    list(context, &group.await?, range, render).await
}

async fn transfer(group: &Group<'_>, transfer: Transfer) -> Result<(Reply, NamedReply)> {
    let omits_records = transfer.omits_records;
    let reply = group.call(NamedCall::Transfer(transfer)).await?;
    let claimed = match omits_records {
        true => Reply::array(reply.leases.iter().map(|lease| Reply::Id(lease.id))),
        false => group.entries(&reply.leases)?,
    };
    Ok((claimed, reply))
}

pub async fn claim(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let group = Group::open(context, arguments.take()?, arguments.take()?, "").await?;
    let mut call = Transfer {
        holder: arguments.take()?.clone(),
        idle_min_ms: arguments.integer_or("Invalid min-idle-time argument for XCLAIM")?,
        ids: arguments.0.iter().map_while(|text| id(text).ok()).collect(),
        count: u64::MAX,
        ..Transfer::default()
    };
    arguments.0 = &arguments.0[call.ids.len()..];
    while !arguments.is_empty() {
        if arguments.accept("force") {
            call.is_forced = true;
        } else if arguments.accept("justid") {
            call.omits_records = true;
        } else if arguments.accept("idle") {
            call.idle_ms = arguments.integer_or("Invalid IDLE option argument for XCLAIM")?;
            call.delivered_ms = None;
        } else if arguments.accept("time") {
            call.delivered_ms =
                Some(arguments.integer_or("Invalid TIME option argument for XCLAIM")?);
        } else if arguments.accept("retrycount") {
            let count = arguments.integer_or("Invalid RETRYCOUNT option argument for XCLAIM")?;
            call.deliveries = (count >= 0).then_some(count);
        } else {
            return Err(failure(format!(
                "Unrecognized XCLAIM option {}",
                quoted(arguments.take()?)
            )));
        }
    }
    Ok(transfer(&group, call).await?.0)
}

pub async fn auto_claim(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    const BAD_COUNT: &str = "COUNT must be > 0";
    let (key, group) = (arguments.take()?, arguments.take()?);
    let mut call = Transfer {
        holder: arguments.take()?.clone(),
        idle_min_ms: arguments.integer_or("Invalid min-idle-time argument for XAUTOCLAIM")?,
        from: Some(first_id(arguments.take()?)?),
        count: 100,
        ..Transfer::default()
    };
    while !arguments.is_empty() {
        if arguments.accept("justid") {
            call.omits_records = true;
        } else if arguments.accept("count") {
            call.count = Some(arguments.integer_or(BAD_COUNT)?)
                .filter(|count| *count > 0)
                .ok_or_else(|| failure(BAD_COUNT))? as u64;
        } else {
            arguments.finish()?;
        }
    }
    let (claimed, reply) = transfer(&Group::open(context, key, group, "").await?, call).await?;
    let gone = Reply::array(reply.gone.into_iter().map(Reply::Id));
    Ok(Reply::array([
        Reply::Id(reply.next.unwrap_or(EntryId::MIN)),
        claimed,
        gone,
    ]))
}
