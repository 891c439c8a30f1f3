//! Executes the frames of an authenticated client.

use crate::destination::{Destination, declaration};
use crate::error::{Result, failure};
use crate::frame::{Frame, Version};
use crate::message;
use crate::subscription::{AckMode, Subscription, Terms, parse_message_id};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all, try_join_all};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_amqp_base::activemq::mixed_consumer;
use tidelog_amqp_base::arguments::STREAM_OFFSET;
use tidelog_amqp_base::composite::CompositeSubscriber;
use tidelog_amqp_base::destination::{Caller, Interest, subscription_queue, topic_key};
use tidelog_messaging::budget::Charge;
use tidelog_messaging::catalog::{Kind, Queue};
use tidelog_messaging::status::Status;
use tidelog_messaging::{
    ConsumerInfo, ConsumerOptions, Error, Filter, MESSAGE_BYTES_MAX, Message, Outcome,
    StreamFilter, TransactionalMessage, Value,
};
use tidelog_values::clock::now_ms;
use tokio::task::JoinHandle;

const SUBSCRIPTIONS_MAX: usize = 1000;
/// The estimated memory of an idle subscription, without its consumer and its names.
const SUBSCRIPTION_BYTES: usize = 2 << 10;
/// The number of characters of a client id that are kept. No queue can have a longer name.
const CLIENT_ID_MAX: usize = 1024;
/// The maximum total size of the open transactions of a connection.
const TRANSACTION_BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;
/// The headers with which ActiveMQ Classic and Artemis name a durable subscription.
const DURABLE_NAME_HEADERS: [&str; 3] = [
    "activemq.subscriptionName",
    "durable-subscription-name",
    "durable-subscriber-name",
];

/// A future that resolves when a frame's effect is committed.
pub type Commit = BoxFuture<'static, tidelog_messaging::Result<()>>;

/// A valid `ACK` or `NACK` frame.
struct Settlement {
    subscription: Arc<Subscription>,
    sequence: u64,
    outcome: Outcome,
}

impl Settlement {
    fn apply(self) -> Commit {
        self.subscription.settle(self.sequence, self.outcome)
    }
}

pub struct Commands {
    caller: Caller,
    status: Arc<Status>,
    version: Version,
    client_id: String,
    subscriptions: BTreeMap<u64, (Arc<Subscription>, JoinHandle<()>)>,
    next_number: u64,
    /// The frames of each open transaction, by its name. Each list begins with the `BEGIN` frame.
    transactions: BTreeMap<String, Vec<Frame>>,
    transaction_memory: Charge,
}

/// Returns the id of the subscription that a frame names. In version 1.0, the destination can stand
/// for the id.
fn subscription_id(frame: &Frame) -> Result<&str> {
    frame
        .required("id")
        .or_else(|error| frame.get("destination").ok_or(error))
}

fn stream_offset(text: &str) -> Value {
    let number = |prefix| text.strip_prefix(prefix)?.parse::<i64>().ok();
    let time = number("timestamp=").map(|seconds| Value::Timestamp(seconds.saturating_mul(1000)));
    number("offset=")
        .map(Value::I64)
        .or(time)
        .unwrap_or_else(|| Value::text(text))
}

/// Reads the header `x-stream-filter`. As in RabbitMQ, commas separate its values.
fn stream_filter(frame: &Frame) -> Result<Option<Arc<StreamFilter>>> {
    let Some(values) = frame.get("x-stream-filter") else {
        return Ok(None);
    };
    let values = Value::List(values.split(',').map(Value::text).collect());
    let matches_unfiltered = frame.parsed("x-stream-match-unfiltered")? == Some(true);
    Ok(Some(Arc::new(StreamFilter::new(
        &values,
        matches_unfiltered,
    )?)))
}

impl Commands {
    pub fn new(caller: Caller, status: Arc<Status>, version: Version, connect: &Frame) -> Commands {
        Commands {
            transaction_memory: caller.client.account.transaction(),
            caller,
            status,
            version,
            client_id: format!(
                "{:.CLIENT_ID_MAX$}",
                connect.get("client-id").unwrap_or_default()
            ),
            subscriptions: BTreeMap::new(),
            next_number: 0,
            transactions: BTreeMap::new(),
        }
    }

    /// Executes a frame. Returns the pending commit, or `None` if the frame's effect is already
    /// complete.
    pub async fn execute(&mut self, frame: Frame) -> Result<Option<Commit>> {
        (frame.headers.iter())
            .for_each(|(name, _)| tidelog_amqp_base::ineffective::report_header(name));
        match frame.command.as_str() {
            "BEGIN" => self.buffer(frame)?,
            "SEND" | "ACK" | "NACK" if frame.get("transaction").is_some() => self.buffer(frame)?,
            "SEND" => return self.send(&frame).await.map(Some),
            "ACK" | "NACK" => return Ok(Some(self.settlement(&frame)?.apply())),
            "SUBSCRIBE" => match Box::pin(self.subscribe(&frame)).await {
                // The subscription is tried once more, because an auto-delete queue may have lost
                // its last consumer and been deleted between the steps.
                Err(failure) if failure.is_not_found => {
                    drop(Box::pin(self.subscribe(&frame)).await?)
                }
                subscribed => drop(subscribed?),
            },
            "UNSUBSCRIBE" => Box::pin(self.unsubscribe(&frame)).await?,
            "COMMIT" => Box::pin(self.commit(&frame)).await?,
            "ABORT" => drop(self.end_transaction(&frame)?),
            "DISCONNECT" => self.close().await,
            other => return Err(failure(format!("unexpected command {other:.32}"))),
        }
        Ok(None)
    }

    fn buffer(&mut self, mut frame: Frame) -> Result {
        let (name, begins) = (
            frame.required("transaction")?.to_owned(),
            frame.command == "BEGIN",
        );
        let bytes = self.transaction_memory.bytes() + frame.memory_bytes();
        if bytes > TRANSACTION_BYTES_MAX {
            return Err(failure(format!(
                "the connection's transactions exceed {TRANSACTION_BYTES_MAX} bytes: commit more often"
            )));
        }
        let charged = self.transaction_memory.try_resize(bytes);
        charged.map_err(|error| failure(format!("{error}: commit more often")))?;
        if self.transactions.contains_key(&name) == begins {
            let state = if begins {
                "has begun already"
            } else {
                "has not begun"
            };
            return Err(failure(format!("transaction '{name}' {state}")));
        }
        // The body is copied, because it would otherwise keep its whole read buffer alive.
        frame.body = frame.body.to_vec().into();
        self.transactions.entry(name).or_default().push(frame);
        Ok(())
    }

    /// Removes the transaction that `frame` names, and returns its frames with the memory that is
    /// charged for them.
    fn end_transaction(&mut self, frame: &Frame) -> Result<(Vec<Frame>, Charge)> {
        let name = frame.required("transaction")?;
        let frames = self.transactions.remove(name);
        let frames =
            frames.ok_or_else(|| failure(format!("transaction '{name}' has not begun")))?;
        let (memory, bytes) = (
            &mut self.transaction_memory,
            frames.iter().map(Frame::memory_bytes),
        );
        let bytes: usize = bytes.sum();
        memory.set(memory.bytes() - bytes);
        Ok((frames, memory.account().allocated(bytes)))
    }

    /// Commits a transaction. Its acknowledgements are checked first, so that an invalid one
    /// publishes nothing. They are applied last, so that a failure loses no message.
    async fn commit(&mut self, frame: &Frame) -> Result {
        let (mut frames, _memory) = self.end_transaction(frame)?;
        let (mut messages, mut settlements) = (Vec::new(), Vec::new());
        for frame in frames.extract_if(1.., |frame| frame.command != "SEND") {
            settlements.push(self.settlement(&frame)?);
        }
        for frame in frames.into_iter().skip(1) {
            messages.extend(self.addressed(&frame).await?);
        }
        let Caller { core, client } = &self.caller;
        let throttle = core.publish_together(client, messages).await?.throttle;
        try_join_all(settlements.into_iter().map(Settlement::apply)).await?;
        if !throttle.is_zero() {
            tokio::time::sleep(throttle).await;
        }
        Ok(())
    }

    /// Returns the message of a `SEND` frame, once for each member of its destination.
    async fn addressed(&mut self, frame: &Frame) -> Result<Vec<TransactionalMessage>> {
        let mut message = message::from_frame(frame, &self.caller.client.user, now_ms())?;
        if let Some(Ok(Destination::Temporary(id))) =
            message.reply_to.as_deref().map(Destination::parse)
        {
            message.reply_to = Some(Box::pin(self.temporary_queue(&id)).await?);
        }
        let destinations = Destination::parse_all(frame.required("destination")?, &self.caller)?;
        let (copies, mut all) = (std::iter::repeat_n(message, destinations.len()), Vec::new());
        for (message, destination) in copies.zip(destinations) {
            all.push(self.addressed_to(frame, message, destination).await?);
        }
        Ok(all)
    }

    /// Addresses a message to one destination, and creates the destination's queue if it does not
    /// exist.
    async fn addressed_to(
        &mut self,
        frame: &Frame,
        mut message: Message,
        destination: Destination,
    ) -> Result<TransactionalMessage> {
        let (exchange, key) = match &destination {
            Destination::Queue(name) | Destination::ExistingQueue(name) => ("", name.clone()),
            Destination::Temporary(id) => ("", Box::pin(self.temporary_queue(id)).await?),
            Destination::Exchange { name, key } => (name.as_str(), key.clone()),
        };
        (message.exchange, message.routing_key) = (Some(exchange.to_owned()), Some(key));
        let Caller { core, client } = &self.caller;
        if let Destination::Queue(name) = &destination
            && let Err(Error::NotFound { .. }) = core.queue(client, name).await
        {
            self.caller
                .ensure_destination(&declaration(frame, name)?)
                .await?;
        }
        // A message for a generated queue name needs no route, because a requester may have left
        // before its reply is sent.
        let needs_route = matches!(
            destination,
            Destination::Queue(name) | Destination::ExistingQueue(name) if !name.starts_with("amq.")
        );
        Ok(TransactionalMessage {
            message,
            targets: None,
            needs_route,
        })
    }

    async fn send(&mut self, frame: &Frame) -> Result<Commit> {
        let (copies, mut commits) = (self.addressed(frame).await?, Vec::new());
        let Caller { core, client } = &self.caller;
        for TransactionalMessage {
            message,
            needs_route,
            ..
        } in copies
        {
            let needed = message.routing_key.clone().filter(|_| needs_route);
            let publication = core.publish(client, message, &[]).await?;
            if let Some(name) = needed.filter(|_| !publication.is_routed) {
                let kind = Kind::Queue;
                return Err(Error::NotFound { kind, name }.into());
            }
            if !publication.throttle.is_zero() {
                tokio::time::sleep(publication.throttle).await;
            }
            commits.push(publication.committed);
        }
        Ok(match commits.len() {
            1 => commits.remove(0),
            _ => join_all(commits)
                .map(|all| all.into_iter().collect())
                .boxed(),
        })
    }

    /// Returns the name of a temporary destination's queue. The first use of the destination
    /// subscribes to it.
    async fn temporary_queue(&mut self, destination: &str) -> Result<String> {
        let known = self
            .status
            .consumers
            .lock()
            .values()
            .find(|info| info.tag == destination)
            .map(|info| info.queue.clone());
        match known {
            Some(name) => Ok(name),
            None => {
                self.subscribe(&Frame::new("SUBSCRIBE").with("destination", destination))
                    .await
            }
        }
    }

    fn settlement(&self, frame: &Frame) -> Result<Settlement> {
        let id = frame
            .required("id")
            .or_else(|error| frame.get("message-id").ok_or(error))?;
        let found = parse_message_id(id)
            .and_then(|(number, at)| Some((self.subscriptions.get(&number)?, at)));
        let ((subscription, _), sequence) =
            found.ok_or_else(|| failure(format!("message '{id}' belongs to no subscription")))?;
        let outcome = match (frame.command.as_str(), frame.parsed("requeue")?) {
            ("ACK", _) => Outcome::Accept,
            (_, Some(false)) => Outcome::Reject,
            _ => Outcome::Fail,
        };
        Ok(Settlement {
            subscription: subscription.clone(),
            sequence,
            outcome,
        })
    }

    fn number_of(&self, id: &str) -> Option<u64> {
        let mut all = self.subscriptions.values();
        all.find(|(other, _)| other.id == id)
            .map(|(found, _)| found.number)
    }

    /// Returns the name of the queue for a durable subscription to a topic or an exchange, or
    /// `None` if the frame does not ask for one.
    fn durable_queue(&self, frame: &Frame, destination: &str) -> Result<Option<String>> {
        if let Some(name) = DURABLE_NAME_HEADERS
            .into_iter()
            .find_map(|header| frame.get(header))
        {
            return Ok(Some(subscription_queue(&self.client_id, name)));
        }
        if frame.parsed("durable")?.or(frame.parsed("persistent")?) != Some(true) {
            return Ok(None);
        }
        Ok(Some(match frame.get("x-queue-name") {
            Some(name) => name.to_owned(),
            None => subscription_queue(
                &self.client_id,
                &format!("{}{destination}", frame.required("id")?),
            ),
        }))
    }

    /// Finds or creates the queues that a subscription consumes. If a binding applies the selector,
    /// it is taken out of `selector`. Also returns the exchange that the client subscribes to.
    async fn open(
        &self,
        frame: &Frame,
        selector: &mut Option<Filter>,
    ) -> Result<(Vec<Arc<Queue>>, Option<String>)> {
        let (caller, destination) = (&self.caller, frame.required("destination")?);
        let all = Destination::parse_all(destination, caller)?;
        let is_exchange = |member: &Destination| matches!(member, Destination::Exchange { .. });
        if all.iter().any(is_exchange) && !all.iter().all(is_exchange) {
            return Err(mixed_consumer().into());
        }
        let (mut queues, mut exchange, mut keys) = (Vec::new(), String::new(), Vec::new());
        for member in all {
            match member {
                Destination::Queue(name) => queues.push(
                    caller
                        .ensure_destination(&declaration(frame, &name)?)
                        .await?,
                ),
                Destination::Temporary(_) => {
                    queues.push(caller.ensure_queue(&declaration(frame, "")?).await?)
                }
                Destination::ExistingQueue(name) => {
                    queues.push(caller.core.queue(&caller.client, &name).await?)
                }
                Destination::Exchange { name, key } => {
                    exchange = name;
                    keys.push(topic_key(&key));
                }
            }
        }
        if !keys.is_empty() {
            let (durable, selector) = (self.durable_queue(frame, destination)?, selector.take());
            let queue = durable.as_deref().or(frame.get("x-queue-name"));
            let mut declaration = declaration(frame, queue.unwrap_or_default())?;
            declaration.auto_delete = frame.parsed("auto-delete")?.unwrap_or(durable.is_none());
            let interest = Interest {
                exchange: &exchange,
                keys: &keys,
                selector: selector.as_ref(),
            };
            queues.push(caller.subscribe(&declaration, interest).await?);
        }
        Ok((queues, (!keys.is_empty()).then_some(exchange)))
    }

    /// Starts a subscription, and returns the name of its first queue.
    async fn subscribe(&mut self, frame: &Frame) -> Result<String> {
        let (id, terms) = (subscription_id(frame)?.to_owned(), Terms::of(frame)?);
        if self.number_of(&id).is_some() {
            return Err(failure(format!("subscription '{id}' exists already")));
        }
        if self.subscriptions.len() >= SUBSCRIPTIONS_MAX {
            return Err(failure(format!(
                "a connection may have at most {SUBSCRIPTIONS_MAX} subscriptions"
            )));
        }
        if frame.parsed("browser")? == Some(true) {
            return Err(failure("browsing is not supported over STOMP"));
        }
        let account = self.caller.client.account.clone();
        let bytes = SUBSCRIPTION_BYTES + id.len() + frame.required("destination")?.len();
        let memory = account.reserve(bytes).map_err(Error::from)?;
        let selector = frame.get("selector").filter(|sql| !sql.trim().is_empty());
        let mut selector = selector.map(Filter::parse).transpose()?;
        let (queues, exchange) = self.open(frame, &mut selector).await?;
        let (name, tag) = (
            queues[0].definition.name.clone(),
            frame.required("destination")?.to_owned(),
        );
        let options = ConsumerOptions {
            tag: tag.clone(),
            priority: frame.parsed("x-priority")?.unwrap_or(0),
            selector,
            owns_groups: true,
            exchange,
            stream_filter: stream_filter(frame)?,
            ..ConsumerOptions::default()
        };
        let offset = frame.get(STREAM_OFFSET).map(stream_offset);
        let subscriber = CompositeSubscriber::start(&self.caller, queues, options, offset).await?;
        self.next_number += 1;
        let info = ConsumerInfo {
            tag,
            queue: name.clone(),
            needs_acknowledgements: terms.mode != AckMode::Auto,
            prefetch: terms.prefetch,
            ..ConsumerInfo::default()
        };
        self.status.consumers.lock().insert(self.next_number, info);
        let subscription = Arc::new(Subscription::new((self.next_number, id), terms, subscriber));
        let delivering =
            (subscription.clone()).deliver(self.status.clone(), self.version, account.clone());
        let task = tokio::spawn(account.meter(Box::pin(delivering)).map(|()| drop(memory)));
        self.subscriptions
            .insert(self.next_number, (subscription, task));
        Ok(name)
    }

    async fn unsubscribe(&mut self, frame: &Frame) -> Result {
        let id = subscription_id(frame)?;
        let number = self.number_of(id);
        let info = number.and_then(|number| self.status.consumers.lock().remove(&number));
        let destination = info
            .as_ref()
            .map(|info| &*info.tag)
            .or(frame.get("destination"));
        let destination = destination.unwrap_or_default();
        let durable = self.durable_queue(frame, destination)?;
        if let Some(running) = number.and_then(|number| self.subscriptions.remove(&number)) {
            stop(running).await;
        } else if durable.is_none() {
            return Err(failure(format!("subscription '{id}' does not exist")));
        }
        let is_temporary = matches!(
            Destination::parse(destination),
            Ok(Destination::Temporary(_))
        );
        if let Some(queue) = durable.or(info.filter(|_| is_temporary).map(|info| info.queue)) {
            self.caller.delete_queue(&queue, true).await?;
        }
        Ok(())
    }

    /// Ends all subscriptions, which returns their unacknowledged messages to the queues.
    pub async fn close(&mut self) {
        self.subscriptions
            .values()
            .for_each(|(_, task)| task.abort());
        join_all(
            std::mem::take(&mut self.subscriptions)
                .into_values()
                .map(stop),
        )
        .await;
    }
}

async fn stop((subscription, task): (Arc<Subscription>, JoinHandle<()>)) {
    task.abort();
    let _ = task.await;
    subscription.subscriber.close().await;
}
