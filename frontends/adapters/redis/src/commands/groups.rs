//! Maps consumer groups to the core's subscriptions, and executes `XGROUP`.

use super::range;
use crate::arguments::{Arguments, after, id};
use crate::context::{Context, GROUP_ATTRIBUTE, name};
use crate::error::{Failure, Result, failure, quoted};
use crate::reply::{OK, Reply};
use bytes::Bytes;
use tidelog_messaging::catalog::{QueueDefinition, Role, Subscription};
use tidelog_messaging::{
    Cursor, DeleteConditions, EntryId, Error, NamedCall, NamedReply, PendingEntry, Stream,
    StreamAccess, Value,
};

/// A consumer group, which may not exist.
pub struct Group<'a> {
    context: &'a Context,
    pub stream: Stream,
    pub subscription: String,
    /// The error to reply with if the group does not exist.
    missing: Failure,
}

/// Returns the name of a group's subscription, which is `redis.TOPIC.GROUP`. The group's name is
/// escaped, so that the names for different topics and partitions cannot collide.
fn subscription(stream: &Stream, group: &str) -> String {
    let group = group
        .replace('%', "%25")
        .replace('.', "%2E")
        .replace('#', "%23");
    match stream.partition {
        0 => format!("redis.{}.{group}", stream.topic.name),
        partition => format!("redis.{}.{group}#{partition}", stream.topic.name),
    }
}

/// Returns the sorted names of a stream's groups.
pub fn names(context: &Context, stream: &Stream) -> Vec<String> {
    let all = context
        .core()
        .entries_with(&context.client, GROUP_ATTRIBUTE);
    let own = all
        .iter()
        .filter(|queue| queue.topic_id == stream.topic.id)
        .filter_map(|queue| {
            let (_, group) = queue
                .definition
                .attributes
                .iter()
                .find(|(name, _)| name == GROUP_ATTRIBUTE)?;
            group
                .as_str()
                .filter(|group| subscription(stream, group) == queue.definition.name)
        });
    let mut names: Vec<_> = own.map(str::to_owned).collect();
    names.sort();
    names
}

impl<'a> Group<'a> {
    pub fn of(context: &'a Context, stream: Stream, key: &[u8], group: &[u8]) -> Result<Group<'a>> {
        let missing = Failure(format!(
            "NOGROUP No such consumer group {} for key name {}",
            quoted(group),
            quoted(key)
        ));
        Ok(Group {
            context,
            subscription: subscription(&stream, name(group)?),
            stream,
            missing,
        })
    }

    /// Opens a group for a command that has the same error for a missing key and a missing group.
    /// That error ends with `suffix`.
    pub async fn open(
        context: &'a Context,
        key: &[u8],
        group: &[u8],
        suffix: &str,
    ) -> Result<Group<'a>> {
        let missing = Failure(format!(
            "NOGROUP No such key {} or consumer group {}{suffix}",
            quoted(key),
            quoted(group)
        ));
        match context.open(key, StreamAccess::Read).await? {
            Some(stream) => Ok(Group {
                context,
                subscription: subscription(&stream, name(group)?),
                stream,
                missing,
            }),
            None => Err(missing),
        }
    }

    /// Makes a call to the group, and returns `None` if the group does not exist.
    pub async fn try_call(&self, call: NamedCall) -> tidelog_messaging::Result<Option<NamedReply>> {
        match self
            .context
            .core()
            .call_named(&self.context.client, &self.stream, &self.subscription, call)
            .await
        {
            Err(Error::NotFound { .. }) => Ok(None),
            result => result.map(Some),
        }
    }

    pub async fn call(&self, call: NamedCall) -> Result<NamedReply> {
        if matches!(
            call,
            NamedCall::Deliver(_) | NamedCall::Redeliver(_) | NamedCall::Transfer(_)
        ) {
            self.context.await_quota().await;
        }
        self.try_call(call)
            .await?
            .ok_or_else(|| self.missing.clone())
    }

    pub fn entries(&self, leases: &[PendingEntry]) -> Result<Reply> {
        let entries = leases.iter().map(|lease| match &lease.fields {
            Some(record) => self.context.entry(&self.stream, lease.id, record),
            None => self
                .context
                .spend(0)
                .map(|()| Reply::array([Reply::Id(lease.id), Reply::NullArray])),
        });
        entries.collect::<Result<_>>().map(Reply::Array)
    }

    /// Returns a cursor after the entry `last`. `None` stands for `$`, the end of the stream.
    async fn cursor(&self, last: Option<EntryId>, entries_read: Option<i64>) -> Result<Cursor> {
        let offsets = self
            .context
            .offsets_from(&self.stream, last.map_or(EntryId::MIN, after))
            .await?;
        let (offset, last_delivered) = match last {
            Some(id) => (offsets.start, id),
            None => (
                offsets.end,
                range::last(self.context, &self.stream, offsets).await?.0,
            ),
        };
        Ok(Cursor {
            offset,
            last_delivered,
            entries_read,
        })
    }
}

async fn target<'a>(
    context: &'a Context,
    key: &[u8],
    group: &[u8],
    creates: bool,
) -> Result<Group<'a>> {
    let stream = match context.open(key, StreamAccess::Read).await? {
        Some(stream) => stream,
        None if creates => Box::pin(context.create(key, StreamAccess::Read)).await?,
        None => {
            return Err(failure(
                "The XGROUP subcommand requires the key to exist. CREATE has the option MKSTREAM.",
            ));
        }
    };
    Group::of(context, stream, key, group)
}

/// Reads the arguments of `XGROUP CREATE` or `XGROUP SETID`, and returns the group and its new
/// cursor.
async fn positioned<'a>(
    context: &'a Context,
    mut arguments: Arguments<'_>,
    may_create: bool,
) -> Result<(Group<'a>, Cursor)> {
    let (key, group) = (arguments.take()?, arguments.take()?);
    let last = match &arguments.take()?[..] {
        b"$" => None,
        b"-" if !may_create => Some(EntryId::MIN),
        text => Some(id(text)?),
    };
    let (mut creates, mut entries_read) = (false, None);
    while !arguments.is_empty() {
        if may_create && arguments.accept("mkstream") {
            creates = true;
        } else if arguments.accept("entriesread") {
            entries_read = match arguments.integer()? {
                ..-1 => return Err(failure("value for ENTRIESREAD must be positive or -1")),
                -1 => None,
                count => Some(count),
            };
        } else {
            arguments.finish()?;
        }
    }
    let group = target(context, key, group, creates).await?;
    let cursor = group.cursor(last, entries_read).await?;
    Ok((group, cursor))
}

pub async fn create(context: &Context, arguments: Arguments<'_>) -> Result<Reply> {
    let own_name = Value::text(name(&arguments.0[1])?);
    let (group, cursor) = positioned(context, arguments, true).await?;
    let definition = QueueDefinition {
        name: group.subscription.clone(),
        subscription: Some(Subscription {
            topic: group.stream.topic.name.clone(),
            filter: None,
        }),
        attributes: vec![
            (GROUP_ATTRIBUTE.to_owned(), own_name),
            cursor.to_attribute(),
        ],
        role: Role::RedisGroup,
        ..QueueDefinition::default()
    };
    // An existing group is detected first, because workers try to create their group at every
    // start, and may lack the permission to create one.
    if group.try_call(NamedCall::Describe(())).await?.is_some()
        || !context
            .core()
            .declare_queue(&context.client, definition)
            .await?
            .is_new
    {
        return Err(Failure(
            "BUSYGROUP Consumer Group name already exists".to_owned(),
        ));
    }
    // This first call claims the subscription for Redis, after which it delivers to no other
    // protocol.
    group.call(NamedCall::Describe(())).await.map(|_| OK)
}

pub async fn set_id(context: &Context, arguments: Arguments<'_>) -> Result<Reply> {
    let (group, cursor) = positioned(context, arguments, false).await?;
    group.call(NamedCall::Move(cursor)).await.map(|_| OK)
}

pub async fn destroy(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let group = target(context, arguments.take()?, arguments.take()?, false).await?;
    let exists = group.try_call(NamedCall::Describe(())).await?.is_some();
    if exists {
        context
            .core()
            .delete_queue(
                &context.client,
                &group.subscription,
                DeleteConditions::default(),
            )
            .await?;
    }
    Ok(Reply::Integer(exists.into()))
}

async fn change_consumer(
    context: &Context,
    mut arguments: Arguments<'_>,
    call: fn(Bytes) -> NamedCall,
) -> Result<Reply> {
    let group = target(context, arguments.take()?, arguments.take()?, false).await?;
    Ok(Reply::Integer(
        group.call(call(arguments.take()?.clone())).await?.count,
    ))
}

pub async fn create_consumer(context: &Context, arguments: Arguments<'_>) -> Result<Reply> {
    change_consumer(context, arguments, NamedCall::AddHolder).await
}

pub async fn delete_consumer(context: &Context, arguments: Arguments<'_>) -> Result<Reply> {
    change_consumer(context, arguments, NamedCall::RemoveHolder).await
}
