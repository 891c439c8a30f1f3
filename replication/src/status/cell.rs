//! The current facts of a running broker.

use super::{BrokerAction, BrokerStatus, Facts};
use std::sync::atomic::{AtomicU8, Ordering};
use tokio::sync::watch;

/// Holds all facts except `awaits_restore`, `is_migrating` and `is_metadata_frozen`. Those follow from
/// the metadata, and concern only clients, so the node adds them when it is asked for its status.
pub struct StatusCell {
    facts: watch::Sender<Facts>,
    /// One bit for each permitted action, so that the path of a message takes no lock.
    actions: AtomicU8,
}

fn action_bits(facts: Facts) -> u8 {
    let actions = BrokerStatus::of(facts).permitted_actions().iter();
    actions.map(|action| 1 << *action as u8).sum()
}

impl Default for StatusCell {
    fn default() -> StatusCell {
        StatusCell {
            facts: watch::Sender::default(),
            actions: AtomicU8::new(action_bits(Facts::default())),
        }
    }
}

impl StatusCell {
    pub fn facts(&self) -> Facts {
        *self.facts.borrow()
    }

    pub fn get(&self) -> BrokerStatus {
        BrokerStatus::of(self.facts())
    }

    pub fn permits(&self, action: BrokerAction) -> bool {
        self.actions.load(Ordering::SeqCst) & (1 << action as u8) != 0
    }

    /// Changes the facts atomically. Returns whether they differ from before.
    pub fn update(&self, update: impl FnOnce(&mut Facts)) -> bool {
        self.facts.send_if_modified(|facts| {
            let before = *facts;
            update(facts);
            let actions = action_bits(*facts);
            self.actions.store(actions, Ordering::SeqCst);
            *facts != before
        })
    }

    pub async fn wait_until(&self, condition: fn(&Facts) -> bool) {
        // The channel cannot close, because this cell holds its sender.
        let _ = self.facts.subscribe().wait_for(condition).await;
    }

    /// Waits until the broker may not use its data any more.
    pub async fn halted(&self) {
        self.wait_until(|facts| !BrokerStatus::of(*facts).permits(BrokerAction::UseData))
            .await;
    }
}
