//! Sends every attempt of a QoS 2 publish to the partition of the first attempt, whose leader can
//! detect that it already has the record.
//!
//! The session stores an [`Intent`] for each such publish before the first attempt.

use super::link::Link;
use crate::codec::Publish;
use crate::envelope::name_of;
use crate::failure::Result;
use crate::layout::Placement;
use crate::layout::history::offset_of;
use crate::server::Routed;
use crate::session::state::{Intent, Part};
use ring::digest;
use std::collections::HashMap;
use tidelog_messaging::{Error, Selection};

/// Tells a repeated publish from another one with the same packet id.
pub fn fingerprint(publish: &Publish) -> u64 {
    let mut hash = digest::Context::new(&digest::SHA256);
    // No name contains U+0000.
    for part in [publish.topic.as_bytes(), b"\0", &publish.payload] {
        hash.update(part);
    }
    u64::from_be_bytes(
        *hash
            .finish()
            .as_ref()
            .first_chunk()
            .expect("a hash has 32 bytes"),
    )
}

/// Records an intent for each publish, or reuses the intent of its earlier attempt.
pub async fn record_intents(
    link: &mut Link,
    gathered: &mut [(u16, Routed)],
    fingerprints: &HashMap<u16, u64>,
) -> Result<()> {
    let (session, mut ends) = (&mut link.session, HashMap::new());
    for (id, routed) in gathered {
        let (topic, partition) = (&routed.target.topic, routed.target.partition);
        if session
            .state
            .receipts
            .get(id)
            .is_none_or(|intent| intent.topic_id != topic.id)
        {
            let since = match ends.get(&(topic.id, partition)) {
                Some(end) => *end,
                None => link.server.core.offsets((topic, partition)).await?.end,
            };
            ends.insert((topic.id, partition), since);
            let intent = Intent {
                fingerprint: fingerprints.get(id).copied(),
                ..Intent::new(topic, partition, since)
            };
            session.state.receipts.insert(*id, intent);
            session.touch(Part::Receipt(*id));
        }
        let (intent, target) = (&session.state.receipts[id], &mut routed.target);
        if intent.partition as usize != partition {
            target.partition = intent.partition as usize;
            if let Some(placement) = &mut target.placement {
                placement.partitions = 0;
            }
        }
        routed.message.dedup_id = Some(intent.dedup_id.clone());
    }
    Ok(())
}

/// Handles a publish whose earlier attempt went to another topic under earlier routes.
///
/// While those routes are open, this function redirects the new attempt to the same topic. Once
/// they are closed, it searches that topic, and returns `true` if the earlier attempt became a
/// message there.
pub async fn follow_former_attempt(link: &mut Link, id: u16, routed: &mut Routed) -> Result<bool> {
    let (core, target) = (&link.server.core, &mut routed.target);
    let intent = link.session.state.receipts.get(&id);
    let is_moved =
        |intent: &&Intent| target.placement.is_some() && intent.topic_id != target.topic.id;
    let Some(intent) = intent.filter(is_moved) else {
        return Ok(false);
    };
    let (layout, name) = (
        link.server.layouts.current(),
        name_of(routed.message.key.as_deref()),
    );
    let found = layout.former().find_map(|(generation, routes)| {
        let topic = core.find_topic(&routes.of(name)?.topic)?;
        (intent.topic_id == topic.id).then_some((generation, topic))
    });
    let Some((generation, topic)) = found else {
        return Ok(false);
    };
    let partition = intent.partition as usize;
    if !generation.is_closed {
        (target.topic, target.partition) = (topic, partition);
        target.placement = Some(Placement {
            generation: generation.number,
            partitions: 0,
        });
        return Ok(false);
    }
    let end = core.log_end((&topic, partition)).await?;
    let end = end.min(offset_of(&generation.ends, &topic.id, partition));
    let mut next = intent.since;
    while next < end {
        let selection = Selection::Containing(intent.dedup_id.clone().into());
        let scanned = core.scan((&topic, partition), next..end, selection).await?;
        if !scanned.records.is_empty() {
            return Ok(true);
        }
        if scanned.offsets.end <= next {
            return Err(Error::Unavailable("a record is not readable yet".to_owned()).into());
        }
        next = scanned.offsets.end;
    }
    Ok(false)
}
