//! Replication through remote storage, as the broker sets it up and observes it.

use super::Node;
use crate::ids::BrokerId;
use crate::partition::Partition;
use crate::transport::relay::{Relay, RelayConfig, RelayStore};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Node {
    /// Lets partitions replicate through `store`. Only the first call has an effect.
    pub fn start_relay(&self, store: Arc<dyn RelayStore>, config: RelayConfig) {
        let (transport, relay) = (&self.shared.transport, Relay::new(store, config));
        if transport.relay.set(relay.clone()).is_ok() {
            self.tasks()
                .essential("relay", relay.run(transport.clone()));
        }
    }

    /// Sets the brokers whose rack is known to differ from this broker's.
    pub fn set_brokers_in_other_racks(&self, brokers: BTreeSet<BrokerId>) {
        self.shared.transport.in_other_racks.store(brokers.into());
    }

    /// The brokers that get their batches directly because the relay has failed, with the reasons.
    pub fn relay_failures(&self) -> Vec<(BrokerId, String)> {
        let relay = self.shared.transport.relay.get();
        relay.map(|relay| relay.failures()).unwrap_or_default()
    }
}

impl Partition {
    /// Sets whether this replica, while it leads, sends batches to other racks through the relay.
    pub fn set_relayed(&self, is_relayed: bool) {
        self.group.set_relayed(is_relayed);
    }
}
