//! The hold of a cluster that may be a copy of another one.
//!
//! The original may still be running, with the same object store, receivers and link sources. Until
//! an operator releases it, the copy therefore changes nothing outside itself (decision 0047). Stale
//! metadata errs towards the hold, for both of its causes:
//!
//! - **A restore.** A broker stores it before it opens its metadata, or receives it at its admission.
//!   Only the release depends on the metadata.
//! - **A move.** The broker is not at its registered peer address. It registers the new one only once it
//!   has met a member that is at its own, which a copy of a whole cluster never does.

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
    pub const REASON: &str = "the cluster was restored from copies or has moved, and is held until \
                              `tidelog cluster release`: it changes nothing in the object store, and \
                              its links, webhooks and subscriptions send nothing";

    /// The hold as a broker with an object store sees it.
    pub fn new(node: &Arc<Node>, metadata: &Arc<ArcSwap<MetadataImage>>) -> Hold {
        Hold {
            node: Arc::downgrade(node),
            metadata: metadata.clone(),
        }
    }

    pub fn is_active(&self) -> bool {
        let node = self.node.upgrade();
        node.is_none_or(|node| is_held(&node, &self.metadata.load(), true))
    }
}

pub(crate) fn is_held(node: &Node, image: &MetadataImage, has_store: bool) -> bool {
    unreleased_restore(node, image).is_some() || former_address(node, image, has_store).is_some()
}

pub(crate) fn unreleased_restore(node: &Node, image: &MetadataImage) -> Option<u64> {
    Some(node.last_restore()).filter(|number| *number > image.releases.number())
}

/// The registered peer address of a broker that runs at another one, if its cluster acts outside
/// itself. A restore has its own hold, which covers the move.
pub(crate) fn former_address<'a>(
    node: &Node,
    image: &'a MetadataImage,
    has_store: bool,
) -> Option<&'a str> {
    let registered = image.brokers.get(&node.broker())?.peer_address.as_str();
    let is_held = registered != node.peer_address()
        && unreleased_restore(node, image).is_none()
        && (has_store || acts_outside(image));
    is_held.then_some(registered)
}

/// A store counts even if it is not configured, because the setting may be added later.
fn acts_outside(image: &MetadataImage) -> bool {
    let mut queues = image.catalog.queues();
    image.has_claimed_store
        || image.links.values().any(|link| !link.has_ended)
        || queues.any(|queue| queue.definition.settings.forwarding.is_some())
}
