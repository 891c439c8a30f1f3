//! What each broker has last reported about its disk, in its heartbeats.

use crate::ids::BrokerId;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use tidelog_proto_peer::peer as wire;
use tokio::sync::Notify;

/// The conditions of a broker's disks. Each is independent of the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskFaults {
    /// The free space is below the reserve, or the journal's volume is full.
    pub is_full: bool,
    /// A read, a write or a sync has not returned for seconds.
    pub hangs: bool,
    /// Reads or writes keep failing, or blocks keep turning out corrupt.
    pub is_failing: bool,
}

impl DiskFaults {
    pub fn any(self) -> bool {
        self != DiskFaults::default()
    }
}

/// The space on a broker's data volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUse {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskReport {
    pub faults: DiskFaults,
    /// `None` if the size of the volume is unknown, as in the simulation.
    pub space: Option<DiskUse>,
}

impl DiskReport {
    /// Whether the broker can still sync small records. A full disk usually has its reserve left.
    pub fn can_sync(self) -> bool {
        const FREE_BYTES_MIN: u64 = 1 << 20;
        let has_space = self.space.is_none_or(|s| s.free_bytes >= FREE_BYTES_MIN);
        !self.faults.hangs && (!self.faults.is_full || has_space)
    }

    pub fn from_wire(heartbeat: &wire::Heartbeat) -> DiskReport {
        let faults = DiskFaults {
            is_full: heartbeat.is_disk_full,
            hangs: heartbeat.disk_hangs,
            is_failing: heartbeat.is_disk_failing,
        };
        let of_older_build = DiskFaults {
            is_full: heartbeat.write_fault == 1,
            hangs: heartbeat.write_fault > 1,
            is_failing: false,
        };
        DiskReport {
            faults: if faults.any() { faults } else { of_older_build },
            space: (heartbeat.disk_total_bytes > 0).then_some(DiskUse {
                total_bytes: heartbeat.disk_total_bytes,
                free_bytes: heartbeat.disk_free_bytes,
            }),
        }
    }

    /// A heartbeat with only this report.
    pub fn to_wire(self) -> wire::Heartbeat {
        let (faults, space) = (self.faults, self.space.unwrap_or_default());
        wire::Heartbeat {
            write_fault: match faults.hangs || faults.is_failing {
                true => 2,
                false => faults.is_full.into(),
            },
            is_disk_full: faults.is_full,
            disk_hangs: faults.hangs,
            is_disk_failing: faults.is_failing,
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
    /// Notified when the faults of any broker change.
    pub fault_changed: Notify,
}

impl Disks {
    pub fn set(&self, broker: BrokerId, report: DiskReport) {
        let mut reports = self.reports.write();
        let before = reports.insert(broker, report);
        if before.unwrap_or_default().faults != report.faults {
            let has_faults = reports.values().any(|report| report.faults.any());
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

    fn faults(is_full: bool, hangs: bool, is_failing: bool) -> DiskFaults {
        DiskFaults {
            is_full,
            hangs,
            is_failing,
        }
    }

    #[test]
    fn a_disk_syncs_unless_it_hangs_or_its_reserve_is_used_up() {
        let can_sync = |faults, free_bytes| {
            let space = Some(DiskUse {
                total_bytes: 1 << 30,
                free_bytes,
            });
            DiskReport { faults, space }.can_sync()
        };
        assert!(can_sync(faults(true, false, true), 32 << 20));
        assert!(!can_sync(faults(true, false, false), 4_096));
        assert!(!can_sync(faults(true, true, false), 32 << 20));
        assert!(!can_sync(faults(false, true, false), 1 << 29));
    }

    #[test]
    fn every_combination_of_faults_survives_a_heartbeat() {
        let space = DiskUse {
            total_bytes: 9,
            free_bytes: 0,
        };
        for bits in 0..8 {
            let faults = faults(bits & 1 > 0, bits & 2 > 0, bits & 4 > 0);
            for space in [None, Some(space)] {
                let report = DiskReport { faults, space };
                assert_eq!(DiskReport::from_wire(&report.to_wire()), report);
                assert_eq!(report.to_wire().write_fault > 0, faults.any());
            }
        }
    }

    #[test]
    fn an_older_build_reports_one_fault() {
        let reported = [1, 2].map(|write_fault| {
            let heartbeat = wire::Heartbeat {
                write_fault,
                ..wire::Heartbeat::default()
            };
            DiskReport::from_wire(&heartbeat).faults
        });
        assert_eq!(
            reported,
            [faults(true, false, false), faults(false, true, false)]
        );
    }
}
