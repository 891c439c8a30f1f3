//! `recoveries.json`: the forced recoveries of the metadata group that this data directory has been
//! through.
//!
//! Each one begins a new history under the same cluster id. Brokers connect only if their lists are
//! equal, so that neither a lost broker nor a survivor that was recovered on its own can mix its
//! history with this one.

use crate::ids::BrokerId;
use crate::raft::forced::ForcedStart;
use crate::state_files::{self, write_json};
use crate::status::StatusCell;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tidelog_proto_peer::peer::{Member, PendingRecovery};

pub const FILE_NAME: &str = state_files::RECOVERIES;
const ASKERS_MAX: usize = 1_000;
const ADDRESS_BYTES_MAX: usize = 300;

/// What the survivors of one forced recovery have agreed on.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize, Deserialize)]
pub struct MetadataRecovery {
    /// Sorted broker ids.
    #[prost(int32, repeated, tag = "1")]
    pub lost: Vec<i32>,
    /// The brokers that have reported, sorted.
    #[prost(int32, repeated, tag = "2")]
    pub survivors: Vec<i32>,
    /// `None` if the survivors were a majority, so that the metadata group was not forced.
    #[prost(message, optional, tag = "3")]
    pub start: Option<ForcedStart>,
    /// Whether the chosen log certainly has every committed change.
    #[prost(bool, tag = "4")]
    pub is_lossless: bool,
    /// The chosen log has all committed entries before this index.
    #[prost(uint64, tag = "5")]
    pub committed_end: u64,
    /// The data directories were restored from copies, so the original cluster may still be running.
    #[prost(bool, tag = "6")]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
}

impl MetadataRecovery {
    pub(crate) fn to_wire(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    pub(crate) fn from_wire(bytes: &Bytes) -> Option<MetadataRecovery> {
        MetadataRecovery::decode(&bytes[..]).ok()
    }
}

/// How a peer's list of recoveries relates to this broker's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lineage {
    Same,
    /// A recovery that the peer has missed lists it as lost.
    PeerIsLost,
    /// A recovery that this broker has missed lists it as lost.
    ThisIsLost,
    PeerHasMissed,
    ThisHasMissed,
    Diverged,
}

/// This broker's part in forced recoveries.
#[derive(Default)]
pub struct History {
    status: Arc<StatusCell>,
    recoveries: Mutex<Vec<MetadataRecovery>>,
    last_restore: AtomicU64,
    pending: Mutex<Option<PendingRecovery>>,
    /// The peer addresses of the survivors that have asked this broker meanwhile.
    askers: Mutex<BTreeMap<i32, String>>,
    /// This process has found an order for a directory that was marked as replaced.
    was_replaced: AtomicBool,
}

impl History {
    pub fn new(status: Arc<StatusCell>) -> History {
        History {
            status,
            ..History::default()
        }
    }

    /// The position of the latest restore among the recoveries, from 1; 0 if there has been none.
    pub fn last_restore(&self) -> u64 {
        self.last_restore.load(Ordering::Acquire)
    }

    pub fn recoveries(&self) -> Vec<MetadataRecovery> {
        self.recoveries.lock().clone()
    }

    pub fn set_recoveries(&self, recoveries: Vec<MetadataRecovery>) {
        let restore = recoveries.iter().rposition(|recovery| recovery.is_restored);
        let number = restore.map_or(0, |position| position as u64 + 1);
        self.last_restore.store(number, Ordering::Release);
        *self.recoveries.lock() = recoveries;
    }

    pub fn to_wire(&self) -> Vec<Bytes> {
        let recoveries = self.recoveries.lock();
        recoveries.iter().map(MetadataRecovery::to_wire).collect()
    }

    pub fn pending(&self) -> Option<PendingRecovery> {
        self.pending.lock().clone()
    }

    pub fn set_pending(&self, pending: Option<PendingRecovery>) {
        self.status
            .update(|facts| facts.awaits_survivors = pending.is_some());
        *self.pending.lock() = pending;
    }

    pub fn was_replaced(&self) -> bool {
        self.was_replaced.load(Ordering::Acquire)
    }

    pub fn set_was_replaced(&self, was_replaced: bool) {
        self.was_replaced.store(was_replaced, Ordering::Release);
    }

    pub fn askers(&self) -> BTreeMap<i32, String> {
        self.askers.lock().clone()
    }

    pub fn add_asker(&self, survivor: Member) {
        let is_waiting = self.pending.lock().is_some();
        let mut askers = self.askers.lock();
        if is_waiting && askers.len() < ASKERS_MAX && survivor.address.len() <= ADDRESS_BYTES_MAX {
            askers.insert(survivor.broker, survivor.address);
        }
    }

    /// Compares the list of broker `me` with `theirs`, from the hello of `peer`.
    pub fn compare(&self, me: BrokerId, peer: BrokerId, theirs: &[Bytes]) -> Lineage {
        let own = self.to_wire();
        let lists = |missed: &[Bytes], broker: BrokerId| {
            let mut missed = missed.iter().filter_map(MetadataRecovery::from_wire);
            missed.any(|recovery| recovery.lost.contains(&broker.0))
        };
        match (own.strip_prefix(theirs), theirs.strip_prefix(&own[..])) {
            (Some([]), _) => Lineage::Same,
            (Some(missed), _) if lists(missed, peer) => Lineage::PeerIsLost,
            (Some(_), _) => Lineage::PeerHasMissed,
            (_, Some(missed)) if lists(missed, me) => Lineage::ThisIsLost,
            (_, Some(_)) => Lineage::ThisHasMissed,
            (None, None) => Lineage::Diverged,
        }
    }
}

/// # Errors
/// Fails if the file exists and cannot be read or is corrupt.
pub fn read(data_dir: &Path) -> io::Result<Vec<MetadataRecovery>> {
    Ok(state_files::read_json(data_dir, FILE_NAME)?.unwrap_or_default())
}

/// Replaces the file atomically and durably.
pub fn write(data_dir: &Path, recoveries: &[MetadataRecovery]) -> io::Result<()> {
    write_json(data_dir, FILE_NAME, &recoveries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn of(lists: &[&[i32]]) -> History {
        let recovery = |lost: &&[i32]| MetadataRecovery {
            lost: lost.to_vec(),
            ..MetadataRecovery::default()
        };
        let history = History::default();
        history.set_recoveries(lists.iter().map(recovery).collect());
        history
    }

    #[test]
    fn only_a_recovery_that_a_broker_has_missed_can_make_it_lost() {
        let compare = |own: &[&[i32]], theirs: &[&[i32]]| {
            of(own).compare(BrokerId(1), BrokerId(2), &of(theirs).to_wire())
        };
        assert_eq!(compare(&[&[2, 3]], &[&[2, 3]]), Lineage::Same);
        assert_eq!(compare(&[&[2, 3]], &[]), Lineage::PeerIsLost);
        assert_eq!(compare(&[], &[&[1, 3]]), Lineage::ThisIsLost);
        assert_eq!(compare(&[&[2], &[3]], &[&[2]]), Lineage::PeerHasMissed);
        assert_eq!(compare(&[], &[&[3]]), Lineage::ThisHasMissed);
        assert_eq!(compare(&[&[2, 3]], &[&[1, 3]]), Lineage::Diverged);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn a_recovery_is_the_same_on_the_disk_and_on_the_wire(
            (lost, survivors, is_lossless, committed_end) in any::<(Vec<i32>, Vec<i32>, bool, u64)>(),
            start in any::<Option<(i32, u64, u64)>>(),
        ) {
            let start = start.map(|(broker, term, index)| ForcedStart { broker, term, index });
            let recovery = MetadataRecovery { lost, survivors, start, is_lossless, committed_end, is_restored: !is_lossless };
            let dir = tempfile::tempdir().expect("a directory");
            write(dir.path(), std::slice::from_ref(&recovery)).expect("written");
            let sent = MetadataRecovery::from_wire(&recovery.to_wire()).expect("decoded");
            prop_assert_eq!(&sent, &recovery);
            prop_assert_eq!(read(dir.path()).expect("read"), [sent]);
        }
    }
}
