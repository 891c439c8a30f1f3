//! Local transactions (part 4), whose operations are buffered until the commit.
//!
//! A commit checks the message locks of Service Bus, publishes all messages or none, and settles
//! afterwards. A failure may therefore redeliver a message, but loses none.

use super::incoming::accepted;
use crate::codec::Item;
use crate::codec::descriptor::{DECLARE, DECLARED, DISCHARGE};
use crate::error::{Fault, LIMIT_EXCEEDED, NOT_FOUND, NOT_IMPLEMENTED, Result, fault};
use crate::message::Sections;
use crate::node::{Receipt, Settlement, Source, Target, throttle};
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_messaging::budget::{Account, Charge};
use tidelog_messaging::{MESSAGE_BYTES_MAX, table_bytes};

/// The maximum total size of the open transactions of a connection.
const BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;
/// The size that a transaction, a message and a settlement each count in addition to any payload.
const ENTRY_BYTES: usize = 128;

#[derive(Default)]
struct Transaction {
    /// The serial number of the link that declared the transaction.
    coordinator: u64,
    messages: Vec<(Arc<dyn Target>, Bytes)>,
    settlements: Vec<(Arc<dyn Source>, Vec<Receipt>, Settlement)>,
    bytes: usize,
    /// The reason for which one of the transaction's messages was rejected. The transaction can
    /// then only be rolled back.
    refusal: Option<Fault>,
}

pub struct Transactions {
    open: BTreeMap<u64, Transaction>,
    next_id: u64,
    memory: Charge,
}

fn number(id: &Item) -> Option<u64> {
    Some(u64::from_be_bytes(id.bytes()?[..].try_into().ok()?))
}

fn unknown() -> Fault {
    fault("amqp:transaction:unknown-id", "the transaction is not open")
}

fn grow(memory: &mut Charge, bytes: usize) -> Result {
    let reason = match memory.bytes() + bytes {
        bytes if bytes > BYTES_MAX => {
            format!("the connection's transactions exceed {BYTES_MAX} bytes")
        }
        bytes => match memory.try_resize(bytes) {
            Ok(()) => return Ok(()),
            Err(error) => error.to_string(),
        },
    };
    Err(fault(LIMIT_EXCEEDED, reason + ": commit more often"))
}

impl Transaction {
    async fn publish(&mut self) -> Result {
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone());
        }
        for (source, receipts, how) in &self.settlements {
            source.prepare(receipts, how).await?;
        }
        let (mut caller, mut together, mut others) = (None, Vec::new(), Vec::new());
        for (target, payload) in &mut self.messages {
            // Each payload is freed as soon as it is converted.
            let (target, payload) = (&*target, std::mem::take(payload));
            match target.enlist(Sections::decode(&payload)?).await? {
                Some((by, message)) => {
                    caller = Some(by);
                    together.extend(message);
                }
                None => others.push((target, payload)),
            }
        }
        if let Some(caller) = caller {
            let committed = caller
                .core
                .publish_together(&caller.client, together)
                .await?;
            throttle(committed.throttle).await;
        }
        // The remaining messages are published separately, because an event hub has no
        // transactions.
        let mut commits = Vec::new();
        for (target, payload) in others {
            commits.push(target.publish(vec![Sections::decode(&payload)?]).await?);
        }
        for commit in commits {
            if !commit.await? {
                return Err(fault(
                    NOT_FOUND,
                    "a message of the transaction has no route",
                ));
            }
        }
        Ok(())
    }

    async fn settle(self, is_committed: bool) -> Result {
        let mut all = Vec::new();
        for (source, receipts, how) in self.settlements {
            if is_committed {
                all.push(source.settle(receipts, &how));
            } else if !source.keeps_locks_after_rollback() {
                all.push(source.settle(receipts, &Settlement::FAIL));
            }
        }
        // All settlements are awaited together, because some sources begin to settle only when they
        // are polled, and a failure must not skip the others.
        for refusals in join_all(all).await {
            if let Some((_, refusal)) = refusals?.pop() {
                return Err(refusal);
            }
        }
        Ok(())
    }
}

impl Transactions {
    pub fn new(account: &Account) -> Transactions {
        Transactions {
            open: BTreeMap::new(),
            next_id: 0,
            memory: account.transaction(),
        }
    }

    fn reserve(&mut self, id: &Item, bytes: usize) -> Result<&mut Transaction> {
        let transaction = number(id)
            .and_then(|id| self.open.get_mut(&id))
            .ok_or_else(unknown)?;
        grow(&mut self.memory, bytes).inspect_err(|f| transaction.refusal = Some(f.clone()))?;
        transaction.bytes += bytes;
        Ok(transaction)
    }

    pub fn publish(&mut self, id: &Item, target: Arc<dyn Target>, payload: &[u8]) -> Result {
        let transaction = self.reserve(id, ENTRY_BYTES + payload.len())?;
        transaction
            .messages
            .push((target, Bytes::copy_from_slice(payload)));
        Ok(())
    }

    /// Marks the transaction as failed, because one of its operations was rejected.
    pub fn refuse(&mut self, id: &Item, refusal: &Fault) {
        if let Some(transaction) = number(id).and_then(|id| self.open.get_mut(&id)) {
            transaction.refusal = Some(refusal.clone());
        }
    }

    pub fn settle(
        &mut self,
        id: &Item,
        source: Arc<dyn Source>,
        (receipts, how): (Vec<Receipt>, Settlement),
    ) -> Result {
        let annotation_bytes = match &how {
            Settlement::Reject(annotations) | Settlement::Modify { annotations, .. } => {
                table_bytes(annotations)
            }
            _ => 0,
        };
        self.reserve(id, ENTRY_BYTES * receipts.len() + annotation_bytes)?
            .settlements
            .push((source, receipts, how));
        Ok(())
    }

    /// Returns the deliveries of `source` that open transactions would settle.
    pub fn receipts_of(&self, source: &Arc<dyn Source>) -> Vec<Receipt> {
        let all = self.open.values().flat_map(|open| &open.settlements);
        let own = all.filter(|(other, ..)| Arc::ptr_eq(other, source));
        own.flat_map(|(_, receipts, _)| receipts).copied().collect()
    }

    /// Executes a message to the coordinator, and returns its outcome.
    pub async fn control(&mut self, coordinator: u64, payload: &Bytes) -> Result<Item> {
        let command = Sections::decode(payload)?.value()?;
        match command.code() {
            Some(DECLARE) if command.at(0).is_null() => {
                grow(&mut self.memory, ENTRY_BYTES)?;
                self.next_id += 1;
                self.open.insert(
                    self.next_id,
                    Transaction {
                        coordinator,
                        bytes: ENTRY_BYTES,
                        ..Transaction::default()
                    },
                );
                Ok(Item::composite(
                    DECLARED,
                    vec![Item::Binary(self.next_id.to_be_bytes().to_vec().into())],
                ))
            }
            Some(DISCHARGE) => self
                .discharge(command.at(0), !command.at(1).is_true())
                .await
                .map(|()| accepted()),
            _ => Err(fault(
                NOT_IMPLEMENTED,
                "only local transactions are supported",
            )),
        }
    }

    async fn discharge(&mut self, id: &Item, commits: bool) -> Result {
        let mut transaction = number(id)
            .and_then(|id| self.open.remove(&id))
            .ok_or_else(unknown)?;
        let published = if commits {
            transaction.publish().await
        } else {
            Ok(())
        };
        self.memory.set(self.memory.bytes() - transaction.bytes);
        let settled = transaction.settle(commits && published.is_ok()).await;
        published.map_err(|cause| fault("amqp:transaction:rollback", cause.description))?;
        // A rollback ignores a failed settlement, because a source that has been closed has already
        // returned its messages.
        if commits { settled } else { Ok(()) }
    }

    pub async fn roll_back_all(&mut self, coordinator: u64) {
        let ended = Vec::from_iter(
            self.open
                .extract_if(.., |_, open| open.coordinator == coordinator),
        );
        for (_, transaction) in ended {
            self.memory.set(self.memory.bytes() - transaction.bytes);
            let _ = transaction.settle(false).await;
        }
    }
}
