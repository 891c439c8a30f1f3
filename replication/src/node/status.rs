//! The [status](crate::status) of this broker, as the layers above replication read it.

use super::Node;
use crate::group::state_machine::leader_epoch;
use crate::ids::METADATA_GROUP;
use crate::status::{BrokerStatus, Facts};
use tokio::time::Instant;

impl Node {
    /// The status of this broker, whose metadata has `applied_recoveries` of the forced recoveries of
    /// the metadata group. `is_migrating` is [`Facts::is_migrating`].
    pub fn status(&self, applied_recoveries: u64, is_migrating: bool) -> BrokerStatus {
        BrokerStatus::of(Facts {
            awaits_restore: self.last_restore() > applied_recoveries,
            is_migrating,
            is_metadata_frozen: self.is_metadata_frozen(),
            ..self.facts()
        })
    }

    /// The recorded facts, for the procedures that advance them. To decide what the broker may do,
    /// ask [`Node::status`].
    pub fn facts(&self) -> Facts {
        self.shared.transport.status.facts()
    }

    /// Waits until [`Node::facts`] meet the condition.
    pub async fn wait_until(&self, condition: fn(&Facts) -> bool) {
        self.shared.transport.status.wait_until(condition).await;
    }

    /// Waits until this broker may not use its data any more.
    pub async fn halted(&self) {
        self.shared.transport.status.halted().await;
    }

    /// When this process resumed after its last pause or suspension; `None` if it has had none.
    pub fn resumed_at(&self) -> Option<Instant> {
        self.shared.transport.interruptions.resumed()
    }

    /// Records that this broker has registered in `cluster`. Returns true the first time in this run.
    pub fn record_registration(&self, cluster: &str) -> bool {
        self.set_cluster(cluster);
        let status = &self.shared.transport.status;
        status.update(|facts| facts.is_registered = true)
    }

    /// For tests: sets [`Facts::is_checked`], which a start leaves unset only for a moment.
    #[cfg(debug_assertions)]
    #[doc(hidden)]
    pub fn set_checked(&self, is_checked: bool) {
        let status = &self.shared.transport.status;
        status.update(|facts| facts.is_checked = is_checked);
    }

    /// The position of the latest restore among [`Node::metadata_recoveries`], from 1; 0 without one.
    pub fn last_restore(&self) -> u64 {
        self.shared.transport.history.last_restore()
    }

    /// Whether this broker cannot follow the current controller, because it cannot store the new term.
    /// Its metadata then stays as it is until its disk works again.
    fn is_metadata_frozen(&self) -> bool {
        let shared = self.shared();
        if !shared.disks.has_faults() || shared.disks.of(self.broker()).can_sync() {
            return false;
        }
        let applied_epoch = leader_epoch(self.metadata_group().machine.applied_term());
        let announced = shared.leaders.get(METADATA_GROUP);
        announced.is_some_and(|info| info.leader != self.broker() && info.epoch > applied_epoch)
    }
}
