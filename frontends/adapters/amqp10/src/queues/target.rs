//! Publishes to a queue, a topic or an exchange, or to the address in each message.

use super::address::{Address, create_dynamic, declaration, is_topic};
use crate::codec::Item;
use crate::error::{INVALID_FIELD, NOT_IMPLEMENTED, Result, fault};
use crate::message::{Sections, TO, to_message};
use crate::node::{Attach, Commit, DYNAMIC, Enlisted, Peer, TARGET_CAPABILITIES, Target, throttle};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_amqp_base::destination::{Caller, TOPIC_EXCHANGE};
use tidelog_messaging::{Error, Message, TransactionalMessage, extension};
use tidelog_values::clock::now_ms;

/// The annotation that says which kind of destination `to` names: 0 is a queue, 1 is a topic, and 2
/// and 3 are temporary ones.
const JMS_DESTINATION_KIND: &str = "x-opt-jms-dest";

struct Publisher {
    peer: Peer,
    /// The members of the destination, or `None` for the anonymous relay.
    addresses: Option<Vec<Address>>,
    dynamic_queue: Option<String>,
}

pub async fn open(peer: &Peer, attach: &mut Attach) -> Result<Arc<dyn Target>> {
    let (caller, is_topic) = (
        &peer.caller,
        is_topic(attach.terminus.at(TARGET_CAPABILITIES)),
    );
    let dynamic_queue = match attach.terminus.at(DYNAMIC).is_true() {
        true => create_dynamic(caller, attach, is_topic).await?,
        false => None,
    };
    let addresses = attach
        .address()
        .map(|text| Address::parse_all(text, is_topic, caller))
        .transpose()?;
    for address in addresses.iter().flatten() {
        prepare(caller, address).await?;
    }
    Ok(Arc::new(Publisher {
        peer: peer.clone(),
        addresses,
        dynamic_queue,
    }))
}

/// Checks that the destination exists, or creates it.
async fn prepare(caller: &Caller, address: &Address) -> Result {
    let Caller { core, client } = caller;
    let found = match address {
        Address::Queue(name) | Address::ExistingQueue(name) => {
            core.queue(client, name).await.map(drop)
        }
        Address::Exchange { name, .. } => core.exchange(client, name).await.map(drop),
        Address::Topic(_) => Ok(()),
    };
    match (found, address) {
        (Err(Error::NotFound { .. }), Address::Queue(name)) if !name.is_empty() => {
            drop(caller.ensure_destination(&declaration(name)).await?)
        }
        // A locked queue is not an error, because any client may send to the temporary queue of
        // another.
        (Err(Error::Locked(_)), _) => {}
        (found, _) => found?,
    }
    Ok(())
}

/// Changes the copy of a message for one member of a composite destination, so that it names that
/// member as its destination.
fn name_member(sections: &mut Sections, member: &Address) {
    if let Address::Queue(name) | Address::Topic(name) = member
        && !sections.properties.is_null()
    {
        sections.properties.set(TO, name.clone().into());
        let is_topic = matches!(member, Address::Topic(_));
        sections.annotate(JMS_DESTINATION_KIND, Item::I8(is_topic.into()));
    }
}

impl Publisher {
    async fn relay_addresses(&self, sections: &Sections) -> Result<Vec<Address>> {
        let to = sections.properties.at(TO).text();
        let to = to.ok_or_else(|| {
            fault(
                INVALID_FIELD,
                "neither the link nor the message has an address",
            )
        })?;
        let is_topic = matches!(
            sections.annotations.get(JMS_DESTINATION_KIND).integer(),
            Some(1 | 3)
        );
        let addresses = Address::parse_all(to, is_topic, &self.peer.caller)?;
        for address in addresses
            .iter()
            .filter(|address| matches!(address, Address::Queue(_)))
        {
            prepare(&self.peer.caller, address).await?;
        }
        Ok(addresses)
    }

    /// Returns the message once for each member of its destination.
    async fn addressed(&self, sections: Sections) -> Result<Vec<TransactionalMessage>> {
        let addresses = match &self.addresses {
            Some(addresses) => addresses.clone(),
            None => Box::pin(self.relay_addresses(&sections)).await?,
        };
        let is_composite = addresses.len() > 1;
        let copies = std::iter::repeat_n(sections, addresses.len()).zip(addresses);
        let address_copy = |(mut sections, address): (Sections, Address)| {
            if is_composite {
                name_member(&mut sections, &address);
            }
            let message = to_message(sections, &self.peer.caller.client.user, now_ms())?;
            Ok(self.addressed_to(message, address))
        };
        copies.map(address_copy).collect()
    }

    fn addressed_to(&self, mut message: Message, address: Address) -> TransactionalMessage {
        let is_topic = matches!(address, Address::Topic(_));
        let (exchange, key) = match address {
            Address::Queue(name) | Address::ExistingQueue(name) => (String::new(), name),
            Address::Exchange { name, key } => (name, key),
            Address::Topic(key) => {
                message.extensions.push((
                    extension::ORIGIN.to_owned(),
                    self.peer.container.to_string().into(),
                ));
                (TOPIC_EXCHANGE.to_owned(), key)
            }
        };
        let is_reply = exchange.is_empty() && key.starts_with("amq.gen-");
        (message.exchange, message.routing_key) = (Some(exchange), Some(key));
        TransactionalMessage {
            message,
            targets: None,
            // A message for a topic needs no subscriber. A reply needs no route either, because its
            // requester may already have left.
            needs_route: !is_topic && !is_reply,
        }
    }
}

impl Target for Publisher {
    fn publish(&self, mut messages: Vec<Sections>) -> BoxFuture<'_, Result<Commit>> {
        Box::pin(async move {
            let sections = messages.pop().filter(|_| messages.is_empty());
            let sections = sections
                .ok_or_else(|| fault(NOT_IMPLEMENTED, "only Azure's addresses accept batches"))?;
            let Caller { core, client } = &self.peer.caller;
            let (mut commits, mut is_accepted) = (Vec::new(), true);
            for copy in self.addressed(sections).await? {
                let publication = core.publish(client, copy.message, &[]).await?;
                throttle(publication.throttle).await;
                is_accepted &= publication.is_routed || !copy.needs_route;
                commits.push(publication.committed);
            }
            Ok(Box::pin(async move {
                for committed in commits {
                    committed.await?;
                }
                Ok(is_accepted)
            }) as Commit)
        })
    }

    fn enlist(&self, sections: Sections) -> BoxFuture<'_, Result<Option<Enlisted<'_>>>> {
        Box::pin(async move { Ok(Some((&self.peer.caller, self.addressed(sections).await?))) })
    }

    fn close(&self) -> BoxFuture<'_, Result> {
        Box::pin(async move {
            if let Some(name) = &self.dynamic_queue {
                self.peer.caller.delete_queue(name, false).await?;
            }
            Ok(())
        })
    }
}
