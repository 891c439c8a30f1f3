//! Receives the client's messages, and confirms them after their commit.

use super::Connection;
use super::attach::Role;
use super::memory::UNCHARGED_BYTES;
use super::requests::Service;
use crate::codec::Item;
use crate::codec::descriptor::{ACCEPTED, REJECTED, RELEASED, TRANSACTIONAL_STATE};
use crate::error::{DECODE_ERROR, Fault, INVALID_FIELD, NOT_IMPLEMENTED, Result, fault};
use crate::message::{PARTITION_KEY, Sections};
use crate::node::Target;
use bytes::Bytes;
use futures_util::future::ready;
use futures_util::{FutureExt as _, StreamExt as _};
use std::sync::Arc;
use tidelog_messaging::budget::{Account, Charge};

/// The maximum total size of all sections of a message.
pub const MESSAGE_BYTES_MAX: usize = tidelog_messaging::MESSAGE_BYTES_MAX;
/// The maximum total size of the incomplete messages of all links.
const PARTIAL_BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;
const CREDIT: u32 = 2000;
/// The code of Azure's message format for batches, in which each data section is a message.
const BATCH_FORMAT: u32 = 0x8001_3700;
/// The maximum size of a batch, which is about twice what the broker announces to Azure's clients.
const BATCH_BYTES_MAX: usize = 2 << 20;
/// The size up to which a batch is decoded in the connection's task. A larger batch is decoded on a
/// worker.
const INLINE_BYTES_MAX: usize = 64 << 10;

#[derive(Clone)]
pub enum Sink {
    Target(Arc<dyn Target>),
    Coordinator,
    Service(Service),
}

/// An incoming delivery, with the state and the bytes that its frames have carried so far.
struct Delivery {
    id: u32,
    format: u32,
    is_settled: bool,
    state: Item,
    state_bytes: usize,
    bytes: Vec<u8>,
}

pub struct Receiver {
    pub sink: Sink,
    pub delivery_count: u32,
    pub credit: u32,
    partial: Option<Delivery>,
}

pub struct Confirmation {
    channel: u16,
    /// The delivery id, or `None` if the client has settled the delivery itself.
    id: Option<u32>,
    state: Result<Item>,
}

pub fn accepted() -> Item {
    Item::composite(ACCEPTED, Vec::new())
}

impl Receiver {
    pub fn new(sink: Sink, delivery_count: u32) -> Receiver {
        Receiver {
            sink,
            delivery_count,
            credit: 0,
            partial: None,
        }
    }

    pub fn partial_bytes(&self) -> usize {
        self.partial
            .as_ref()
            .map_or(0, |partial| partial.bytes.len() + partial.state_bytes)
    }

    /// Adds a `transfer` frame to the current delivery. After its last frame, returns the delivery
    /// with its payload.
    fn assemble(&mut self, transfer: &Item, payload: Bytes) -> Result<Option<(Delivery, Bytes)>> {
        let mut delivery = match (self.partial.take(), transfer.at(1).uint()) {
            (Some(partial), _) => partial,
            (None, None) => return Err(fault(INVALID_FIELD, "the transfer has no delivery id")),
            (None, Some(id)) => {
                (self.delivery_count, self.credit) = (
                    self.delivery_count.wrapping_add(1),
                    self.credit.saturating_sub(1),
                );
                Delivery {
                    id,
                    format: transfer.at(3).uint().unwrap_or(0),
                    is_settled: false,
                    state: Item::Null,
                    state_bytes: 0,
                    bytes: Vec::new(),
                }
            }
        };
        let (has_more, is_aborted) = (transfer.at(5).is_true(), transfer.at(9).is_true());
        delivery.is_settled |= transfer.at(4).is_true();
        if delivery.state.is_null() && !transfer.at(7).is_null() {
            delivery.state = transfer.at(7).clone();
            delivery.state_bytes = delivery.state.detach() + delivery.state.memory_bytes();
        }
        if is_aborted || (!has_more && delivery.bytes.is_empty()) {
            return Ok((!is_aborted).then_some((delivery, payload)));
        }
        let bytes = &mut delivery.bytes;
        if bytes.capacity() - bytes.len() < payload.len() {
            bytes.reserve_exact(payload.len() + bytes.len() / 2);
        }
        bytes.extend_from_slice(&payload);
        if has_more {
            self.partial = Some(delivery);
            return Ok(None);
        }
        let payload = std::mem::take(&mut delivery.bytes).into();
        Ok(Some((delivery, payload)))
    }
}

fn messages(format: u32, payload: &Bytes) -> Result<Vec<Sections>> {
    let outer = Sections::decode(payload)?;
    let inner = |item: &Item| {
        let mut sections = Sections::decode(
            item.bytes()
                .ok_or_else(|| fault(DECODE_ERROR, "a batch must consist of data sections"))?,
        )?;
        let key = outer
            .annotations
            .get(PARTITION_KEY)
            .text()
            .filter(|key| key.len() <= 512);
        if let (Some(key), None) = (key, sections.annotations.find(PARTITION_KEY)) {
            sections.annotate(PARTITION_KEY, key.into());
        }
        Ok(sections)
    };
    match format {
        0 => Ok(vec![outer]),
        BATCH_FORMAT if payload.len() > BATCH_BYTES_MAX => Err(fault(
            "amqp:link:message-size-exceeded",
            "a batch may have at most 2 MiB",
        )),
        BATCH_FORMAT => outer.values()?.iter().map(inner).collect(),
        _ => Err(fault(
            NOT_IMPLEMENTED,
            format!("unknown message format {format:#x}"),
        )),
    }
}

/// Decodes the messages of a delivery, and charges the memory that the decoded messages take.
async fn charged_messages(
    account: &Account,
    format: u32,
    payload: &Bytes,
) -> Result<(Vec<Sections>, Option<Charge>)> {
    let size_of = |all: &Vec<Sections>| all.iter().map(Sections::memory_bytes).sum::<usize>();
    if format != BATCH_FORMAT || payload.len() <= INLINE_BYTES_MAX {
        let all = messages(format, payload)?;
        let bytes = size_of(&all);
        if bytes <= UNCHARGED_BYTES {
            return Ok((all, None));
        }
        let mut charge = account.charge();
        if charge.resize_if_free(bytes) {
            return Ok((all, Some(charge)));
        }
    }
    let mut charge = account.charge();
    let decode = || account.work(move || messages(format, payload));
    let all = Box::pin(charge.read(decode, size_of)).await?;
    Ok((all, Some(charge)))
}

impl Connection {
    /// Renews a link's credit once half of it is used. The credit never holds a publisher back,
    /// because the broker slows a publisher by pausing its reads.
    pub(super) fn grant_credit(&mut self, serial: u64) {
        if let Some(link) = self.links.get_mut(&serial)
            && let Role::Receiver(receiver) = &mut link.role
            && receiver.credit <= CREDIT / 2
            && receiver.partial.is_none()
        {
            receiver.credit = CREDIT;
            self.sessions[&link.channel]
                .send_flow(Some([link.handle, receiver.delivery_count, CREDIT]), false);
        }
    }

    pub(super) async fn on_transfer(
        &mut self,
        serial: u64,
        transfer: &Item,
        payload: Bytes,
    ) -> Result {
        let Some(link) = self.links.get_mut(&serial) else {
            return Ok(());
        };
        let channel = link.channel;
        if let Some(session) = self.sessions.get_mut(&channel) {
            session.next_incoming_id = session.next_incoming_id.wrapping_add(1);
        }
        let Role::Receiver(receiver) = &mut link.role else {
            return Ok(());
        };
        if receiver.partial_bytes() + payload.len() > MESSAGE_BYTES_MAX
            || self.partial_bytes > PARTIAL_BYTES_MAX
        {
            let reason = format!("a message may have at most {MESSAGE_BYTES_MAX} bytes");
            self.detach(
                serial,
                true,
                Some(fault("amqp:link:message-size-exceeded", reason)),
            )
            .await;
            return Ok(());
        }
        self.partial_bytes -= receiver.partial_bytes();
        let (complete, sink) = (receiver.assemble(transfer, payload)?, receiver.sink.clone());
        self.partial_bytes += receiver.partial_bytes();
        self.grant_credit(serial);
        let Some((delivery, payload)) = complete else {
            return Ok(());
        };
        let id = (!delivery.is_settled).then_some(delivery.id);
        let state = match sink {
            Sink::Coordinator => self.transactions.control(serial, &payload).boxed().await,
            Sink::Service(service) => {
                let transaction = (delivery.state.code() == Some(TRANSACTIONAL_STATE))
                    .then(|| delivery.state.at(0));
                // The request is confirmed first, because clients expect the confirmation before
                // the response.
                self.confirm(Confirmation {
                    channel,
                    id,
                    state: Ok(accepted()),
                })?;
                return self
                    .on_request(channel, service, (&payload, transaction))
                    .boxed()
                    .await;
            }
            Sink::Target(target) if delivery.state.code() == Some(TRANSACTIONAL_STATE) => {
                let transaction = delivery.state.at(0).clone();
                let buffered = self
                    .buffer(&transaction, target, (delivery.format, &payload))
                    .boxed()
                    .await;
                buffered
                    .map(|()| Item::composite(TRANSACTIONAL_STATE, vec![transaction, accepted()]))
            }
            Sink::Target(target) => {
                let account = self.login.account();
                let published = async {
                    let (all, _charge) =
                        charged_messages(account, delivery.format, &payload).await?;
                    target.publish(all).await
                };
                match published.await {
                    Ok(commit) => {
                        let state = |is_routed| {
                            Item::composite(if is_routed { ACCEPTED } else { RELEASED }, Vec::new())
                        };
                        let confirmation = commit.map(move |result| Confirmation {
                            channel,
                            id,
                            state: result.map(state),
                        });
                        self.commits.push_back(confirmation.boxed());
                        return Ok(());
                    }
                    Err(fault) => Err(fault),
                }
            }
        };
        self.commits
            .push_back(ready(Confirmation { channel, id, state }).boxed());
        Ok(())
    }

    /// Adds a message, or each message of a batch, to a transaction.
    async fn buffer(
        &mut self,
        transaction: &Item,
        target: Arc<dyn Target>,
        (format, payload): (u32, &Bytes),
    ) -> Result {
        if format == 0 {
            return self.transactions.publish(transaction, target, payload);
        }
        let decoded = charged_messages(self.login.account(), format, payload).await;
        let (all, _charge) =
            decoded.inspect_err(|fault| self.transactions.refuse(transaction, fault))?;
        all.iter().try_for_each(|sections| {
            self.transactions
                .publish(transaction, target.clone(), &sections.encode())
        })
    }

    pub(super) fn rejected(&self, fault: Fault) -> Item {
        Item::composite(REJECTED, vec![self.error(Some(fault))])
    }

    /// Sends this confirmation and the others that are ready, in as few frames as possible. If a
    /// message fails that the client sent settled, the connection ends, because nothing else can
    /// report the failure.
    pub(super) fn confirm(&mut self, first: Confirmation) -> Result {
        let mut all = vec![first];
        all.extend(std::iter::from_fn(|| self.commits.next().now_or_never()?));
        let follows = |a: &Confirmation, b: &Confirmation| {
            a.channel == b.channel
                && a.id.map(|id| u64::from(id) + 1) == b.id.map(u64::from)
                && a.state == b.state
        };
        for run in all.chunk_by(follows) {
            let (first, state) = (&run[0], run[0].state.clone());
            match first.id.zip(run[run.len() - 1].id) {
                Some(ids) => self.channel(first.channel).settle(
                    true,
                    ids,
                    state.unwrap_or_else(|fault| self.rejected(fault)),
                ),
                None => drop(state?),
            }
        }
        Ok(())
    }

    pub(super) async fn confirm_all(&mut self) -> Result {
        while let Some(first) = self.commits.next().await {
            self.confirm(first)?;
        }
        Ok(())
    }
}
