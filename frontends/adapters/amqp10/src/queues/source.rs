//! Consumes a queue, a stream or a subscription to a topic.

use super::address::{Address, create_dynamic, declaration, is_topic};
use super::browser::Browser;
use crate::codec::Item;
use crate::codec::descriptor::SOURCE;
use crate::error::{INVALID_FIELD, NOT_FOUND, NOT_IMPLEMENTED, Result, fault};
use crate::message::{to_sections, to_value};
use crate::node::*;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_amqp_base::activemq::mixed_consumer;
use tidelog_amqp_base::arguments::{QueueDeclaration, STREAM_OFFSET};
use tidelog_amqp_base::composite::CompositeSubscriber;
use tidelog_amqp_base::destination::{
    Caller, Interest, TOPIC_EXCHANGE, subscription_queue, topic_key,
};
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{ConsumerOptions, Delivery, Filter, Outcome, Position, Value, extension};

const NO_LOCAL: u64 = 0x468c_0000_0003;
const SELECTOR: u64 = 0x468c_0000_0004;

#[derive(Default)]
struct Filters {
    selector: Option<String>,
    is_no_local: bool,
    stream_offset: Option<Value>,
    stream_values: Option<Value>,
    matches_unfiltered: bool,
}

impl Filters {
    fn of(source: &Item) -> Result<Filters> {
        let mut filters = Filters::default();
        for (key, filter) in source.at(FILTER).entries() {
            let name = match filter {
                Item::Described(pair) => pair.0.text(),
                _ => key.text(),
            };
            match (filter.code(), name.unwrap_or_default()) {
                (Some(SELECTOR), _) | (_, "apache.org:selector-filter:string") => {
                    filters.selector = filter
                        .bare()
                        .text()
                        .filter(|sql| !sql.trim().is_empty())
                        .map(str::to_owned);
                }
                (Some(NO_LOCAL), _) | (_, "apache.org:no-local-filter:list") => {
                    filters.is_no_local = true
                }
                (_, "rabbitmq:stream-offset-spec") => {
                    filters.stream_offset = Some(to_value(filter))
                }
                (_, "rabbitmq:stream-filter") => filters.stream_values = Some(to_value(filter)),
                (_, "rabbitmq:stream-match-unfiltered") => {
                    filters.matches_unfiltered = filter.bare().is_true()
                }
                _ => {
                    return Err(fault(
                        NOT_IMPLEMENTED,
                        format!(
                            "the filter '{}' is not supported",
                            key.text().unwrap_or_default()
                        ),
                    ));
                }
            }
        }
        Ok(filters)
    }

    fn compile(&self, container: &str) -> Result<Option<Filter>> {
        let own = self.selector.as_deref().map(Filter::parse).transpose()?;
        if !self.is_no_local {
            return Ok(own);
        }
        let (own, container) = (
            own.as_ref().map_or("TRUE", Filter::text),
            container.replace('\'', "''"),
        );
        Ok(Some(Filter::parse(&format!(
            "({own}) AND (sys.Origin IS NULL OR sys.Origin <> '{container}')"
        ))?))
    }
}

/// The condition under which the end of a link deletes its queue.
#[derive(Clone, Copy, PartialEq)]
enum Deletion {
    Never,
    OnClose,
    Always,
}

struct Receiver {
    caller: Caller,
    subscriber: CompositeSubscriber,
    deletion: Deletion,
    /// Whether the link subscribes to a topic of JMS, which may be a pattern.
    is_topic: bool,
}

/// Returns the name of the queue of a durable or shared subscription. Qpid JMS adds `|` and a
/// suffix to the link's name, which are removed.
fn named_subscription(peer: &Peer, link: &str, is_global: bool) -> String {
    let name = link.split_once('|').map_or(link, |(name, _)| name);
    subscription_queue(if is_global { "" } else { &peer.container }, name)
}

fn subscription(peer: &Peer, attach: &Attach) -> (QueueDeclaration, Deletion) {
    let capabilities = attach.terminus.at(SOURCE_CAPABILITIES);
    let name = named_subscription(peer, &attach.name, capabilities.contains("global"));
    if attach
        .terminus
        .at(DURABLE)
        .uint()
        .is_some_and(|level| level > 0)
    {
        return (declaration(&name), Deletion::OnClose);
    }
    let name = if capabilities.contains("shared") {
        name + "|volatile"
    } else {
        String::new()
    };
    (
        QueueDeclaration {
            auto_delete: true,
            ..declaration(&name)
        },
        Deletion::Never,
    )
}

/// Finds or creates the queues that a link consumes. If a binding applies the selector, it is taken
/// out of `selector`.
async fn find_queues(
    peer: &Peer,
    attach: &mut Attach,
    selector: &mut Option<Filter>,
) -> Result<(Vec<Arc<Queue>>, Deletion)> {
    let (caller, is_topic) = (
        &peer.caller,
        is_topic(attach.terminus.at(SOURCE_CAPABILITIES)),
    );
    let Caller { core, client } = caller;
    if attach.terminus.is_null() {
        // With a null source, a client looks up a durable subscription by the link's name, usually
        // to close it.
        let name = named_subscription(
            peer,
            &attach.name,
            attach.desired_capabilities.contains("global"),
        );
        let queue = core.queue(client, &name).await?;
        attach.terminus = Item::composite(
            SOURCE,
            vec![name.into(), Item::U32(2), Item::symbol("never")],
        );
        return Ok((vec![queue], Deletion::OnClose));
    }
    if attach.terminus.at(DYNAMIC).is_true()
        && let Some(name) = create_dynamic(caller, attach, is_topic).await?
    {
        return Ok((vec![core.queue(client, &name).await?], Deletion::Always));
    }
    let address = attach
        .address()
        .ok_or_else(|| fault(INVALID_FIELD, "the source has no address"))?;
    let all = Address::parse_all(address, is_topic, caller)?;
    let is_queue = |member: &Address| matches!(member, Address::Queue(_));
    if all.iter().any(is_queue) && !all.iter().all(is_queue) {
        return Err(mixed_consumer().into());
    }
    let (mut queues, mut exchange, mut keys) = (Vec::new(), TOPIC_EXCHANGE.to_owned(), Vec::new());
    for member in all {
        match member {
            Address::Queue(name) if !name.is_empty() => {
                queues.push(caller.ensure_destination(&declaration(&name)).await?)
            }
            Address::Queue(name) | Address::ExistingQueue(name) => {
                queues.push(core.queue(client, &name).await?)
            }
            Address::Topic(name) => keys.push(topic_key(&name)),
            Address::Exchange { name, key } => (exchange, keys) = (name, vec![key]),
        }
    }
    if keys.is_empty() {
        return Ok((queues, Deletion::Never));
    }
    // The distribution mode does not apply, because every subscription has its own copies of the
    // messages.
    attach.terminus.set(DISTRIBUTION_MODE, Item::Null);
    let ((declaration, deletion), selector) = (subscription(peer, attach), selector.take());
    let interest = Interest {
        exchange: &exchange,
        keys: &keys,
        selector: selector.as_ref(),
    };
    Ok((
        vec![caller.subscribe(&declaration, interest).await?],
        deletion,
    ))
}

pub async fn open(peer: &Peer, attach: &mut Attach) -> Result<Arc<dyn Source>> {
    match Box::pin(try_open(peer, attach)).await {
        // The link is opened once more, because an auto-delete queue may have lost its last
        // consumer and been deleted between the steps.
        Err(fault) if fault.condition == NOT_FOUND => Box::pin(try_open(peer, attach)).await,
        opened => opened,
    }
}

async fn try_open(peer: &Peer, attach: &mut Attach) -> Result<Arc<dyn Source>> {
    let (filters, caller) = (Filters::of(&attach.terminus)?, peer.caller.clone());
    let mut selector = filters.compile(&peer.container)?;
    let (queues, deletion) = find_queues(peer, attach, &mut selector).await?;
    let queue = &queues[0];
    if let Some(info) = peer.status.consumers.lock().get_mut(&attach.serial) {
        info.queue.clone_from(&queue.definition.name);
    }
    if attach.terminus.at(DISTRIBUTION_MODE).text() == Some("copy") {
        if queues.len() > 1 {
            return Err(fault(
                NOT_IMPLEMENTED,
                "a browser cannot have a composite destination",
            ));
        }
        let next = Position {
            partition: 0,
            offset: 0,
        }
        .into();
        return Ok(Arc::new(Browser {
            caller,
            queue: queue.definition.name.clone(),
            selector,
            next,
        }));
    }
    let priority = attach.properties.get("rabbitmq:priority").integer();
    let stream_filter = (filters.stream_values.as_ref())
        .map(|values| tidelog_messaging::StreamFilter::new(values, filters.matches_unfiltered));
    let options = ConsumerOptions {
        stream_filter: stream_filter.transpose()?.map(Arc::new),
        tag: attach.name.clone(),
        priority: priority.and_then(|n| n.try_into().ok()).unwrap_or(0),
        selector,
        // Links to RabbitMQ's own addresses keep RabbitMQ's behaviour, in which a message group has
        // no effect.
        owns_groups: !attach
            .address()
            .is_some_and(|address| address.starts_with("/queues/")),
        ..ConsumerOptions::default()
    };
    let subscriber =
        CompositeSubscriber::start(&caller, queues, options, filters.stream_offset).await?;
    Ok(Arc::new(Receiver {
        caller,
        subscriber,
        deletion,
        is_topic: is_topic(attach.terminus.at(SOURCE_CAPABILITIES)),
    }))
}

impl Receiver {
    fn outgoing(&self, mut delivery: Delivery) -> Outgoing {
        let (id, message) = (delivery.id, &mut delivery.message);
        // The message gets the topic as its address, because JMS would otherwise take the
        // subscription's pattern for the destination.
        if self.is_topic
            && message.extension(extension::TO).is_none()
            && let Some(topic) = message.routing_key.clone()
        {
            (message.extensions).push((extension::TO.to_owned(), topic.into()));
        }
        let annotations = [
            ("x-exchange", message.exchange.take().map(Item::String)),
            (
                "x-routing-key",
                message.routing_key.take().map(Item::String),
            ),
            (
                "x-last-death-queue",
                message
                    .deaths
                    .first()
                    .map(|death| death.queue.clone().into()),
            ),
            (
                STREAM_OFFSET,
                self.subscriber.is_stream().then_some(Item::I64(id.offset)),
            ),
        ];
        let mut sections = to_sections(delivery);
        for (name, value) in annotations {
            value
                .into_iter()
                .for_each(|value| sections.annotate(name, value));
        }
        Outgoing {
            receipt: Some(Receipt { id, generation: 0 }),
            ..Outgoing::copy(&sections)
        }
    }
}

impl Source for Receiver {
    fn fetch(&self, messages: u32, waits: bool) -> BoxFuture<'_, Result<Vec<Outgoing>>> {
        Box::pin(async move {
            let deliveries = self
                .subscriber
                .next(messages.into(), waits)
                .await?
                .into_iter();
            Ok(deliveries.map(|delivery| self.outgoing(delivery)).collect())
        })
    }

    fn revoke(&self) -> BoxFuture<'_, Result<Vec<Outgoing>>> {
        self.fetch(0, false)
    }

    fn takes_back(&self) -> bool {
        !self.subscriber.is_stream()
    }

    fn settle(&self, receipts: Vec<Receipt>, how: &Settlement) -> Settled {
        let outcome = match how {
            Settlement::Accept => Outcome::Accept,
            Settlement::Reject(_)
            | Settlement::Modify {
                is_undeliverable: true,
                ..
            } => Outcome::Reject,
            Settlement::Modify {
                has_failed: true, ..
            } => Outcome::Fail,
            Settlement::Modify { .. } | Settlement::Release => Outcome::Release,
            Settlement::Unsent => Outcome::Unsent,
        };
        let committed = self.subscriber.settle(
            receipts
                .iter()
                .map(|receipt| (receipt.id, outcome))
                .collect(),
        );
        Box::pin(async { Ok(committed.await.map(|()| Vec::new())?) })
    }

    fn close(&self, sent: Vec<Receipt>, is_final: bool) -> BoxFuture<'_, Result> {
        Box::pin(async move {
            let sent = sent.iter().map(|receipt| receipt.id).collect();
            self.subscriber.close_after(sent).await;
            let is_unsubscribed = self.deletion == Deletion::OnClose && is_final;
            if is_unsubscribed || self.deletion == Deletion::Always {
                self.caller
                    .delete_queue(
                        &self.subscriber.first_queue().definition.name,
                        is_unsubscribed,
                    )
                    .await?;
            }
            Ok(())
        })
    }
}
