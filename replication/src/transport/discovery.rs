//! Learns where the peers are, and stores that in `peers.json`, so that the brokers find each other
//! after a crash of all of them without the metadata and without `seed.brokers`.

use super::{AddressSource, Handler, Peer, Transport};
use crate::ids::BrokerId;
use crate::tasks;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_proto_peer::peer::{Hello, Member};

/// The longest host name, with a port.
pub const ADDRESS_BYTES_MAX: usize = 300;

impl Transport {
    /// Starts maintaining a connection to the peer that is registered at `address`, or adds that
    /// address to those of the peer.
    pub fn set_peer(self: &Arc<Self>, id: BrokerId, address: &str, handler: &Arc<dyn Handler>) {
        self.add_address(id, (AddressSource::Registered, address), handler);
    }

    /// Like [`Transport::set_peer`], for an address from any source.
    pub fn add_address(
        self: &Arc<Self>,
        id: BrokerId,
        (source, address): (AddressSource, &str),
        handler: &Arc<dyn Handler>,
    ) {
        if id == self.identity.broker || address.is_empty() {
            return;
        }
        let start = || Peer::start(id, (source, address), self, handler);
        let peer = self.peers.write().entry(id).or_insert_with(start).clone();
        peer.set_address(source, address);
        if self.is_unregistered(id) {
            return;
        }
        self.update_stored_addresses(|addresses| match source {
            AddressSource::Announced => drop(addresses.insert(id.0, address.to_owned())),
            // The metadata may be older than the stored address.
            AddressSource::Registered => {
                addresses.entry(id.0).or_insert_with(|| address.to_owned());
            }
            _ => {}
        });
    }

    pub(super) fn update_stored_addresses(
        self: &Arc<Self>,
        update: impl FnOnce(&mut BTreeMap<i32, String>),
    ) {
        let before = self.fence.read(|roster| roster.addresses.clone());
        let mut after = before.clone();
        update(&mut after);
        if after == before {
            return;
        }
        self.fence.update(|roster| {
            let is_removed = |id: &i32| before.contains_key(id) && !after.contains_key(id);
            roster.addresses.retain(|id, _| !is_removed(id));
            after.retain(|id, address| before.get(id) != Some(address));
            roster.addresses.extend(after);
        });
        let transport = self.clone();
        tasks::spawn(async move { transport.sync_fence().await });
    }

    /// Takes the addresses from a hello that this broker has accepted.
    pub(super) fn learn_addresses(self: &Arc<Self>, hello: &Hello, handler: &Arc<dyn Handler>) {
        let announced = (AddressSource::Announced, hello.address.as_str());
        self.add_address(BrokerId(hello.broker), announced, handler);
        for member in &hello.peers {
            let peer = self.peer(BrokerId(member.broker));
            if let Some(peer) = peer.filter(|peer| !peer.is_connected())
                && member.address.len() <= ADDRESS_BYTES_MAX
            {
                peer.set_address(AddressSource::Reported, &member.address);
            }
        }
    }

    /// The addresses that the peers have announced, for a hello. Brokers that have all moved need
    /// them to find each other through a single seed broker.
    pub(super) fn announced_addresses(&self) -> Vec<Member> {
        let member = |peer: &Arc<Peer>| Member {
            broker: peer.id.0,
            address: peer.address_from(AddressSource::Announced),
            ..Member::default()
        };
        let mut members = Vec::from_iter(self.peers().iter().map(member));
        members.retain(|member| !member.address.is_empty());
        members.sort_by_key(|member| member.broker);
        members
    }
}
