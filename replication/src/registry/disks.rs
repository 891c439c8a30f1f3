//! What each broker has last reported about its disk, in its heartbeats.

use crate::ids::BrokerId;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use tidelog_proto_peer::peer as wire;
use tokio::sync::Notify;

/// Why a broker cannot write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteFault {
    /// The free space is below the reserve, or the journal's volume is full.
    DiskFull,
    /// A sync has not returned for seconds.
    SyncsHang,
}

/// The space on a broker's data volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUse {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskReport {
    pub fault: Option<WriteFault>,
    /// `None` from an older build, and in the simulation.
    pub space: Option<DiskUse>,
}

impl DiskReport {
    /// Whether the broker can still sync small records. A full disk usually has its reserve left.
    pub fn can_sync(self) -> bool {
        const FREE_BYTES_MIN: u64 = 1 << 20;
        match self.fault {
            None => true,
            Some(WriteFault::DiskFull) => self.space.is_none_or(|s| s.free_bytes >= FREE_BYTES_MIN),
            Some(WriteFault::SyncsHang) => false,
        }
    }

    pub fn from_wire(heartbeat: &wire::Heartbeat) -> DiskReport {
        DiskReport {
            fault: match heartbeat.write_fault {
                0 => None,
                1 => Some(WriteFault::DiskFull),
                _ => Some(WriteFault::SyncsHang),
            },
            space: (heartbeat.disk_total_bytes > 0).then_some(DiskUse {
                total_bytes: heartbeat.disk_total_bytes,
                free_bytes: heartbeat.disk_free_bytes,
            }),
        }
    }

    /// A heartbeat with only this report.
    pub fn to_wire(self) -> wire::Heartbeat {
        let space = self.space.unwrap_or_default();
        wire::Heartbeat {
            write_fault: match self.fault {
                None => 0,
                Some(WriteFault::DiskFull) => 1,
                Some(WriteFault::SyncsHang) => 2,
            },
            disk_total_bytes: space.total_bytes,
            disk_free_bytes: space.free_bytes,
            ..wire::Heartbeat::default()
        }
    }
}

/// The reports of all brokers, including this one. A dead broker's last report remains.
#[derive(Default)]
pub struct Disks {
    reports: RwLock<BTreeMap<BrokerId, DiskReport>>,
    has_faults: AtomicBool,
    /// Notified when the fault of any broker changes.
    pub fault_changed: Notify,
}

impl Disks {
    pub fn set(&self, broker: BrokerId, report: DiskReport) {
        let mut reports = self.reports.write();
        let before = reports.insert(broker, report);
        if before.and_then(|before| before.fault) != report.fault {
            let has_faults = reports.values().any(|report| report.fault.is_some());
            self.has_faults.store(has_faults, Ordering::Relaxed);
            self.fault_changed.notify_one();
        }
    }

    /// Whether any broker has reported a fault. Cheap enough to call on every write.
    pub fn has_faults(&self) -> bool {
        self.has_faults.load(Ordering::Relaxed)
    }

    pub fn of(&self, broker: BrokerId) -> DiskReport {
        let reports = self.reports.read();
        reports.get(&broker).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_syncs_until_its_reserve_is_used_up() {
        let can_sync = |fault, free_bytes| {
            let space = Some(DiskUse {
                total_bytes: 1 << 30,
                free_bytes,
            });
            DiskReport { fault, space }.can_sync()
        };
        assert!(can_sync(Some(WriteFault::DiskFull), 32 << 20));
        assert!(!can_sync(Some(WriteFault::DiskFull), 4_096));
        assert!(!can_sync(Some(WriteFault::SyncsHang), 1 << 29));
    }

    #[test]
    fn a_report_survives_a_heartbeat() {
        let space = DiskUse {
            total_bytes: 9,
            free_bytes: 0,
        };
        for fault in [
            None,
            Some(WriteFault::DiskFull),
            Some(WriteFault::SyncsHang),
        ] {
            for space in [None, Some(space)] {
                let report = DiskReport { fault, space };
                assert_eq!(DiskReport::from_wire(&report.to_wire()), report);
            }
        }
    }
}
