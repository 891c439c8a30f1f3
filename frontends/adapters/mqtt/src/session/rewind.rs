//! Moves a stored session back over the records that a forced recovery has lost. New records reuse
//! the offsets of the lost ones, so the session would otherwise skip new records, or repeat a
//! delivery with a different message.

use super::state::{InFlight, Offsets, Part, State};
use tidelog_messaging::{Topic, Topics};

/// Rewinds the offsets of the session, drops its deliveries of lost records, and returns the parts
/// of the state that have changed.
pub fn rewind(state: &mut State, topics: &dyn Topics) -> Vec<Part> {
    let mut changed = Vec::new();
    state.subscriptions.change_all(|filter, subscription| {
        if lower_all(&mut subscription.starts, topics) {
            changed.push(Part::Subscription(filter.to_owned()));
        }
    });
    let progress = &mut state.progress;
    let replays = progress.replays.iter_mut().map(|replay| &mut replay.ends);
    let mut has_moved = lower_all(progress.cursors.iter_mut().chain(replays), topics);
    progress.in_flight.retain_mut(|flight| {
        if flight.is_released || !is_lost(flight, topics) {
            return true;
        }
        // At QoS 2 the client may hold the packet id until it gets PUBREL, so the delivery is kept
        // as released.
        (has_moved, flight.is_released) = (true, flight.qos == 2);
        flight.is_released
    });
    changed.extend(has_moved.then_some(Part::Progress));
    changed
}

/// Returns the offsets as they are after the forced recoveries of their topic.
pub fn surviving(offsets: &Offsets, topics: &dyn Topics) -> Offsets {
    let mut lowered = offsets.clone();
    lower_all([&mut lowered], topics);
    lowered
}

/// Returns the topic if it has been through a forced recovery after `since`.
fn recovered(topics: &dyn Topics, (name, id): (&str, &[u8]), since: u64) -> Option<Topic> {
    let topic = topics.find_topic(name)?;
    (topic.id == id && topic.recovery > since).then_some(topic)
}

/// Lowers each of the offsets to the one that has survived its topic's recoveries, and returns
/// whether any has changed.
fn lower_all<'a>(all: impl IntoIterator<Item = &'a mut Offsets>, topics: &dyn Topics) -> bool {
    let mut has_changed = false;
    for stored in all {
        let since = stored.recovery;
        if let Some(topic) = recovered(topics, (&stored.topic, &stored.topic_id), since) {
            for (partition, offset) in stored.offsets.iter_mut().enumerate() {
                *offset = topics.surviving_offset((&topic, partition), since, *offset);
            }
            (stored.recovery, has_changed) = (topic.recovery, true);
        }
    }
    has_changed
}

fn is_lost(flight: &InFlight, topics: &dyn Topics) -> bool {
    let (partition, since, end) = (
        flight.partition as usize,
        flight.recovery,
        flight.offset + 1,
    );
    let topic = recovered(topics, (&flight.topic, &flight.topic_id), since);
    topic.is_some_and(|topic| topics.surviving_offset((&topic, partition), since, end) < end)
}
