//! The methods with which a client receives and settles messages.

use super::consumers::Subscription;
use super::{Channel, Result};
use crate::arguments::{Arguments, QueueType, generated_name, stream_filter, stream_start};
use crate::codec::method::{
    BasicCancel, BasicCancelOk, BasicConsume, BasicConsumeOk, BasicDeliver, BasicGet,
    BasicGetEmpty, BasicGetOk, BasicQos, BasicQosOk, BasicRecoverOk,
};
use crate::error::{Code, precondition, resource};
use crate::properties::Content;
use crate::reply_to::{Address, PSEUDO_QUEUE};
use std::sync::Arc;
use tidelog_messaging::catalog::{Kind, Queue};
use tidelog_messaging::{
    ConsumerEvent, ConsumerInfo, ConsumerOptions, Credit, Delivery, EndReason, Outcome, abridged,
};

/// The channel's consumer of direct replies.
pub struct Requester {
    tag: String,
    pub address: Address,
}

impl Channel {
    pub(super) fn set_prefetch(&mut self, method: &BasicQos) -> Result {
        if method.prefetch_size != 0 {
            let reason = format!("prefetch_size!=0 ({})", method.prefetch_size);
            return Err(Code::NotImplemented.because(reason));
        }
        let prefetch = method.prefetch_count;
        if method.global {
            self.consumers.set_global_prefetch(prefetch);
            self.status.lock().info.global_prefetch = prefetch.into();
        } else {
            let applies_to_running = self.context.capabilities.resizes_consumers;
            self.consumers.set_prefetch(prefetch, applies_to_running);
            self.status.lock().info.prefetch = prefetch.into();
        }
        self.send(BasicQosOk {});
        Ok(())
    }

    pub(super) async fn consume(&mut self, mut method: BasicConsume) -> Result {
        if method.consumer_tag.is_empty() {
            method.consumer_tag = generated_name("amq.ctag-");
        }
        let tag = &method.consumer_tag;
        if self.consumers.token_of(tag).is_some() || self.is_requester(tag) {
            return Err(Code::NotAllowed.because(format!("attempt to reuse consumer tag '{tag}'")));
        }
        match &*method.queue {
            PSEUDO_QUEUE => self.consume_replies(&method)?,
            _ => self.subscribe(&method).await?,
        }
        let consumer_tag = method.consumer_tag;
        self.respond(method.no_wait, BasicConsumeOk { consumer_tag });
        Ok(())
    }

    async fn subscribe(&mut self, method: &BasicConsume) -> Result {
        let queue = self.find_queue(&method.queue).await?;
        self.await_earlier().await?;
        let (context, name) = (&*self.context, &queue.definition.name);
        let arguments = Arguments {
            table: &method.arguments,
            resource: &resource(Kind::Queue, name, &context.client.namespace),
        };
        tidelog_amqp_base::ineffective::report_arguments(&method.arguments);
        let priority = arguments.integer("x-priority", (i32::MIN.into(), i32::MAX.into()))?;
        let window = context.budgets.window()?;
        let (token, credit) = (
            self.consumers.next_token(),
            self.consumers.initial_credit(!method.no_ack, &window),
        );
        let options = ConsumerOptions {
            exchange: None,
            token,
            tag: method.consumer_tag.clone(),
            priority: priority.unwrap_or(0),
            is_exclusive: method.exclusive,
            is_pull: false,
            selector: None,
            stream_filter: match QueueType::of(&queue.definition) {
                QueueType::Stream => stream_filter(arguments)?,
                _ => None,
            },
            owns_groups: false,
            credit,
        };
        let (client, events) = (&context.client, self.consumer_inbox.clone());
        let consumer = match QueueType::of(&queue.definition) {
            QueueType::Stream => {
                context
                    .core
                    .read(client, name, stream_start(arguments)?, options, events)
            }
            _ => context.core.consume(client, name, options, events),
        };
        let consumer = consumer.await.map_err(|error| context.exception(error))?;
        let mut status = self.status.lock();
        let info = ConsumerInfo {
            tag: method.consumer_tag.clone(),
            queue: name.clone(),
            needs_acknowledgements: !method.no_ack,
            is_exclusive: method.exclusive,
            prefetch: status.info.prefetch,
            arguments: abridged(method.arguments.clone()),
        };
        status.consumers.insert(token, info);
        let pushed = Some((method.consumer_tag.clone(), window));
        let subscription = Subscription::new(consumer, queue.clone(), pushed, !method.no_ack);
        self.consumers.add(token, subscription, credit);
        Ok(())
    }

    pub(super) async fn cancel(&mut self, method: BasicCancel) -> Result {
        let consumer_tag = method.consumer_tag;
        if self.is_requester(&consumer_tag) {
            self.stop_replies();
        }
        if let Some(token) = self.consumers.token_of(&consumer_tag) {
            if let Some(subscription) = self.consumers.get(token) {
                subscription.consumer.cancel();
            }
            // Deliveries that are still in flight are returned to the queue, because many clients
            // drop those that arrive after a cancel.
            while let Some((from, event)) = self.consumer_events.recv().await {
                match event {
                    ConsumerEvent::Deliveries(deliveries)
                        if from == token && self.needs_acknowledgements(token) =>
                    {
                        self.consumers.return_unsent(token, &deliveries);
                    }
                    ConsumerEvent::Ended(_) if from == token => break,
                    event => self.consumer_event(from, event)?,
                }
            }
            self.end_consumer(token);
        }
        self.respond(method.no_wait, BasicCancelOk { consumer_tag });
        Ok(())
    }

    fn needs_acknowledgements(&self, token: u64) -> bool {
        let subscription = self.consumers.get(token);
        subscription.is_some_and(|subscription| subscription.needs_acknowledgements)
    }

    fn end_consumer(&mut self, token: u64) -> bool {
        self.status.lock().consumers.remove(&token);
        self.consumers.end(token)
    }

    pub(super) fn consumer_event(&mut self, token: u64, event: ConsumerEvent) -> Result {
        let Some(subscription) = self.consumers.get(token) else {
            return Ok(());
        };
        let tag = subscription.tag.clone();
        match (event, tag) {
            (ConsumerEvent::Deliveries(deliveries), tag) => {
                self.deliver(token, &tag.unwrap_or_default(), deliveries);
            }
            (ConsumerEvent::Ended(EndReason::TimedOut), _) => {
                return Err(precondition(format!(
                    "delivery acknowledgement on channel {} timed out",
                    self.number
                )));
            }
            (ConsumerEvent::Ended(EndReason::Failed(error)), Some(_)) => {
                return Err(self.context.exception(error));
            }
            (ConsumerEvent::Ended(_), tag) => {
                let is_notified =
                    self.end_consumer(token) && self.context.capabilities.has_cancel_notify;
                if let Some(consumer_tag) = tag.filter(|_| is_notified) {
                    self.send(BasicCancel {
                        consumer_tag,
                        no_wait: true,
                    });
                }
            }
        }
        Ok(())
    }

    fn deliver(&mut self, token: u64, consumer_tag: &str, mut deliveries: Vec<Delivery>) {
        let Some(subscription) = self.consumers.get(token) else {
            return;
        };
        let (queue, queue_type) = (subscription.queue.clone(), subscription.queue_type);
        let needs_acknowledgement = subscription.needs_acknowledgements;
        let mut tags = Vec::with_capacity(deliveries.len());
        deliveries.retain(|delivery| {
            let (consumers, receipt) = (&mut self.consumers, &mut self.receipt);
            let tag = consumers.admit(token, delivery, needs_acknowledgement, receipt);
            tags.extend(tag);
            tag.is_some()
        });
        let (core, client) = (&self.context.core, &self.context.client);
        let throttle = core.record_deliveries(client, &queue, &deliveries);
        self.consumers.pause(throttle);
        let bytes_before = self.frames.len();
        let body_bytes = deliveries
            .iter()
            .map(|delivery| delivery.message.body.len());
        self.frames.reserve_contents(body_bytes);
        for (delivery, delivery_tag) in deliveries.into_iter().zip(tags) {
            let redelivered = delivery.id.count > 1;
            let content = Content::delivered(delivery, &queue.definition.name, queue_type);
            self.send(BasicDeliver {
                consumer_tag: consumer_tag.to_owned(),
                delivery_tag,
                redelivered,
                exchange: content.exchange,
                routing_key: content.routing_key,
            });
            self.send_content(&content.properties, &content.body);
        }
        self.delivery_bytes += self.frames.len() - bytes_before;
    }

    pub(super) async fn get(&mut self, method: BasicGet) -> Result {
        let queue = self.find_queue(&method.queue).await?;
        let queue_type = QueueType::of(&queue.definition);
        if queue_type == QueueType::Stream {
            return Err(Code::NotImplemented.because("basic.get not supported by stream queues"));
        }
        self.await_earlier().await?;
        let token = self.puller(&queue).await?;
        let got = match self
            .consumers
            .get(token)
            .map(|puller| puller.consumer.get())
        {
            Some(got) => got.await.map_err(|error| self.context.exception(error))?,
            None => None,
        };
        let admitted = got.and_then(|(delivery, ready)| {
            let tag = self
                .consumers
                .admit(token, &delivery, !method.no_ack, &mut self.receipt)?;
            Some((tag, delivery, ready))
        });
        let Some((delivery_tag, delivery, ready)) = admitted else {
            self.send(BasicGetEmpty {});
            return Ok(());
        };
        let (core, client) = (&self.context.core, &self.context.client);
        let throttle = core.record_deliveries(client, &queue, std::slice::from_ref(&delivery));
        self.throttle = self.throttle.max(throttle);
        let redelivered = delivery.id.count > 1;
        let content = Content::delivered(delivery, &queue.definition.name, queue_type);
        self.send(BasicGetOk {
            delivery_tag,
            redelivered,
            exchange: content.exchange,
            routing_key: content.routing_key,
            messages: ready.try_into().unwrap_or(u32::MAX),
        });
        self.send_content(&content.properties, &content.body);
        Ok(())
    }

    /// Returns the token of the consumer that serves `basic.get` for this queue, and starts that
    /// consumer if the channel has none.
    async fn puller(&mut self, queue: &Arc<Queue>) -> Result<u64> {
        if let Some(token) = self.consumers.puller_of(queue.id) {
            return Ok(token);
        }
        let (context, token) = (&*self.context, self.consumers.next_token());
        let options = ConsumerOptions {
            token,
            is_pull: true,
            ..ConsumerOptions::default()
        };
        let (name, events) = (&queue.definition.name, self.consumer_inbox.clone());
        let consumer = context
            .core
            .consume(&context.client, name, options, events)
            .await;
        let consumer = consumer.map_err(|error| context.exception(error))?;
        let subscription = Subscription::new(consumer, queue.clone(), None, true);
        self.consumers.add(token, subscription, Credit::default());
        Ok(token)
    }

    pub(super) fn settle(&mut self, tag: u64, multiple: bool, outcome: Outcome) -> Result {
        self.consumers
            .take(tag, multiple, |consumers, tag, delivery| {
                match &mut self.transaction {
                    Some(transaction) => transaction.settlements.push((tag, delivery, outcome)),
                    None => consumers.settle(delivery, outcome),
                }
            })
    }

    pub(super) fn recover(&mut self, requeue: bool, no_wait: bool) -> Result {
        if !requeue {
            return Err(Code::NotImplemented.because("requeue=false"));
        }
        self.consumers.take(0, true, |consumers, _, delivery| {
            consumers.settle(delivery, Outcome::Fail);
        })?;
        self.respond(no_wait, BasicRecoverOk {});
        Ok(())
    }

    fn is_requester(&self, tag: &str) -> bool {
        self.requester.as_ref().is_some_and(|r| r.tag == tag)
    }

    fn consume_replies(&mut self, method: &BasicConsume) -> Result {
        if self.requester.is_some() {
            return Err(precondition("reply consumer already set"));
        }
        let connection = self.context.client.connection.filter(|_| method.no_ack);
        let connection =
            connection.ok_or_else(|| precondition("reply consumer cannot acknowledge"))?;
        self.requester = Some(Requester {
            tag: method.consumer_tag.clone(),
            address: self
                .context
                .status
                .requesters
                .add(connection, self.inbox.clone()),
        });
        Ok(())
    }

    pub(super) fn stop_replies(&mut self) {
        if let Some(requester) = self.requester.take() {
            self.context.status.requesters.remove(requester.address);
        }
    }

    pub(super) fn deliver_reply(&mut self, reply: Content) {
        let Some(requester) = &self.requester else {
            return;
        };
        let deliver = BasicDeliver {
            consumer_tag: requester.tag.clone(),
            delivery_tag: self.consumers.next_delivery_tag(),
            redelivered: false,
            exchange: reply.exchange,
            routing_key: reply.routing_key,
        };
        self.send(deliver);
        self.send_content(&reply.properties, &reply.body);
    }
}
