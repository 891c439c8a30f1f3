//! A store in memory with injectable faults, for tests and the simulation. It uses only tokio's
//! clock and starts no thread.

use crate::{Listing, ObjectInfo, ObjectStore, Request, StoreError, Upload};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidelog_values::clock::now_ms;

/// How the store fails the requests that start while the fault is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Requests fail without an effect.
    Down,
    /// Requests never end.
    Hang,
    /// Requests take effect, and then fail.
    LostResponses,
    /// Reads return only the first half of their bytes.
    CutBodies,
}

/// A handle of the store. Clones share the objects.
#[derive(Clone, Default)]
pub struct MemoryStore(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The content and modification time of each object.
    objects: BTreeMap<String, (Bytes, i64)>,
    fault: Option<Fault>,
    latency: Duration,
}

impl MemoryStore {
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.0.lock().fault = fault;
    }

    /// Delays every request.
    pub fn set_latency(&self, latency: Duration) {
        self.0.lock().latency = latency;
    }

    /// The keys of all objects, sorted.
    pub fn keys(&self) -> Vec<String> {
        self.0.lock().objects.keys().cloned().collect()
    }

    /// Loses an object, and returns its content.
    pub fn take(&self, key: &str) -> Option<Bytes> {
        self.0.lock().objects.remove(key).map(|(bytes, _)| bytes)
    }

    /// Writes an object regardless of the fault.
    pub fn insert(&self, key: &str, content: Bytes) {
        self.0.lock().insert(key, content);
    }

    fn request<'a, T: 'a>(
        &'a self,
        work: impl FnOnce(&mut State) -> Result<T, StoreError> + Send + 'a,
    ) -> Request<'a, T> {
        let unavailable = |reason: &str| Err(StoreError::Unavailable(reason.to_owned()));
        Box::pin(async move {
            let (fault, latency) = {
                let state = self.0.lock();
                (state.fault, state.latency)
            };
            if !latency.is_zero() {
                tokio::time::sleep(latency).await;
            }
            match fault {
                Some(Fault::Down) => unavailable("the store is down"),
                Some(Fault::Hang) => std::future::pending().await,
                Some(Fault::LostResponses) => {
                    let _ = work(&mut self.0.lock());
                    unavailable("the response was lost")
                }
                Some(Fault::CutBodies) | None => work(&mut self.0.lock()),
            }
        })
    }
}

impl State {
    fn insert(&mut self, key: &str, content: Bytes) {
        self.objects.insert(key.to_owned(), (content, now_ms()));
    }
}

impl ObjectStore for MemoryStore {
    fn put<'a>(&'a self, key: &'a str, content: Vec<Bytes>) -> Request<'a, ()> {
        self.request(move |state| {
            state.insert(key, content.concat().into());
            Ok(())
        })
    }

    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> Request<'a, ()> {
        self.request(move |state| {
            if state.objects.contains_key(key) {
                return Err(StoreError::AlreadyExists);
            }
            state.insert(key, content);
            Ok(())
        })
    }

    fn begin_upload<'a>(&'a self, key: &'a str) -> Request<'a, Box<dyn Upload>> {
        let upload = MemoryUpload {
            store: self.clone(),
            key: key.to_owned(),
            content: Vec::new(),
        };
        self.request(move |_| Ok(Box::new(upload) as Box<dyn Upload>))
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Request<'a, Bytes> {
        self.request(move |state| {
            let (bytes, _) = state.objects.get(key).ok_or(StoreError::NotFound)?;
            let within = |position: u64| bytes.len().min(position as usize);
            let range = range.unwrap_or(0..u64::MAX);
            let mut bytes = bytes.slice(within(range.start)..within(range.end));
            if state.fault == Some(Fault::CutBodies) {
                bytes.truncate(bytes.len() / 2);
            }
            Ok(bytes)
        })
    }

    fn list<'a>(&'a self, prefix: &'a str) -> Request<'a, Listing> {
        self.request(move |state| {
            let prefix = match prefix {
                "" => String::new(),
                prefix => format!("{prefix}/"),
            };
            let mut listing = Listing::default();
            for (key, (bytes, modified_ms)) in state.objects.range(prefix.clone()..) {
                let Some(name) = key.strip_prefix(&prefix) else {
                    break;
                };
                match name.split_once('/') {
                    Some((child, _)) => listing.prefixes.push(child.to_owned()),
                    None => listing.objects.push(ObjectInfo {
                        name: name.to_owned(),
                        bytes: bytes.len() as u64,
                        modified_ms: *modified_ms,
                    }),
                }
            }
            listing.prefixes.sort_unstable();
            listing.prefixes.dedup();
            Ok(listing)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> Request<'a, ()> {
        self.request(move |state| {
            state.objects.remove(key);
            Ok(())
        })
    }
}

struct MemoryUpload {
    store: MemoryStore,
    key: String,
    content: Vec<Bytes>,
}

impl Upload for MemoryUpload {
    fn put_part(&mut self, content: Vec<Bytes>) -> Request<'_, ()> {
        self.content.extend(content);
        self.store.request(|_| Ok(()))
    }

    fn complete(&mut self) -> Request<'_, ()> {
        self.store.put(&self.key, std::mem::take(&mut self.content))
    }

    fn abort(&mut self) -> Request<'_, ()> {
        self.store.request(|_| Ok(()))
    }
}
