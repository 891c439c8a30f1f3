//! Sends the values under `$SYS` that a session subscribes to. These messages are not stored, and
//! have QoS 0.

use super::link::Link;
use crate::codec::{Packet, Publish, id};
use crate::system::VALUES;
use crate::topic::covers;
use std::time::Duration;
use tokio::time::Instant;

/// The interval between updates, which is the default of Mosquitto's `sys_interval`.
const INTERVAL: Duration = Duration::from_secs(10);
/// The amount of queued output at which a client misses an update. The client gets the values of a
/// later update instead.
const OUTPUT_BYTES_MAX: usize = 64 << 10;

pub struct SystemUpdates {
    pub due_at: Instant,
    /// The text of each value that was last sent to the client.
    sent: [String; VALUES.len()],
}

impl SystemUpdates {
    pub fn new() -> Box<SystemUpdates> {
        Box::new(SystemUpdates {
            due_at: Instant::now() + INTERVAL,
            sent: Default::default(),
        })
    }

    /// Sends the values that these new subscriptions match, as retained messages.
    pub fn send_retained(&mut self, link: &mut Link, filters: &[String]) {
        for (index, value) in VALUES.iter().enumerate() {
            if filters.iter().any(|filter| covers(filter, value.name)) {
                self.send(link, index, true);
            }
        }
    }

    /// Sends the values that have changed, if an update is due.
    pub fn send_if_due(&mut self, link: &mut Link, now: Instant) {
        if now >= self.due_at {
            self.due_at = now + INTERVAL;
            if link.socket.queued_bytes() < OUTPUT_BYTES_MAX {
                (0..VALUES.len()).for_each(|index| self.send(link, index, false));
            }
        }
    }

    fn send(&mut self, link: &mut Link, index: usize, is_retained: bool) {
        let (value, server) = (&VALUES[index], &link.server);
        let text = (value.read)(&server.statistics);
        if !is_retained && text == self.sent[index]
            || value.is_restricted && !server.core.may_describe_cluster(&link.client.user)
        {
            return;
        }
        let mut publish = None;
        for (filter, subscription) in link.session.state.subscriptions.candidates(value.name) {
            if covers(filter, value.name) {
                let publish = publish.get_or_insert_with(|| Publish {
                    topic: value.name.to_owned(),
                    is_retained,
                    payload: text.clone().into(),
                    ..Publish::default()
                });
                if let Some(identifier) = subscription.identifier {
                    publish
                        .properties
                        .add_number(id::SUBSCRIPTION_ID, identifier);
                }
            }
        }
        if let Some(publish) = publish {
            link.socket.send(&Packet::Publish(publish));
            self.sent[index] = text;
        }
    }
}
