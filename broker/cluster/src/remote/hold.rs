//! The hold of a cluster that was restored from copies of its data directories.
//!
//! The original may still be running, with the same object store, receivers and link sources. Until
//! an operator releases it, the copy therefore changes nothing outside itself. A broker stores the
//! restore before it opens its metadata, or receives it at its admission, so only the release depends
//! on metadata, and stale metadata errs towards the hold.

use arc_swap::ArcSwap;
use std::sync::{Arc, Weak};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_replication::Node;

/// Tells whether the cluster is held. It does not keep the node alive.
#[derive(Clone)]
pub struct Hold {
    node: Weak<Node>,
    metadata: Arc<ArcSwap<MetadataImage>>,
}

impl Hold {
    /// One line for messages, which says what applies and how to end it.
    pub const REASON: &str = "the cluster was restored from copies, and is held until `tidelog \
                              cluster release`: it changes nothing in the object store, and its \
                              links, webhooks and subscriptions send nothing";

    pub fn new(node: &Arc<Node>, metadata: &Arc<ArcSwap<MetadataImage>>) -> Hold {
        Hold {
            node: Arc::downgrade(node),
            metadata: metadata.clone(),
        }
    }

    pub fn is_active(&self) -> bool {
        let node = self.node.upgrade();
        node.is_none_or(|node| unreleased_restore(&node, &self.metadata.load()).is_some())
    }
}

pub(crate) fn unreleased_restore(node: &Node, image: &MetadataImage) -> Option<u64> {
    Some(node.last_restore()).filter(|number| *number > image.releases.number())
}
