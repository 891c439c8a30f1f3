//! Sends PUBLISH packets, and tracks them until the client has completed their acknowledgement.

use super::link::{ALIASES_MAX, Link};
use super::shared::Lease;
use crate::codec::{AckKind, Packet, Properties, Publish, Reason, Version, id};
use crate::envelope::Envelope;
use crate::failure::Result;
use crate::routes::direct_name;
use crate::session::state::{InFlight, Part};
use std::collections::VecDeque;
use tidelog_messaging::{MqttDiscard, Outcome, Topic, TopicAccess};
use tidelog_values::clock::now_ms;
use tokio::time::Instant;

const IN_FLIGHT_MAX: usize = 64;

pub struct Window {
    size: usize,
    /// The packet ids of an earlier connection that this connection has yet to send again, in
    /// order.
    pub unsent: VecDeque<u32>,
    /// The deliveries of shared subscriptions, by packet id. They are not stored with the session.
    leases: Vec<(u32, Lease)>,
    /// The topic names that have aliases, which are the first names that were sent.
    aliases: Vec<String>,
    aliases_max: usize,
    pub throttled_until: Option<Instant>,
}

impl Window {
    /// Creates a window with the limits that the properties of the CONNECT packet state.
    pub fn new(properties: &Properties) -> Window {
        let number = |id, default| {
            properties
                .number(id)
                .map_or(default, |number| number as usize)
        };
        Window {
            size: number(id::RECEIVE_MAXIMUM, usize::MAX).min(IN_FLIGHT_MAX),
            unsent: VecDeque::new(),
            leases: Vec::new(),
            aliases: Vec::new(),
            aliases_max: number(id::TOPIC_ALIAS_MAXIMUM, 0).min(ALIASES_MAX),
            throttled_until: None,
        }
    }

    pub fn size(&self) -> usize {
        self.size
    }

    pub fn is_open(&self, link: &Link) -> bool {
        let used =
            link.session.state.progress.in_flight.len() + self.leases.len() - self.unsent.len();
        used < self.size && self.throttled_until.is_none()
    }

    /// Delivers a message for the first time. `flight` carries the combined options of the matching
    /// subscriptions.
    pub fn send(
        &mut self,
        link: &mut Link,
        (topic, envelope): (&Topic, &Envelope),
        mut flight: InFlight,
        lease: Option<Lease>,
    ) -> Result<()> {
        link.server
            .core
            .authorize_topic(&link.client, &topic.name, TopicAccess::Read)?;
        if flight.qos > 0 {
            flight.id = self.next_id(link);
        }
        if flight.qos == 2 {
            link.socket.hold();
        }
        let is_live = envelope.expires_ms().is_none_or(|at_ms| now_ms() < at_ms);
        if !is_live && flight.retained_name.is_none() {
            link.server
                .core
                .record_mqtt_discards(MqttDiscard::Expired, 1);
        }
        let is_in_flight =
            is_live && self.write(link, (topic, envelope), &flight, false) && flight.qos > 0;
        match lease {
            Some(lease) if is_in_flight => self.leases.push((flight.id, lease)),
            Some(lease) => lease.settle(Outcome::Accept),
            None if is_in_flight => {
                (flight.topic, flight.topic_id) = (topic.name.clone(), topic.id.into());
                (flight.partition, flight.offset) =
                    (envelope.partition() as u32, envelope.offset());
                flight.recovery = topic.recovery;
                link.session.state.progress.in_flight.push(flight);
                link.session.touch(Part::Progress);
            }
            None => {}
        }
        Ok(())
    }

    fn next_id(&self, link: &mut Link) -> u32 {
        let progress = &mut link.session.state.progress;
        loop {
            let id = progress.last_id % u32::from(u16::MAX) + 1;
            progress.last_id = id;
            if progress.in_flight.iter().all(|flight| flight.id != id)
                && self.leases.iter().all(|lease| lease.0 != id)
            {
                return id;
            }
        }
    }

    /// Queues a PUBLISH packet. Returns `false` if the packet is too large for the client, in which
    /// case the message counts as delivered (MQTT-3.1.2-25).
    fn write(
        &mut self,
        link: &mut Link,
        (topic, envelope): (&Topic, &Envelope),
        flight: &InFlight,
        is_duplicate: bool,
    ) -> bool {
        let mut publish = Publish {
            topic: if flight.is_direct {
                direct_name(&topic.name, &envelope.key)
            } else {
                envelope.key.clone()
            },
            id: flight.id as u16,
            qos: flight.qos as u8,
            is_retained: flight.has_retain_flag,
            is_duplicate,
            properties: Properties::default(),
            payload: envelope.delivery.message.body.clone(),
        };
        let mut new_alias = None;
        if link.socket.version == Version::V5 {
            publish.properties = envelope.properties(now_ms());
            for identifier in &flight.subscription_ids {
                publish
                    .properties
                    .add_number(id::SUBSCRIPTION_ID, *identifier);
            }
            if let Some(index) = self.aliases.iter().position(|name| *name == publish.topic) {
                publish
                    .properties
                    .add_number(id::TOPIC_ALIAS, index as u32 + 1);
                publish.topic.clear();
            } else if self.aliases.len() < self.aliases_max {
                publish
                    .properties
                    .add_number(id::TOPIC_ALIAS, self.aliases.len() as u32 + 1);
                new_alias = Some(publish.topic.clone());
            }
        }
        if !link.socket.send(&Packet::Publish(publish)) {
            link.server
                .core
                .record_mqtt_discards(MqttDiscard::TooLarge, 1);
            return false;
        }
        self.aliases.extend(new_alias);
        let delay = link
            .server
            .core
            .record_read(&link.client, topic, &envelope.delivery);
        if !delay.is_zero() {
            self.throttled_until = Some(Instant::now() + delay);
        }
        true
    }

    /// Returns the next delivery that must be sent again.
    pub fn first_unsent<'a>(&self, link: &'a Link) -> Option<&'a InFlight> {
        let id = *self.unsent.front()?;
        link.session
            .state
            .progress
            .in_flight
            .iter()
            .find(|flight| flight.id == id)
    }

    /// Sends a delivery again, unless the client has acknowledged it in the meantime. `message` is
    /// `None` if the client has already sent PUBREC, or if a retained message is obsolete. The
    /// delivery then counts as received.
    pub fn resend(&mut self, link: &mut Link, id: u32, message: Option<(&Topic, &Envelope)>) {
        let Some(flight) = self
            .first_unsent(link)
            .filter(|flight| flight.id == id)
            .cloned()
        else {
            return;
        };
        self.unsent.pop_front();
        if message.is_none() && !flight.is_released {
            link.server
                .core
                .record_mqtt_discards(MqttDiscard::Superseded, 1);
        }
        if !message.is_some_and(|message| self.write(link, message, &flight, true)) {
            let kind = if flight.qos == 2 {
                AckKind::PubRec
            } else {
                AckKind::PubAck
            };
            self.acknowledge(link, kind, id as u16, Reason::SUCCESS);
        }
    }

    /// Handles a PUBACK, PUBREC or PUBCOMP packet.
    pub fn acknowledge(&mut self, link: &mut Link, kind: AckKind, id: u16, reason: Reason) {
        let is_it = |other: u32| other == u32::from(id);
        if kind == AckKind::PubAck
            && let Some(at) = self.leases.iter().position(|lease| is_it(lease.0))
        {
            return self.leases.swap_remove(at).1.settle(Outcome::Accept);
        }
        let in_flight = &mut link.session.state.progress.in_flight;
        let expects = |flight: &InFlight| match kind {
            AckKind::PubAck => flight.qos == 1,
            AckKind::PubRec => flight.qos == 2,
            _ => flight.is_released,
        };
        let needs_release = kind == AckKind::PubRec && !reason.is_error();
        let Some(at) = in_flight
            .iter()
            .position(|flight| is_it(flight.id) && expects(flight))
        else {
            if needs_release {
                link.socket
                    .send(&Packet::Ack(AckKind::PubRel, id, Reason::UNKNOWN_PACKET_ID));
            }
            return;
        };
        if needs_release {
            in_flight[at].is_released = true;
            link.socket.hold();
            link.socket
                .send(&Packet::Ack(AckKind::PubRel, id, Reason::SUCCESS));
        } else {
            in_flight.remove(at);
            if in_flight.is_empty() {
                in_flight.shrink_to(4);
            }
        }
        self.unsent.retain(|other| !is_it(*other));
        link.session.touch(Part::Progress);
    }
}
