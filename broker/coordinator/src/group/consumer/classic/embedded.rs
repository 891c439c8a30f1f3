//! The consumer formats embedded in the classic protocol's opaque fields
//! (`clients/src/main/resources/common/message/ConsumerProtocol*.json`): a version, followed by
//! that version's non-flexible encoding. An unknown newer version begins like the latest known one.

use crate::group::consumer::partitions::Partitions;
use crate::{Malformed, Reader, Writer};
use bytes::Bytes;
use std::collections::BTreeSet;
use tidelog_broker_metadata::metadata::MetadataImage;

/// Partitions by topic name.
pub type ByName = Vec<(String, Vec<i32>)>;

/// The subscription that a consumer sends when it joins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subscription {
    pub topics: BTreeSet<String>,
    pub owned: ByName,
    pub rack_id: Option<String>,
}

impl Subscription {
    /// # Errors
    /// Fails if the bytes are not a consumer subscription.
    pub fn decode(bytes: &[u8]) -> Result<Subscription, Malformed> {
        let mut r = Reader::new(bytes);
        let version = r.i16()?;
        if version < 0 {
            return Err(Malformed("a negative version"));
        }
        let mut subscription = Subscription {
            topics: r
                .array_of(false, |r| r.string(false))?
                .into_iter()
                .collect(),
            ..Subscription::default()
        };
        let _user_data = r.nullable_array_of(false, Reader::i8)?;
        if version >= 1 {
            subscription.owned = by_name(&mut r)?;
        }
        if version >= 2 {
            let _generation = r.i32()?;
        }
        if version >= 3 {
            subscription.rack_id = r.nullable_string(false)?.filter(|rack| !rack.is_empty());
        }
        Ok(subscription)
    }

    /// The owned partitions of topics that exist.
    pub fn owned_partitions(&self, image: &MetadataImage) -> Partitions {
        by_id(&self.owned, image)
    }
}

/// The version of an embedded value, or 0 if it has none.
pub fn version(bytes: &[u8]) -> i16 {
    Reader::new(bytes).i16().unwrap_or(0)
}

/// # Errors
/// Fails if the bytes are not a consumer assignment.
pub fn decode_assignment(bytes: &[u8], image: &MetadataImage) -> Result<Partitions, Malformed> {
    if bytes.is_empty() {
        // The member has no assignment yet.
        return Ok(Partitions::new());
    }
    let mut r = Reader::new(bytes);
    let _version = r.i16()?;
    Ok(by_id(&by_name(&mut r)?, image))
}

/// Whether an assignor has added user data to an assignment, as that of Kafka Streams does.
pub fn has_user_data(assignment: &[u8]) -> bool {
    let mut r = Reader::new(assignment);
    let read = |r: &mut Reader<'_>| {
        let _version = r.i16()?;
        by_name(r)?;
        r.nullable_array_of(false, Reader::i8)
    };
    read(&mut r).is_ok_and(|data| data.is_some_and(|data| !data.is_empty()))
}

/// Encodes an assignment without user data.
pub fn encode_assignment(version: i16, partitions: &Partitions, image: &MetadataImage) -> Bytes {
    let mut w = Writer::versioned(version);
    let topics: Vec<_> = partitions
        .iter()
        .filter_map(|(id, partitions)| Some((&image.topic_by_id(*id)?.name, partitions)))
        .collect();
    w.array_of(false, topics, |w, (name, partitions)| {
        w.string(false, name);
        w.array_of(false, partitions, |w, p| {
            w.i32(*p);
        });
    });
    // No user data.
    w.i32(-1);
    w.finish()
}

fn by_name(r: &mut Reader<'_>) -> Result<ByName, Malformed> {
    r.array_of(false, |r| {
        Ok((r.string(false)?, r.array_of(false, Reader::i32)?))
    })
}

fn by_id(topics: &ByName, image: &MetadataImage) -> Partitions {
    let mut all = Partitions::new();
    for (name, partitions) in topics {
        if let Some(topic) = image.topic(name)
            && !partitions.is_empty()
        {
            all.entry(topic.id).or_default().extend(partitions);
        }
    }
    all
}
