//! ShareGroupStatePartitionMetadataValue.

use crate::group::share::topics::{UsedTopic, UsedTopics};
use crate::{Malformed, Reader, Writer};
use uuid::Uuid;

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
    w.no_tags();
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
    Ok(UsedTopics {
        used: initializing.into_iter().chain(initialized).collect(),
        deleting: deleting.into_iter().collect(),
    })
}
