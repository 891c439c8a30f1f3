//! Reports the progress of the replicas that are being copied to this broker.

use tidelog_broker_api::stats::{CopyReport, Outlook};
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_replication::CopyOutlook;

pub fn report(cluster: &Cluster) -> CopyReport {
    let progress = cluster.node.copy_progress();
    let (outlook, remaining) = match progress.outlook {
        CopyOutlook::Unknown => (Outlook::Unknown, None),
        CopyOutlook::Finishes(remaining) => (Outlook::Finishes, Some(remaining)),
        CopyOutlook::LoadTooHigh => (Outlook::LoadTooHigh, None),
        CopyOutlook::ThrottleTooLow => (Outlook::ThrottleTooLow, None),
        CopyOutlook::DiskFull => (Outlook::DiskFull, None),
        CopyOutlook::Stalled => (Outlook::Stalled, None),
    };
    CopyReport {
        replicas: progress.replicas as u64,
        waiting_for_space: progress.waiting_for_space as u64,
        remaining_bytes: progress.remaining_bytes,
        bytes_per_second: progress.bytes_per_second,
        copied_bytes: progress.copied_bytes,
        outlook: outlook.into(),
        remaining_seconds: remaining.map(|time| time.as_secs().max(1)),
    }
}
