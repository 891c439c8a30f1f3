//! The metrics of tiered storage. A broker without it has none of them.

use std::sync::atomic::{AtomicU64, Ordering};
use tidelog_broker_cluster::remote::RemoteStorage;
use tidelog_broker_services::metrics::scrape::MetricType::{Counter, Gauge};
use tidelog_broker_services::metrics::scrape::{Labels, Scrape};

/// Name, help text, value.
type Scalar = (&'static str, &'static str, fn(&RemoteStorage) -> u64);

pub const GAUGES: [Scalar; 5] = [
    (
        "remote_bytes",
        "Size in remote storage of the partitions led by this broker",
        |remote| load(&remote.status().remote_bytes),
    ),
    (
        "remote_local_bytes",
        "Local size of the tiered partitions led by this broker",
        |remote| load(&remote.status().local_bytes),
    ),
    (
        "remote_upload_lag_bytes",
        "Size of the closed segments that this broker has yet to upload",
        |remote| load(&remote.status().upload_lag_bytes),
    ),
    (
        "remote_cache_bytes",
        "Size of the cache of downloaded chunks (remote.cache.bytes)",
        |remote| remote.cache.bytes(),
    ),
    (
        "remote_storage_unavailable",
        "Whether the store is unreachable or belongs to another cluster",
        |remote| remote.status().is_unavailable().into(),
    ),
];

/// Their series names end with `_total`.
pub const COUNTERS: [Scalar; 9] = [
    ("remote_uploads", "Objects uploaded", |remote| {
        load(&remote.status().uploads)
    }),
    ("remote_uploaded_bytes", "Bytes uploaded", |remote| {
        load(&remote.status().uploaded_bytes)
    }),
    ("remote_upload_errors", "Failed uploads", |remote| {
        load(&remote.status().upload_errors)
    }),
    ("remote_downloads", "Chunks downloaded", |remote| {
        load(&remote.status().downloads)
    }),
    ("remote_downloaded_bytes", "Bytes downloaded", |remote| {
        load(&remote.status().downloaded_bytes)
    }),
    ("remote_read_errors", "Failed downloads", |remote| {
        load(&remote.status().read_errors)
    }),
    ("remote_deleted_objects", "Objects deleted", |remote| {
        load(&remote.status().deleted_objects)
    }),
    (
        "remote_maintenance_errors",
        "Failed deletions, recoveries and checks of objects",
        |remote| load(&remote.status().maintenance_errors),
    ),
    (
        "remote_lost_object_errors",
        "Requests that found an uploaded object missing or corrupt",
        |remote| load(&remote.status().lost_object_errors),
    ),
];

pub fn collect(scrape: &mut Scrape, remote: &RemoteStorage) {
    for (metrics, kind) in [(&GAUGES[..], Gauge), (&COUNTERS, Counter)] {
        for &(name, help, read) in metrics {
            scrape.add((name, kind, help), [(Labels::NONE, read(remote))]);
        }
    }
}

fn load(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}
