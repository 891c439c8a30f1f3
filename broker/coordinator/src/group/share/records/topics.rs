//! ShareGroupStatePartitionMetadataValue.

use crate::group::share::topics::{OwningQueue, UsedTopic, UsedTopics};
use crate::{Malformed, Reader, Writer};
use uuid::Uuid;

/// Tidelog's tagged field for [`UsedTopics::queue`], and its size.
const QUEUE: u32 = 10_000;
const QUEUE_BYTES: u32 = 24;

pub fn encode(w: &mut Writer, v: &UsedTopics) {
    // Kafka initializes topics in two steps and lists those in progress here. Tidelog has no such
    // state.
    w.count(true, 0);
    w.array_of(true, &v.used, |w, (id, topic)| {
        w.uuid(*id).string(true, &topic.name);
        w.array_of(true, 0..topic.first_partitions, |w, partition| {
            w.i32(partition);
        });
        w.no_tags();
    });
    w.array_of(true, &v.deleting, |w, (id, name)| {
        w.uuid(*id).string(true, name).no_tags();
    });
    w.unsigned_varint(v.queue.is_some().into());
    if let Some(queue) = v.queue {
        w.unsigned_varint(QUEUE).unsigned_varint(QUEUE_BYTES);
        w.i64(queue.id as i64).uuid(queue.topic);
    }
}

fn used(r: &mut Reader<'_>) -> Result<(Uuid, UsedTopic), Malformed> {
    let (id, name) = (r.uuid()?, r.string(true)?);
    let partitions = r.array_of(true, Reader::i32)?;
    r.skip_tagged()?;
    let topic = UsedTopic {
        name,
        first_partitions: partitions
            .iter()
            .max()
            .map_or(0, |last| last.saturating_add(1)),
    };
    Ok((id, topic))
}

pub fn decode(r: &mut Reader<'_>) -> Result<UsedTopics, Malformed> {
    // Topics that Kafka was still initializing are initialized on first use.
    let initializing = r.array_of(true, used)?;
    let initialized = r.array_of(true, used)?;
    let deleting = r.array_of(true, |r| {
        let topic = (r.uuid()?, r.string(true)?);
        r.skip_tagged()?;
        Ok(topic)
    })?;
    let mut queue = None;
    r.tagged(|tag, r| {
        if tag == QUEUE {
            let (id, topic) = (r.i64()? as u64, r.uuid()?);
            queue = Some(OwningQueue { id, topic });
        }
        Ok(())
    })?;
    Ok(UsedTopics {
        queue,
        used: initializing.into_iter().chain(initialized).collect(),
        deleting: deleting.into_iter().collect(),
    })
}
