//! Attaches links to their nodes, and detaches them.

use super::handshake::CAPABILITIES;
use super::incoming::{MESSAGE_BYTES_MAX, Receiver, Sink};
use super::outgoing::Sender;
use super::requests::Service;
use super::{Connection, Event};
use crate::azure::{self, path_of};
use crate::codec::Item;
use crate::codec::descriptor::{ATTACH, COORDINATOR, DETACH, SOURCE, TARGET};
use crate::error::{
    Fault, INTERNAL_ERROR, INVALID_FIELD, LIMIT_EXCEEDED, NOT_IMPLEMENTED, Result, UNAUTHORIZED,
    fault,
};
use crate::node::{ADDRESS, Attach, Peer, Source};
use crate::queues;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_messaging::ConsumerInfo;
use tidelog_messaging::budget::Charge;
use tidelog_values::clock::now_ms;

const LINKS_MAX: usize = 1024;
/// The estimated memory of an idle link, without its consumer and the fields that it keeps of
/// `attach`.
const LINK_BYTES: usize = 1 << 10;
/// The maximum length of a link's name, and of an address.
const NAME_BYTES_MAX: usize = 2048;
/// The maximum message size that the broker announces to Azure's clients, which fill a batch up to
/// it. An event of this size still fits a topic's default limit with its headers.
const AZURE_MESSAGE_BYTES: usize = 1016 << 10;
// These constants are the positions of the fields of `attach`.
const SENDER_SETTLE_MODE: usize = 3;
const SOURCE_FIELD: usize = 5;
const TARGET_FIELD: usize = 6;
const PROPERTIES_FIELD: usize = 13;

/// The broker's role on a link.
pub enum Role {
    Sender(Box<Sender>),
    Receiver(Box<Receiver>),
    /// The link has no node. Its handle stays in use until the client detaches it.
    Detached,
}

pub struct Link {
    pub channel: u16,
    pub handle: u32,
    pub role: Role,
    /// The broker's `attach` without its terminus, which is kept until it is sent.
    pub response: Option<Vec<Item>>,
    /// The path of the entity that a token must cover for as long as the link is attached.
    scope: Option<String>,
    _memory: Charge,
}

impl Connection {
    /// Returns the authenticated client, if its tokens cover the path or it needs no token.
    pub(super) fn peer_for(&self, path: &str) -> Result<Peer> {
        let (peer, _) = self
            .peer
            .as_ref()
            .ok_or_else(|| fault(UNAUTHORIZED, "this listener needs a password or a token"))?;
        if self.opened.user.is_none() {
            self.grants.check(path, now_ms())?;
        }
        Ok(peer.clone())
    }

    fn response_to(&self, request: &Item, is_sender: bool) -> Vec<Item> {
        let mut fields = Vec::from_iter((0..=TARGET_FIELD).map(|at| request.at(at).clone()));
        fields[2] = (!is_sender).into();
        let (own, other, code) = match is_sender {
            true => (SOURCE_FIELD, TARGET_FIELD, TARGET),
            false => (TARGET_FIELD, SOURCE_FIELD, SOURCE),
        };
        fields[own] = Item::Null;
        if fields[other].items().is_empty() {
            fields[other] = Item::composite(code, vec![Item::Null]);
        }
        let bytes = if self.is_azure {
            AZURE_MESSAGE_BYTES
        } else {
            MESSAGE_BYTES_MAX
        };
        let offered: Vec<_> = CAPABILITIES
            .iter()
            .copied()
            .filter(|name| request.at(12).contains(name))
            .collect();
        let offered = (!offered.is_empty()).then(|| Item::symbols(&offered));
        fields.extend([
            Item::Null,
            false.into(),
            is_sender.then_some(0).into(),
            Item::U64(bytes as u64),
            offered.into(),
            Item::Null,
            Item::Null,
        ]);
        fields
    }

    pub(super) async fn attach(&mut self, channel: u16, mut request: Item) -> Result {
        let bytes = LINK_BYTES + request.detach() + request.memory_bytes();
        let (memory, request) = (self.login.account().reserve(bytes)?, &request);
        let (is_sender, serial) = (request.at(2).is_true(), self.next_serial);
        self.next_serial += 1;
        let attach = Attach {
            serial,
            name: request.at(0).text().unwrap_or_default().to_owned(),
            is_presettled: request.at(SENDER_SETTLE_MODE).uint() == Some(1),
            terminus: request
                .at(if is_sender {
                    SOURCE_FIELD
                } else {
                    TARGET_FIELD
                })
                .clone(),
            desired_capabilities: request.at(12).clone(),
            properties: request.at(PROPERTIES_FIELD).clone(),
            response_properties: Item::Null,
        };
        let address = attach.address().unwrap_or_default();
        if self.links.len() >= LINKS_MAX || attach.name.len().max(address.len()) > NAME_BYTES_MAX {
            return Err(fault(
                LIMIT_EXCEEDED,
                format!(
                    "a connection may have {LINKS_MAX} links, with names and addresses of {NAME_BYTES_MAX} bytes"
                ),
            ));
        }
        let handle = request
            .at(1)
            .uint()
            .ok_or_else(|| fault(INVALID_FIELD, "the link has no handle"))?;
        if self
            .sessions
            .get_mut(&channel)
            .is_some_and(|session| session.links.insert(handle, serial).is_some())
        {
            return Err(fault(
                "amqp:session:handle-in-use",
                "the handle has a link already",
            ));
        }
        let service = Service::at(address);
        self.is_azure |= service == Some(Service::Tokens);
        let scope = service.is_none().then(|| path_of(address).to_owned());
        let response = Some(self.response_to(request, is_sender));
        self.links.insert(
            serial,
            Link {
                channel,
                handle,
                role: Role::Detached,
                response,
                scope,
                _memory: memory,
            },
        );
        let attached = match is_sender {
            _ if !request.at(7).entries().is_empty() => {
                Err(fault(NOT_IMPLEMENTED, "links cannot be resumed"))
            }
            true => self.attach_sender(attach, service, request),
            false => self.attach_receiver(attach, service, request).await,
        };
        if let Err(fault) = attached {
            self.detach(serial, true, Some(fault)).await;
        }
        Ok(())
    }

    fn set_role(&mut self, serial: u64, role: Role) {
        if let Some(link) = self.links.get_mut(&serial) {
            link.role = role;
        }
    }

    async fn attach_receiver(
        &mut self,
        mut attach: Attach,
        service: Option<Service>,
        request: &Item,
    ) -> Result {
        let path = path_of(attach.address().unwrap_or_default()).to_owned();
        let is_coordinator = attach.terminus.code() == Some(COORDINATOR);
        let sink = match (service, is_coordinator, self.is_azure) {
            (Some(service), ..) => Sink::Service(service),
            (None, true, _) => {
                attach.terminus.set(
                    0,
                    Item::symbols(&[
                        "amqp:local-transactions",
                        "amqp:multi-txns-per-ssn",
                        "amqp:multi-ssns-per-txn",
                    ]),
                );
                Sink::Coordinator
            }
            (None, false, true) => {
                Sink::Target(azure::open_target(&self.peer_for(&path)?, &path).await?)
            }
            (None, false, false) => {
                Sink::Target(queues::target::open(&self.peer_for(&path)?, &mut attach).await?)
            }
        };
        if attach.terminus.is_null() {
            attach.terminus = Item::composite(TARGET, Vec::new());
        }
        let (serial, receiver) = (
            attach.serial,
            Receiver::new(sink, request.at(9).uint().unwrap_or(0)),
        );
        self.set_role(serial, Role::Receiver(Box::new(receiver)));
        self.accept(attach);
        self.grant_credit(serial);
        Ok(())
    }

    fn attach_sender(
        &mut self,
        mut attach: Attach,
        service: Option<Service>,
        request: &Item,
    ) -> Result {
        let (serial, path) = (
            attach.serial,
            path_of(attach.address().unwrap_or_default()).to_owned(),
        );
        self.set_role(
            serial,
            Role::Sender(Box::new(Sender::new(
                attach.is_presettled,
                // The maximum message size of Azure's clients is ignored, because they announce a
                // limit that they do not apply.
                request.at(10).integer().filter(|_| !self.is_azure),
            ))),
        );
        if let Some(service) = service {
            let address = request
                .at(TARGET_FIELD)
                .at(ADDRESS)
                .text()
                .unwrap_or(&attach.name);
            self.requests
                .reply_links
                .insert(serial, (service, address.to_owned()));
            self.accept(attach);
            return Ok(());
        }
        let (peer, locks) = (
            self.peer_for(&path)?,
            self.is_azure.then(|| self.session_locks.clone()),
        );
        let info = ConsumerInfo {
            tag: attach.name.clone(),
            queue: path,
            needs_acknowledgements: !attach.is_presettled,
            ..ConsumerInfo::default()
        };
        self.status.consumers.lock().insert(serial, info);
        self.spawn(
            serial,
            Box::pin(async move {
                let source = match locks {
                    Some(locks) => azure::open_source(&peer, &locks, &mut attach).await,
                    None => queues::source::open(&peer, &mut attach).await,
                };
                Event::Attached(Box::new(attach), source)
            }),
        );
        Ok(())
    }

    pub(super) async fn on_attached(&mut self, attach: Attach, source: Result<Arc<dyn Source>>) {
        match (self.sender(attach.serial), source) {
            (Some(sender), Ok(source)) => {
                sender.source = Some(source);
                self.due.insert(attach.serial);
                self.accept(attach);
            }
            (Some(_), Err(fault)) => self.detach(attach.serial, true, Some(fault)).await,
            (None, Ok(source)) => drop(source.close(Vec::new(), false).await),
            (None, Err(_)) => {}
        }
    }

    fn accept(&mut self, attach: Attach) {
        let Some(link) = self.links.get_mut(&attach.serial) else {
            return;
        };
        let (channel, Some(mut fields)) = (link.channel, link.response.take()) else {
            return;
        };
        let own = if matches!(link.role, Role::Sender(_)) {
            SOURCE_FIELD
        } else {
            TARGET_FIELD
        };
        fields[own] = attach.terminus;
        fields[PROPERTIES_FIELD] = match attach.properties.get("paired").is_true() {
            true => Item::fields(vec![("paired", true.into())]),
            false => attach.response_properties,
        };
        self.channel(channel).send(ATTACH, fields);
    }

    /// Sends `detach`, unless it was already sent. A link that was never accepted first gets an
    /// `attach` without a terminus. A durable subscription is only deleted if the client itself has
    /// asked to close the link.
    pub(super) fn detach(
        &mut self,
        serial: u64,
        is_closed: bool,
        fault: Option<Fault>,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(link) = self.links.get_mut(&serial) else {
                return;
            };
            let (channel, handle) = (link.channel, link.handle);
            match link.response.take() {
                Some(refusal) => self.channel(channel).send(ATTACH, refusal),
                None if matches!(link.role, Role::Detached) => return,
                None => {}
            }
            let released = self.release(serial, is_closed && fault.is_none()).await;
            let error = self.error(fault.or(released.err()));
            self.channel(channel)
                .send(DETACH, vec![handle.into(), is_closed.into(), error]);
        })
    }

    /// Ends a link whose source has failed. After an outage it ends the whole connection instead,
    /// because JMS and RabbitMQ clients recover a connection, but not a link.
    pub(super) async fn fail(&mut self, serial: u64, fault: Fault) -> Result {
        if fault.condition == INTERNAL_ERROR && !self.is_azure && self.sender(serial).is_some() {
            return Err(fault);
        }
        self.detach(serial, true, Some(fault)).await;
        Ok(())
    }

    /// Closes the link's node.
    pub(super) fn release(&mut self, serial: u64, is_final: bool) -> BoxFuture<'_, Result> {
        Box::pin(async move {
            self.status.consumers.lock().remove(&serial);
            self.requests.reply_links.remove(&serial);
            let Some(link) = self.links.get_mut(&serial) else {
                return Ok(());
            };
            match std::mem::replace(&mut link.role, Role::Detached) {
                Role::Sender(sender) => {
                    let source = sender.source.iter();
                    let mut sent =
                        Vec::from_iter(source.flat_map(|s| self.transactions.receipts_of(s)));
                    if let Some(session) = self.sessions.get_mut(&link.channel) {
                        let own =
                            (session.unsettled).extract_if(.., |_, (other, _)| *other == serial);
                        sent.extend(own.map(|(_, (_, receipt))| receipt));
                    }
                    sender.close(sent, is_final).await
                }
                Role::Receiver(receiver) => {
                    self.partial_bytes -= receiver.partial_bytes();
                    self.transactions.roll_back_all(serial).await;
                    match receiver.sink {
                        Sink::Target(target) => target.close().await,
                        _ => Ok(()),
                    }
                }
                Role::Detached => Ok(()),
            }
        })
    }

    /// Frees the handle of a released link.
    pub(super) fn forget(&mut self, serial: u64) {
        if let Some(link) = self.links.remove(&serial)
            && let Some(session) = self.sessions.get_mut(&link.channel)
        {
            session.links.remove(&link.handle);
        }
    }

    /// Detaches the links whose tokens have expired, and the readers of event hubs that other
    /// readers have displaced.
    pub(super) async fn check_links(&mut self) {
        let mut ended = Vec::new();
        for (serial, link) in self.links.iter().take_while(|_| self.is_azure) {
            let Some(scope) = &link.scope else { continue };
            if let Err(fault) = self.peer_for(scope) {
                ended.push((*serial, fault));
            } else if matches!(link.role, Role::Sender(_))
                && !self.status.consumers.lock().contains_key(serial)
            {
                ended.push((
                    *serial,
                    fault(
                        "amqp:link:stolen",
                        "a receiver with a higher epoch has taken the partition",
                    ),
                ));
            }
        }
        for (serial, fault) in ended {
            self.detach(serial, true, Some(fault)).await;
        }
    }
}
