//! Keeps a broker's replaced data directory out.
//!
//! A rebuild ([`crate::rebuild`]) is safe only if the process that had the lost state has stopped for
//! good. An empty volume does not prove that, because the old process may still run on the old one.
//! So before this broker responds to a newer incarnation of a peer, it stops handling the messages of
//! the older one and records that durably. The rebuild asks every other member, and afterwards no
//! majority is left for the old process.

use super::roster::{Incarnation, Relation, Roster};
use crate::copies::Claim;
use crate::host::Host;
use crate::ids::BrokerId;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The incarnation id whose messages are handled; `None` while any is. A message is handled under
/// the read lock, so none of the old incarnation is still being handled when the id has changed.
type Gate = RwLock<Option<u128>>;

/// The incarnations that this broker accepts.
pub struct Fence {
    roster: Mutex<Roster>,
    gates: Mutex<HashMap<BrokerId, Arc<Gate>>>,
    /// The roster on the disk. `None` in tests without a data directory.
    file: Mutex<Option<StoredRoster>>,
}

struct StoredRoster {
    data_dir: PathBuf,
    roster: Roster,
}

/// The right of one connection to deliver messages, which ends when its sender is replaced or its
/// claim is revoked.
#[derive(Clone)]
pub struct Pass {
    gate: Arc<Gate>,
    incarnation: u128,
    pub claim: Arc<Claim>,
}

impl Pass {
    /// Keeps the sender from being replaced while its messages are handled. `None` if it has been.
    pub fn hold(&self) -> Option<RwLockReadGuard<'_, Option<u128>>> {
        let accepted = self.gate.read();
        let is_valid = accepted.is_none_or(|id| id == self.incarnation);
        (is_valid && !self.claim.is_revoked()).then_some(accepted)
    }
}

impl Fence {
    pub fn new(incarnation: u128) -> Arc<Fence> {
        Arc::new(Fence {
            roster: Mutex::new(Roster::new(incarnation)),
            gates: Mutex::default(),
            file: Mutex::default(),
        })
    }

    /// Continues with the roster that was read from `data_dir`. Call before any connection is made.
    pub fn restore(&self, data_dir: PathBuf, roster: Roster) {
        for (broker, incarnation) in &roster.peers {
            *self.gate(BrokerId(*broker)).write() = Some(incarnation.id);
        }
        self.roster.lock().clone_from(&roster);
        *self.file.lock() = Some(StoredRoster { data_dir, roster });
    }

    fn gate(&self, broker: BrokerId) -> Arc<Gate> {
        self.gates.lock().entry(broker).or_default().clone()
    }

    pub fn pass(&self, broker: BrokerId, incarnation: u128, claim: Arc<Claim>) -> Pass {
        Pass {
            gate: self.gate(broker),
            incarnation,
            claim,
        }
    }

    pub fn read<T>(&self, read: impl FnOnce(&Roster) -> T) -> T {
        read(&self.roster.lock())
    }

    /// Changes what the roster says about this directory. [`Fence::sync`] makes that durable.
    pub fn update<T>(&self, update: impl FnOnce(&mut Roster) -> T) -> T {
        update(&mut self.roster.lock())
    }

    /// Accepts only `incarnation` of `broker` from now on, if it is newer than the accepted one.
    /// Returns how the two related. [`Fence::sync`] makes a change durable.
    pub fn raise(&self, broker: BrokerId, incarnation: Incarnation) -> Relation {
        let relation = |roster: &Roster| incarnation.relation_to(roster.peer(broker));
        let before = self.read(relation);
        if before != Relation::Newer {
            return before;
        }
        let gate = self.gate(broker);
        let mut accepted = gate.write();
        let mut roster = self.roster.lock();
        let relation = relation(&roster);
        if relation == Relation::Newer {
            roster.peers.insert(broker.0, incarnation);
            *accepted = Some(incarnation.id);
        }
        relation
    }

    /// Makes all earlier changes durable.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The next call tries again.
    pub async fn sync(self: &Arc<Self>, host: &Host) -> io::Result<()> {
        let fence = self.clone();
        let write = move || {
            // The roster is copied under the file's lock, so that no write overtakes a later one.
            let mut file = fence.file.lock();
            let roster = fence.read(Roster::clone);
            if let Some(stored) = file.as_mut().filter(|stored| stored.roster != roster) {
                roster.write(&stored.data_dir)?;
                stored.roster = roster;
            }
            Ok(())
        };
        host.spawn_blocking(write).await.map_err(io::Error::other)?
    }
}
