//! Direct reply-to, which passes replies to the requester's connection without storing them.
//!
//! The name that replaces [`PSEUDO_QUEUE`] contains the connection's id and a secret. Any client
//! that knows the name may reply.

use crate::budgets::Room;
use crate::codec::Properties;
use crate::context::{Event, Inbox};
use crate::properties::Content;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf as _, BufMut as _, Bytes};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tidelog_messaging::budget::Account;
use tidelog_messaging::catalog::{BrokerSessionId, ConnectionId};
use tidelog_messaging::{Messaging, table_bytes};
use tokio::sync::Semaphore;
use uuid::Uuid;

pub const PSEUDO_QUEUE: &str = "amq.rabbitmq.reply-to";
const PREFIX: &str = "amq.rabbitmq.reply-to.";
/// The maximum size of the replies that wait for one connection. Further replies are dropped.
const WAITING_BYTES_MAX: usize = 32 << 20;
const REPLY_OVERHEAD_BYTES: usize = 512;
const FOUND: &[u8] = &[1];

/// The address of a channel's consumer of direct replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Address {
    connection: ConnectionId,
    secret: u128,
}

impl Address {
    pub fn is_name(name: &str) -> bool {
        name.starts_with(PREFIX)
    }

    pub fn parse(name: &str) -> Option<Address> {
        let bytes = URL_SAFE_NO_PAD.decode(name.strip_prefix(PREFIX)?).ok()?;
        let mut bytes = bytes.as_slice();
        let address = Address {
            connection: ConnectionId {
                broker_session: BrokerSessionId(bytes.try_get_u64().ok()?),
                number: bytes.try_get_u64().ok()?,
            },
            secret: bytes.try_get_u128().ok()?,
        };
        bytes.is_empty().then_some(address)
    }

    pub fn name(self) -> String {
        let mut bytes = Vec::new();
        bytes.put_u64(self.connection.broker_session.0);
        bytes.put_u64(self.connection.number);
        bytes.put_u128(self.secret);
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Sends the reply, if there is one, to the requester's connection. Returns whether the
    /// requester still exists.
    pub async fn call(self, core: &dyn Messaging, reply: Option<&Content>) -> bool {
        let response = core.call(self.connection, self.request(reply)).await;
        matches!(response, Ok(Some(response)) if response == FOUND)
    }

    fn request(self, reply: Option<&Content>) -> Bytes {
        let mut request = Vec::new();
        request.put_u128(self.secret);
        if let Some(reply) = reply {
            request.put_u32(reply.body.len() as u32);
            request.put_slice(&reply.body);
            reply.properties.encode(&mut request);
        }
        request.into()
    }
}

/// The channels of a connection that consume replies.
pub struct Requesters {
    by_secret: Mutex<HashMap<u128, (Address, Inbox)>>,
    budget: Arc<Semaphore>,
    account: Account,
}

impl Requesters {
    pub fn new(account: Account) -> Requesters {
        Requesters {
            by_secret: Mutex::default(),
            budget: Arc::new(Semaphore::new(WAITING_BYTES_MAX)),
            account,
        }
    }

    pub fn add(&self, connection: ConnectionId, inbox: Inbox) -> Address {
        let secret = Uuid::new_v4().as_u128();
        let address = Address { connection, secret };
        self.by_secret.lock().insert(secret, (address, inbox));
        address
    }

    pub fn remove(&self, address: Address) {
        self.by_secret.lock().remove(&address.secret);
    }

    /// Responds to [`Address::call`].
    pub fn respond(&self, request: Bytes) -> Bytes {
        match self.deliver(request) {
            Some(()) => Bytes::from_static(FOUND),
            None => Bytes::new(),
        }
    }

    fn deliver(&self, mut request: Bytes) -> Option<()> {
        let secret = request.try_get_u128().ok()?;
        let (address, inbox) = self.by_secret.lock().get(&secret)?.clone();
        if request.is_empty() {
            return Some(());
        }
        let bytes = u32::try_from(request.len() + REPLY_OVERHEAD_BYTES).ok()?;
        let permit = self.budget.clone().try_acquire_many_owned(bytes).ok()?;
        let body_bytes = request.try_get_u32().ok()? as usize;
        let reply = Content {
            exchange: String::new(),
            routing_key: address.name(),
            properties: Properties::decode(request.get(body_bytes..)?).ok()?,
            body: request.slice(..body_bytes),
        };
        let header_bytes = reply.properties.headers.as_ref().map_or(0, table_bytes);
        let mut charge = self.account.charge();
        charge
            .try_resize_response(bytes as usize + header_bytes)
            .ok()?;
        let room = Room {
            _permit: permit,
            _charge: Arc::new(charge),
        };
        inbox.send(Event::Reply(Box::new(reply), room)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;

    #[test]
    fn a_reply_needs_the_secret_and_room() {
        let (inbox, mut events) = mpsc::unbounded_channel();
        let (broker_session, number) = (BrokerSessionId(7), 9);
        let requesters = Requesters::new(Account::default());
        let address = requesters.add(
            ConnectionId {
                broker_session,
                number,
            },
            inbox,
        );
        assert_eq!(Address::parse(&address.name()), Some(address));
        assert_eq!(Address::parse("amq.rabbitmq.reply-to.AAAA"), None);
        let reply = Content {
            routing_key: address.name(),
            body: vec![1; WAITING_BYTES_MAX / 2].into(),
            ..Content::default()
        };
        let is_found = |to: Address, reply| requesters.respond(to.request(reply)) == FOUND;
        let secret = address.secret ^ 1;
        assert!(!is_found(Address { secret, ..address }, Some(&reply)));
        assert!(is_found(address, Some(&reply)));
        assert!(!is_found(address, Some(&reply)), "the budget is used up");
        assert!(matches!(events.try_recv(), Ok(Event::Reply(got, _)) if *got == reply));
        assert!(is_found(address, None) && events.try_recv().is_err());
        requesters.remove(address);
        assert!(!is_found(address, None));
    }
}
