//! Applies [the rule for a broker that has moved](crate::lineage::addresses) at the start.

use crate::config::{MetadataMachine, NodeConfig};
use crate::forced::closed;
use crate::group::state_machine::decode_group_state;
use crate::ids::METADATA_GROUP;
use crate::lineage::addresses::AddressMap;
use crate::raft::types::{Command, Payload};
use crate::registry::NodeShared;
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
    let seeds = config
        .seeds
        .iter()
        .map(|seed| (seed.broker.0, seed.address.clone()));
    let (me, seeds) = (config.broker.0, seeds.collect());
    if transport
        .fence
        .update(|roster| roster.start_at(me, address, &seeds, registered))
    {
        tracing::warn!(
            "this broker has moved to {address}, and seed.brokers names no stored address of another \
             member, so it contacts only its seed brokers and the peers that they report; see \
             \"Change addresses\" in docs/guides/deployment.md"
        );
    }
    transport.sync_fence().await;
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
