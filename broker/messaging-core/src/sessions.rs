//! Implements [`Sessions`]: passes each call to the leader of the partition that has the key.

use super::Core;
use super::leases::{Selection, millis, rotated};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{QueueCall, SessionAction, SessionCall};
use tidelog_broker_queues::partitions_of;
use tidelog_messaging::catalog::Use;
use tidelog_messaging::{
    Client, Error, Message, ReceiveOptions, Received, Result, SESSION_KEY_BYTES_MAX,
    SESSION_STATE_BYTES_MAX, SessionChange, SessionLock, Sessions,
};
use uuid::Uuid;

fn call(action: SessionAction, lock: u64, value: Option<Bytes>, duration: Duration) -> QueueCall {
    QueueCall::Session(SessionCall {
        action: action.into(),
        lock,
        value,
        lock_ms: millis(duration),
    })
}

fn check_size(what: &str, value: &[u8], max: usize) -> Result<()> {
    let reason = || format!("the {what} of a session may have at most {max} bytes");
    (value.len() <= max)
        .then_some(())
        .ok_or_else(|| Error::Invalid(reason()))
}

impl Sessions for Core {
    fn lock_session<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        key: Option<Bytes>,
        duration: Duration,
    ) -> BoxFuture<'a, Result<Option<SessionLock>>> {
        Box::pin(async move {
            check_size(
                "key",
                key.as_deref().unwrap_or_default(),
                SESSION_KEY_BYTES_MAX,
            )?;
            let (queue, random) = (
                self.consumable_queue(client, queue, Use::Consume).await?.0,
                Uuid::new_v4(),
            );
            // The variant bits of the UUID ensure that the id is not 0, which means no lock.
            let (_, id) = random.as_u64_pair();
            let call = call(SessionAction::Lock, id, key.clone(), duration);
            let partitions = match key {
                Some(_) => vec![self.choose_partition(
                    &queue,
                    &Message {
                        key,
                        ..Message::default()
                    },
                )],
                None => rotated(
                    partitions_of(&self.broker.cluster.metadata.load(), &queue),
                    random,
                ),
            };
            for partition in partitions {
                let mut reply = self.request(&queue, partition, call.clone()).await?;
                if let Some(key) = reply.values.pop() {
                    return Ok(Some(SessionLock { key, partition, id }));
                }
            }
            Ok(None)
        })
    }

    fn change_session<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        lock: &'a SessionLock,
        change: SessionChange,
    ) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            let (action, state, duration) = match change {
                SessionChange::None => (SessionAction::Read, None, Duration::ZERO),
                SessionChange::Renew(duration) => (SessionAction::Renew, None, duration),
                SessionChange::Unlock => (SessionAction::Unlock, None, Duration::ZERO),
                SessionChange::SetState(state) => {
                    check_size("state", &state, SESSION_STATE_BYTES_MAX)?;
                    (SessionAction::SetState, Some(state), Duration::ZERO)
                }
            };
            let queue = self.consumable_queue(client, queue, Use::Consume).await?.0;
            let call = call(action, lock.id, state, duration);
            let mut reply = self.request(&queue, lock.partition, call).await?;
            Ok(reply.values.pop().unwrap_or_default())
        })
    }

    fn receive_in_session<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        lock: &'a SessionLock,
        options: ReceiveOptions,
    ) -> BoxFuture<'a, Result<Received>> {
        let selection = Selection {
            partition: lock.partition,
            session: lock.id,
            deferred: Vec::new(),
        };
        Box::pin(self.receive_timed(client, queue, options, Some(selection)))
    }

    fn sessions<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        Box::pin(async move {
            let (queue, mut keys) = (
                self.consumable_queue(client, queue, Use::Consume).await?.0,
                BTreeSet::new(),
            );
            let partitions = partitions_of(&self.broker.cluster.metadata.load(), &queue);
            for partition in partitions {
                let call = call(SessionAction::List, 0, None, Duration::ZERO);
                keys.extend(self.request(&queue, partition, call).await?.values);
            }
            Ok(Vec::from_iter(keys))
        })
    }
}
