//! The behaviour that all stores share.

use crate::config::StoreConfig;
use crate::memory::{Fault, MemoryStore};
use crate::{Listing, ObjectStore, PART_BYTES_MIN, StoreError, open};
use bytes::Bytes;

/// Checks the contract of [`ObjectStore`] on an empty store, and leaves it empty.
pub async fn check_conformance(store: &dyn ObjectStore) {
    check_contract(store).await;
    assert_eq!(store.list("").await, Ok(Listing::default()));
}

/// Like [`check_conformance`], for a server that may still list prefixes whose objects are deleted.
pub async fn check_contract(store: &dyn ObjectStore) {
    check_listings(store).await;
    check_objects(store).await;
    check_uploads(store).await;
}

async fn check_objects(store: &dyn ObjectStore) {
    let key = "topic/0/object.seg";
    assert_eq!(store.get(key, None).await, Err(StoreError::NotFound));
    assert_eq!(store.get(key, Some(0..1)).await, Err(StoreError::NotFound));
    store.create(key, "first".into()).await.unwrap();
    let conflict = store.create(key, "second".into()).await;
    assert_eq!(conflict, Err(StoreError::AlreadyExists));
    assert_eq!(store.get(key, None).await.unwrap(), "first");

    let content = vec!["0123".into(), Bytes::new(), "456789".into()];
    store.put(key, content).await.unwrap();
    assert_eq!(store.get(key, None).await.unwrap(), "0123456789");
    for (range, expected) in [(0..1, "0"), (3..6, "345"), (9..10, "9"), (8..20, "89")] {
        assert_eq!(store.get(key, Some(range)).await.unwrap(), expected);
    }
    assert_eq!(store.get(key, Some(1000..1001)).await, Ok(Bytes::new()));
    store.put(key, Vec::new()).await.unwrap();
    assert_eq!(store.get(key, None).await.unwrap(), "");

    store.delete(key).await.unwrap();
    assert_eq!(store.get(key, None).await, Err(StoreError::NotFound));
    store.delete(key).await.unwrap();
}

async fn check_listings(store: &dyn ObjectStore) {
    let keys = ["t/b", "t/a", "t/1/x", "t/1/y", "t/0/x", "t-2/x", "top"];
    for key in keys {
        store.put(key, vec![key.into()]).await.unwrap();
    }
    for (prefix, objects, prefixes) in [
        ("", "top:3", "t t-2"),
        ("t", "a:3 b:3", "0 1"),
        ("t/1", "x:5 y:5", ""),
        ("to", "", ""),
    ] {
        let listing = store.list(prefix).await.unwrap();
        let found = listing.objects.iter();
        let found: Vec<_> = found.map(|o| format!("{}:{}", o.name, o.bytes)).collect();
        assert_eq!(found.join(" "), objects);
        assert_eq!(listing.prefixes.join(" "), prefixes);
        // Later than the year 2020, so the unit is not seconds.
        let is_recent = |modified_ms| modified_ms > 1_600_000_000_000;
        assert!(listing.objects.iter().all(|o| is_recent(o.modified_ms)));
    }
    for key in keys {
        store.delete(key).await.unwrap();
    }
}

async fn check_uploads(store: &dyn ObjectStore) {
    let key = "topic/0/large.seg";
    let first = vec![Bytes::from(vec![7; PART_BYTES_MIN]), "a".into()];
    let mut upload = store.begin_upload(key).await.unwrap();
    upload.put_part(first.clone()).await.unwrap();
    upload.put_part(vec!["bc".into()]).await.unwrap();
    assert_eq!(store.get(key, None).await, Err(StoreError::NotFound));
    upload.complete().await.unwrap();
    let expected = [&first[0][..], b"abc"].concat();
    assert!(store.get(key, None).await.unwrap() == expected);
    store.delete(key).await.unwrap();

    let key = "aborted.seg";
    let mut upload = store.begin_upload(key).await.unwrap();
    upload.put_part(vec!["part".into()]).await.unwrap();
    upload.abort().await.unwrap();
    assert_eq!(store.get(key, None).await, Err(StoreError::NotFound));
}

/// Checks that every request fails with `reason`: the store must not appear to be empty.
pub async fn check_unavailable(store: &dyn ObjectStore, reason: &str) {
    // Azure's uploads begin without a request.
    let upload = async {
        store
            .begin_upload("t/key")
            .await?
            .put_part(vec!["a".into()])
            .await
    };
    for result in [
        store.put("t/key", vec!["a".into()]).await,
        store.create("key", "a".into()).await,
        upload.await,
        store.get("t/key", None).await.map(drop),
        store.list("").await.map(drop),
        store.list("t").await.map(drop),
        store.delete("t/key").await,
    ] {
        let is_reported = matches!(&result, Err(StoreError::Unavailable(r)) if r.contains(reason));
        assert!(is_reported, "{result:?}");
    }
}

#[tokio::test]
async fn the_memory_store_conforms() {
    let store = MemoryStore::default();
    check_conformance(&store).await;
    store.set_fault(Some(Fault::Down));
    check_unavailable(&store, "down").await;
}

#[tokio::test]
async fn the_directory_store_conforms() {
    let root = tempfile::tempdir().unwrap();
    let store = open(&StoreConfig::Directory(root.path().to_owned())).unwrap();
    check_conformance(&*store).await;
}

#[tokio::test]
async fn a_missing_root_is_unavailable_and_not_created() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("unmounted");
    let store = open(&StoreConfig::Directory(root.clone())).unwrap();
    check_unavailable(&*store, "the directory does not exist").await;
    assert!(!root.exists());
}
