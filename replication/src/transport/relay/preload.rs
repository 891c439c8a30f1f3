//! The receiving side of the relay: the sections that one connection has downloaded. Downloads run in
//! tasks, so the connection never waits for the store.

use super::Relay;
use crate::slices::detach_if_small;
use crate::tasks;
use crate::transport::ReplyTo;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tidelog_proto_peer::peer::{Message, Preload, PreloadReply, Relayed};
use tidelog_proto_peer::peer::{RelayedAppend, message::Body};
use tokio::task::JoinHandle;

struct Download {
    bytes: u64,
    /// Set once the section is verified.
    content: Arc<OnceLock<Bytes>>,
    task: JoinHandle<()>,
}

impl Drop for Download {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The downloads of one connection, by the ids of their objects.
#[derive(Default)]
pub struct Preloads(BTreeMap<u64, Download>);

impl Preloads {
    /// Starts a download, and responds when it has ended.
    pub fn begin(&mut self, relay: Option<&Arc<Relay>>, request: Preload, to: ReplyTo) {
        let Some(relay) = relay else {
            return to.reject("it has no remote.log.storage.system.enable, or is still starting");
        };
        let (object, bytes) = (request.object, request.bytes);
        let held_bytes: u64 = self.0.values().map(|download| download.bytes).sum();
        if held_bytes.saturating_add(bytes) > relay.config.buffer_bytes as u64 {
            return to.reject("its remote.replication.buffer.bytes is used up");
        }
        let (store, content) = (relay.store.clone(), Arc::new(OnceLock::new()));
        let downloaded = content.clone();
        let task = tasks::spawn(async move {
            let range = request.position..request.position.saturating_add(bytes);
            let is_intact = |section: &Bytes| {
                section.len() as u64 == bytes && crc32fast::hash(section) == request.checksum
            };
            match store.get(&request.name, range).await {
                Ok(section) if is_intact(&section) => {
                    downloaded.get_or_init(|| section);
                    to.send(Body::PreloadReply(PreloadReply {}));
                }
                Ok(_) => to.reject("the object is corrupt"),
                Err(reason) => to.reject(&reason),
            }
        });
        let download = Download {
            bytes,
            content,
            task,
        };
        self.0.insert(object, download);
    }

    /// Returns the appends with their bodies, and releases their section and all earlier ones. A
    /// message has no body if the section lacks its batches.
    pub fn restore(&mut self, relayed: Relayed) -> Vec<Message> {
        let download = self.0.remove(&relayed.object);
        self.0.retain(|object, _| *object > relayed.object);
        let section = download.and_then(|download| download.content.get().cloned());
        let message = |append: RelayedAppend| Message {
            group: append.group,
            request: append.request,
            body: (section.as_ref()).and_then(|section| restore_bodies(append, section)),
        };
        relayed.appends.into_iter().map(message).collect()
    }
}

fn restore_bodies(relayed: RelayedAppend, section: &Bytes) -> Option<Body> {
    let mut append = relayed.append?;
    let mut rest = section.get(usize::try_from(relayed.position).ok()?..)?;
    for entry in append.entries.iter_mut().filter(|entry| entry.size > 0) {
        let body = rest.split_off(..std::mem::take(&mut entry.size) as usize)?;
        entry.body = detach_if_small(section.slice_ref(body), section.len());
    }
    Some(Body::Append(append))
}
