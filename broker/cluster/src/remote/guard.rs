//! Makes the store read-only while the cluster is [held](super::hold::Hold). Every request of a
//! broker passes through here, whichever task sends it.

use super::challenge;
use super::hold::Hold;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use tidelog_remote::{Listing, ObjectStore, Request, StoreError, Upload};

pub struct GuardedStore<F> {
    pub store: Arc<dyn ObjectStore>,
    pub is_held: F,
}

impl<F: Fn() -> bool> GuardedStore<F> {
    fn change<'a, T: Send + 'a>(&self, request: impl FnOnce() -> Request<'a, T>) -> Request<'a, T> {
        match (self.is_held)() {
            true => Box::pin(async { Err(StoreError::Unavailable(Hold::REASON.to_owned())) }),
            false => request(),
        }
    }
}

impl<F: Fn() -> bool + Send + Sync + 'static> ObjectStore for GuardedStore<F> {
    fn put<'a>(&'a self, key: &'a str, content: Vec<Bytes>) -> Request<'a, ()> {
        self.change(|| self.store.put(key, content))
    }

    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> Request<'a, ()> {
        match key == challenge::KEY {
            // The release asks whether the original is running.
            true => self.store.create(key, content),
            false => self.change(|| self.store.create(key, content)),
        }
    }

    /// The parts need no guard, because a hold begins before a broker has any replica open.
    fn begin_upload<'a>(&'a self, key: &'a str) -> Request<'a, Box<dyn Upload>> {
        self.change(|| self.store.begin_upload(key))
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Request<'a, Bytes> {
        self.store.get(key, range)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> Request<'a, Listing> {
        self.store.list(prefix)
    }

    fn delete<'a>(&'a self, key: &'a str) -> Request<'a, ()> {
        self.change(|| self.store.delete(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_remote::memory::MemoryStore;

    #[tokio::test]
    async fn a_held_cluster_can_only_read() {
        for is_held in [true, false] {
            let store = Arc::new(MemoryStore::default());
            store.create("a", "old".into()).await.expect("an object");
            let guarded = GuardedStore {
                store,
                is_held: move || is_held,
            };
            let refused = [
                guarded.put("a", vec!["new".into()]).await.is_err(),
                guarded.create("b", "new".into()).await.is_err(),
                guarded.begin_upload("c").await.is_err(),
                guarded.delete("a").await.is_err(),
            ];
            assert_eq!(refused, [is_held; 4]);
            assert_eq!(
                guarded.get("a", None).await.ok(),
                is_held.then(|| "old".into())
            );
            assert_eq!(guarded.list("").await.expect("a listing").objects.len(), 1);
        }
    }
}
