//! Decides which [stored addresses](crate::lineage::addresses) a starting broker calls.

use crate::config::{MetadataMachine, NodeConfig};
use crate::forced::closed;
use crate::group::RaftGroup;
use crate::group::state_machine::decode_group_state;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::lineage::addresses::AddressMap;
use crate::raft::types::{Command, Payload};
use crate::registry::NodeShared;
use crate::transport::{AddressSource, Handler, Transport};
use std::sync::Arc;
use tidelog_storage::journal::RecoveredGroup;

/// Call before any connection is made, and before the metadata group is opened.
pub async fn check(shared: &NodeShared, config: &NodeConfig, machine: &mut dyn MetadataMachine) {
    let (transport, address) = (&shared.transport, &config.peer_address);
    if transport
        .fence
        .read(|roster| roster.own_address == *address)
    {
        return;
    }
    let stored = shared.recovered.lock().get(&METADATA_GROUP).cloned();
    let registered = registered_addresses(&stored.unwrap_or_default(), machine);
    let me = config.broker.0;
    let has_moved = transport
        .fence
        .update(|roster| roster.start_at(me, address, registered));
    if has_moved
        && !transport
            .fence
            .read(|roster| roster.trusts_former_addresses(me, &seeds_of(config)))
    {
        tracing::warn!(
            "this broker has moved to {address}, and seed.brokers names no stored address of another \
             member, so it contacts only its seed brokers and the peers that they report; see \
             \"Change addresses\" in docs/guides/deployment.md"
        );
    }
    transport.sync_fence().await;
}

/// Begins to call the seed brokers, and the peers at those stored addresses that apply.
pub fn connect(transport: &Arc<Transport>, config: &NodeConfig, handler: &Arc<dyn Handler>) {
    let (roster, seeds) = (transport.fence.read(Clone::clone), seeds_of(config));
    // A reported address is called, but is not stored.
    let former = match roster.trusts_former_addresses(config.broker.0, &seeds) {
        true => AddressSource::Reported,
        false => AddressSource::Former,
    };
    let is_isolated =
        roster.has_moved() && roster.addresses.is_empty() && former == AddressSource::Former;
    transport
        .status
        .update(|facts| facts.is_isolated = is_isolated && !facts.is_new);
    let mut missing = roster.former_addresses;
    missing.retain(|peer, _| !roster.addresses.contains_key(peer));
    for (source, addresses) in [
        (AddressSource::Configured, seeds),
        (AddressSource::Stored, roster.addresses),
        (AddressSource::Registered, roster.voters_at_admission),
        (former, missing),
    ] {
        for (peer, address) in addresses {
            transport.add_address(BrokerId(peer), (source, &address), handler);
        }
    }
}

/// Keeps an isolated broker from passing its check until it finds a peer, unless it is the only voter.
/// A copy would otherwise lead its partitions without other replicas, apply their retention to the
/// original's object store, and send its clients to the original's brokers.
pub async fn await_peer(transport: &Transport, metadata: &RaftGroup) {
    while transport.status.facts().is_isolated
        && !transport.timelines.has_met_peer()
        && !metadata.has_live_majority()
    {
        tokio::time::sleep_until(transport.next_tick(transport.timing.heartbeat)).await;
    }
    transport.status.update(|facts| facts.is_isolated = false);
}

fn seeds_of(config: &NodeConfig) -> AddressMap {
    let seeds = config.seeds.iter();
    seeds.map(|s| (s.broker.0, s.address.clone())).collect()
}

/// Skips what cannot be decoded, because opening the metadata group reports that.
fn registered_addresses(stored: &RecoveredGroup, machine: &dyn MetadataMachine) -> AddressMap {
    let state = stored
        .state
        .as_ref()
        .and_then(|state| decode_group_state(state).ok());
    let snapshot = state.map(|(_, snapshot)| snapshot).unwrap_or_default();
    let commands = closed::entries(stored).filter_map(|entry| match entry.ok()?.payload {
        Payload::Normal(Command::Metadata { command, .. }) => Some(command),
        _ => None,
    });
    machine.peer_addresses(&snapshot, &Vec::from_iter(commands))
}
