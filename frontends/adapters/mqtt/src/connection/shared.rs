//! Consumes shared subscriptions. A shared subscription is one queue on each of its Kafka topics,
//! and each subscribed connection is a consumer of those queues.

use super::link::Link;
use crate::codec::Reason;
use crate::envelope::Envelope;
use crate::failure::{Failure, Result};
use crate::routes::Address;
use crate::session::groups::queue_name;
use crate::session::state::Subscription;
use crate::topic::literal_path;
use futures_util::future::join_all;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{
    Consumer, ConsumerEvent, ConsumerEvents, ConsumerOptions, Credit, Delivery, DeliveryId,
    EndReason, Filter, Outcome, SharedSubscription, SharingStart, Topic, Value,
};
use tokio::sync::mpsc;

/// The number of a session's memberships that get a large prefetch. The others get a small one, so
/// that a thousand memberships take about 20 MiB.
const LARGE_PREFETCHES_MAX: usize = 4;
const LARGE_PREFETCH_BYTES: u64 = 1 << 20;
const SMALL_PREFETCH_BYTES: u64 = 16 << 10;
/// The minimum time for which a shared subscription survives without consumers. A group of clean
/// sessions therefore outlasts the failure of their broker by this time.
const IDLE_EXPIRY_SECONDS_MIN: u32 = 60;
/// The queue attribute that records the generation of the routes in which the queue was created.
const GENERATION: &str = "mqtt.generation";
/// The time by which a queue starts earlier than its route, because the timestamps of the records
/// come from other clocks.
const CLOCK_MARGIN_MS: i64 = 60_000;

pub struct Member {
    pub filter: String,
    pub topic: Topic,
    is_unconfined: bool,
    /// Whether the client has unsubscribed, which may also delete the queue.
    has_left: AtomicBool,
    consumer: Box<dyn Consumer>,
}

impl Member {
    /// Returns to the queue those deliveries of this member that still wait for the client's
    /// window.
    fn return_unsent(self: &Arc<Self>, ready: &mut VecDeque<(Arc<Member>, Delivery)>) {
        let mut outcomes = Vec::new();
        ready.retain(|(member, delivery)| {
            let is_own = Arc::ptr_eq(member, self);
            outcomes.extend(is_own.then_some((delivery.id, Outcome::Unsent)));
            !is_own
        });
        if !outcomes.is_empty() {
            drop(self.consumer.settle(outcomes));
        }
    }

    /// Fails if the user's confinement to a subtree has changed since the member joined. A member
    /// that sees fewer messages than its group must not discard the messages of the other members.
    pub fn check_confinement(&self, link: &Link) -> Result<()> {
        match is_unconfined(link, &self.topic.name) == self.is_unconfined {
            true => Ok(()),
            false => Err(Failure::new(
                Reason::NOT_AUTHORIZED,
                "the user's permissions have changed",
            )),
        }
    }
}

/// A message of a shared subscription that this connection holds. The lease keeps the consumer open
/// after an UNSUBSCRIBE.
pub struct Lease {
    pub member: Arc<Member>,
    id: DeliveryId,
    bytes: u64,
}

impl Lease {
    pub fn settle(self, outcome: Outcome) {
        // The result is not awaited, because a lost outcome only causes a redelivery.
        drop(self.member.consumer.settle(vec![(self.id, outcome)]));
        self.member.consumer.grant(Credit {
            messages: 1,
            bytes: self.bytes,
        });
    }
}

pub struct Memberships {
    /// The members, by the token of their consumer.
    members: HashMap<u64, Arc<Member>>,
    last_token: u64,
    sender: ConsumerEvents,
    events: mpsc::UnboundedReceiver<(u64, ConsumerEvent)>,
    ready: VecDeque<(Arc<Member>, Delivery)>,
}

impl Default for Memberships {
    fn default() -> Memberships {
        let (sender, events) = mpsc::unbounded_channel();
        Memberships {
            members: HashMap::new(),
            last_token: 0,
            sender,
            events,
            ready: VecDeque::new(),
        }
    }
}

/// Builds a selector that matches at least the keys that the topic filter `keys` matches.
fn selector(keys: &str) -> Option<Filter> {
    let escaped = |text: &str| {
        text.replace('!', "!!")
            .replace('%', "!%")
            .replace('_', "!_")
            .replace('\'', "''")
    };
    let like =
        |pattern: String| Filter::parse(&format!("sys.Key LIKE '{pattern}' ESCAPE '!'")).ok();
    match keys {
        "" | "#" => None,
        // A LIKE pattern may only have a limited number of characters after its first wildcard, so
        // a longer filter falls back to its literal prefix.
        _ => like(escaped(keys).replace("/#", "%").replace('+', "%"))
            .or_else(|| like(escaped(literal_path(keys)?) + "%")),
    }
}

fn is_unconfined(link: &Link, topic: &str) -> bool {
    link.server
        .is_unconfined(&link.layout, &link.client.user, topic)
}

/// Returns the generation of the routes in which a queue was created.
fn generation_of(queue: &Queue) -> u64 {
    let mut attributes = queue.definition.attributes.iter();
    match attributes.find(|(name, _)| name == GENERATION) {
        Some((_, Value::I64(number))) => *number as u64,
        _ => 0,
    }
}

/// Makes the session a member of the group's queue on each topic. If the routes have led to a topic
/// only since the group began, the topic's queue starts where its route started.
async fn enrol(
    link: &mut Link,
    (filter, subscription): (&str, &Subscription),
    topics: Vec<Topic>,
) -> Result<Vec<(Topic, bool, Arc<Queue>)>> {
    let topics: Vec<(bool, Topic)> = topics
        .into_iter()
        .map(|topic| (is_unconfined(link, &topic.name), topic))
        .collect();
    let (core, client, layout) = (&link.server.core, &link.client, &link.layout);
    let (address, member) = (Address::of(filter), link.session.member(subscription));
    let expiry_seconds = link.expiry_seconds.max(IDLE_EXPIRY_SECONDS_MIN);
    let shared =
        |topic: &Topic, is_unconfined: bool, creation: Option<SharingStart>| SharedSubscription {
            name: queue_name(
                filter,
                &topic.name,
                (!is_unconfined).then_some(client.user.name.as_str()),
            ),
            filter: selector(address.keys),
            idle_expiry_ms: u64::from(expiry_seconds) * 1000,
            member,
            creation,
        };
    let (mut queues, mut missing, mut began) = (Vec::new(), Vec::new(), subscription.generation);
    for (is_unconfined, topic) in topics {
        match core
            .share_topic(client, &topic, shared(&topic, is_unconfined, None))
            .await?
        {
            Some(queue) => {
                began = began.min(generation_of(&queue));
                queues.push((topic, is_unconfined, queue));
            }
            None => missing.push((is_unconfined, topic)),
        }
    }
    for (is_unconfined, topic) in missing {
        let routed = layout.first_reaching(began, address.keys, &topic.name);
        let routed = routed.filter(|_| address.direct.is_none());
        if routed.is_none()
            && address.direct.is_none()
            && !layout.is_open(address.keys, &topic.name)
        {
            continue;
        }
        let start = SharingStart {
            since_ms: routed.map(|generation| generation.started_ms - CLOCK_MARGIN_MS),
            attributes: vec![(
                GENERATION.to_owned(),
                Value::I64(layout.generation() as i64),
            )],
        };
        let created = core.share_topic(client, &topic, shared(&topic, is_unconfined, Some(start)));
        if let Some(queue) = created.await? {
            queues.push((topic, is_unconfined, queue));
        }
    }
    Ok(queues)
}

impl Memberships {
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Starts a consumer on each of the topics that lacks one. Either all of these consumers start,
    /// or none does.
    pub async fn join(
        &mut self,
        link: &mut Link,
        (filter, subscription): (&str, &Subscription),
        mut topics: Vec<Topic>,
        prefetch: usize,
    ) -> Result<()> {
        for member in self.members.values() {
            if member.filter == filter && !member.has_left.load(Ordering::Relaxed) {
                topics.retain(|topic| topic.id != member.topic.id);
            }
        }
        let queues = enrol(link, (filter, subscription), topics).await?;
        let (server, client, session) = (&link.server, &link.client, &link.session);
        let mut joined = Vec::new();
        for (topic, is_unconfined, queue) in queues {
            self.last_token += 1;
            let options = ConsumerOptions {
                token: self.last_token,
                tag: session.client_id.clone(),
                credit: Credit {
                    messages: prefetch as u64,
                    bytes: match self.members.len() + joined.len() < LARGE_PREFETCHES_MAX {
                        true => LARGE_PREFETCH_BYTES,
                        false => SMALL_PREFETCH_BYTES,
                    },
                },
                ..ConsumerOptions::default()
            };
            let consumer = server
                .core
                .consume(client, &queue.definition.name, options, self.sender.clone())
                .await?;
            joined.push((
                self.last_token,
                Arc::new(Member {
                    filter: filter.to_owned(),
                    topic,
                    is_unconfined,
                    has_left: AtomicBool::new(false),
                    consumer,
                }),
            ));
        }
        self.members.extend(joined);
        Ok(())
    }

    pub fn leave(&self, filter: &str) {
        let members = self
            .members
            .values()
            .filter(|member| member.filter == filter);
        for member in members {
            member.has_left.store(true, Ordering::Relaxed);
            member.consumer.cancel();
        }
    }

    /// Handles the events of the consumers, and returns whether deliveries have arrived.
    pub fn poll_events(&mut self, context: &mut Context) -> Result<bool> {
        let mut has_deliveries = false;
        while let Poll::Ready(Some((token, event))) = self.events.poll_recv(context) {
            let Some(member) = self.members.get(&token) else {
                continue;
            };
            match event {
                ConsumerEvent::Deliveries(all) => {
                    has_deliveries = true;
                    self.ready
                        .extend(all.into_iter().map(|delivery| (member.clone(), delivery)));
                }
                ConsumerEvent::Ended(_) if member.has_left.load(Ordering::Relaxed) => {
                    member.return_unsent(&mut self.ready);
                    self.members.remove(&token);
                }
                ConsumerEvent::Ended(EndReason::Failed(error)) => return Err(error.into()),
                ConsumerEvent::Ended(_) => {
                    return Err(Failure::new(
                        Reason::UNSPECIFIED,
                        "a shared subscription has ended",
                    ));
                }
            }
        }
        Ok(has_deliveries)
    }

    pub fn next(&mut self) -> Option<(Lease, Envelope)> {
        let (member, delivery) = self.ready.pop_front()?;
        Some((
            Lease {
                member,
                id: delivery.id,
                bytes: delivery.bytes,
            },
            Envelope::of(delivery),
        ))
    }

    pub async fn close(self) {
        join_all(self.members.values().map(|member| member.consumer.close())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tidelog_messaging::Message;

    proptest! {
        #[test]
        fn a_selector_keeps_what_its_filter_matches(filter in "([a%_'!+]?/){1,3}[a+#]", level in "[b%]?", rest in "(/b){0,2}") {
            let selects = |key: String| selector(&filter).unwrap().matches(&Message { key: Some(key.into()), ..Message::default() });
            let name = filter.replace('+', &level).replace("/#", &rest);
            prop_assert!(literal_path(&filter).is_none() || !selects("x".to_owned() + &name));
            prop_assert!(selects(name));
        }
    }
}
