//! Makes this broker's replicas hide the records that the metadata's orders erase.

use super::Cluster;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::erasures::Pending;
use tidelog_proto_link::erasure::{Part, key_digest};
use tidelog_replication::GroupId;
use tidelog_storage::log::{Erasure, OffsetSet};

#[derive(Default)]
pub struct Hiding {
    /// The orders that the replicas hide.
    pending: Mutex<Arc<Vec<Pending>>>,
    /// Those include all orders from before the broker's start.
    is_current: AtomicBool,
    /// By the id of an order, what has stopped this broker's last attempt.
    pub obstacles: Mutex<BTreeMap<u64, Vec<String>>>,
}

impl Cluster {
    /// Whether clients may read records. After a start, the broker must first learn which ones were
    /// erased while it was absent.
    pub fn may_serve_records(&self) -> bool {
        let is_current = &self.hiding.is_current;
        if !is_current.load(Ordering::Acquire) && self.node.facts().is_registered {
            self.hide_erased();
            is_current.store(true, Ordering::Release);
        }
        is_current.load(Ordering::Acquire)
    }

    /// Applies the orders of the newest metadata, and returns that.
    pub fn hide_erased(&self) -> Arc<MetadataImage> {
        let mut hidden = self.hiding.pending.lock();
        let image = self.metadata.load_full();
        let former = std::mem::replace(&mut *hidden, image.erasures.pending.clone());
        let is_same = |(a, b): (&Pending, &Pending)| {
            Arc::ptr_eq(&a.order, &b.order) && a.confirmations.keyed == b.confirmations.keyed
        };
        if former.len() != hidden.len() || !former.iter().zip(hidden.iter()).all(is_same) {
            let mut parts = BTreeMap::<GroupId, Vec<&Part>>::new();
            for part in hidden.iter().flat_map(Pending::parts) {
                parts.entry(GroupId(part.group)).or_default().push(part);
            }
            let erasures = parts
                .into_iter()
                .map(|(group, parts)| (group, Arc::new(union(&parts))));
            self.node.set_erasures(erasures.collect());
        }
        image
    }
}

/// The records that any of the parts erases.
fn union(parts: &[&Part]) -> Erasure {
    let (mut ranges, mut bounds, mut prefixes) =
        (Vec::new(), HashMap::<u128, i64>::new(), Vec::new());
    for part in parts {
        ranges.extend(
            part.selected
                .below(part.end)
                .chain(part.remnants.below(part.end)),
        );
        for key in &part.keys {
            let bound = bounds.entry(key.digest()).or_default();
            *bound = key.below.min(part.end).max(*bound);
        }
        prefixes.extend(part.key_prefix.clone().map(|prefix| (prefix, part.end)));
    }
    ranges.sort_unstable_by_key(|range| range.start);
    let ends = bounds.values().chain(prefixes.iter().map(|it| &it.1));
    Erasure {
        offsets: OffsetSet::new(ranges),
        keys_end: ends.copied().max().unwrap_or(0),
        keys: Box::new(move |key, offset| {
            let has_bound = || {
                bounds
                    .get(&key_digest(key))
                    .is_some_and(|end| offset < *end)
            };
            (prefixes.iter()).any(|(prefix, end)| offset < *end && key.starts_with(prefix))
                || !bounds.is_empty() && has_bound()
        }),
    }
}
