//! This crate's [`ObjectStore`] on a client of `object_store`.

use super::error::{is_beyond_end, store_error};
use crate::{Listing, ObjectInfo, ObjectStore, Request, StoreError, Upload};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt as _;
use object_store::path::Path;
use object_store::{
    GetOptions, MultipartUpload, ObjectStore as _, ObjectStoreExt as _, PutMode, PutPayload,
};
use std::ops::Range;
use std::sync::Arc;

/// What differs between the clouds.
#[async_trait]
pub trait Cloud: Send + Sync + 'static {
    fn client(&self) -> Arc<dyn object_store::ObjectStore>;

    fn uploader(self: Arc<Self>) -> Uploader {
        Uploader {
            client: self.client(),
            explain: Box::new(store_error),
        }
    }

    async fn delete(&self, path: &Path) -> object_store::Result<()> {
        self.client().delete(path).await
    }
}

/// The client of one upload.
pub struct Uploader {
    pub client: Arc<dyn object_store::ObjectStore>,
    /// Receives the failures of its requests.
    pub explain: Box<dyn Fn(object_store::Error) -> StoreError + Send + Sync>,
}

pub struct CloudStore {
    cloud: Arc<dyn Cloud>,
    prefix: String,
}

impl CloudStore {
    pub fn new(cloud: impl Cloud, prefix: &str) -> CloudStore {
        CloudStore {
            cloud: Arc::new(cloud),
            prefix: prefix.to_owned(),
        }
    }

    fn path(&self, key: &str) -> Result<Path, StoreError> {
        let path = format!("{}/{key}", self.prefix);
        Path::parse(path.trim_matches('/')).map_err(|error| store_error(error.into()))
    }

    async fn write(&self, key: &str, content: PutPayload, mode: PutMode) -> Result<(), StoreError> {
        let uploader = self.cloud.clone().uploader();
        let (client, path) = (uploader.client.clone(), self.path(key)?);
        let put = async move { client.put_opts(&path, content, mode.into()).await.map(drop) };
        send_content(&uploader, put).await
    }
}

/// Runs a request with a large body. Its first poll may hash the body for a checksum, which takes
/// too long for an async worker.
async fn send_content(
    uploader: &Uploader,
    request: impl Future<Output = object_store::Result<()>> + Send + 'static,
) -> Result<(), StoreError> {
    let mut request = Box::pin(request);
    let started = tokio::task::spawn_blocking(move || (request.as_mut().now_or_never(), request));
    match started.await {
        Ok((Some(result), _)) => result.map_err(&uploader.explain),
        Ok((None, request)) => request.await.map_err(&uploader.explain),
        Err(error) => Err(StoreError::Unavailable(error.to_string())),
    }
}

impl ObjectStore for CloudStore {
    fn put<'a>(&'a self, key: &'a str, content: Vec<Bytes>) -> Request<'a, ()> {
        Box::pin(self.write(key, PutPayload::from_iter(content), PutMode::Overwrite))
    }

    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> Request<'a, ()> {
        Box::pin(self.write(key, content.into(), PutMode::Create))
    }

    fn begin_upload<'a>(&'a self, key: &'a str) -> Request<'a, Box<dyn Upload>> {
        Box::pin(async move {
            let (uploader, path) = (self.cloud.clone().uploader(), self.path(key)?);
            let parts = uploader.client.put_multipart(&path).await;
            let parts = parts.map_err(&uploader.explain)?;
            Ok(Box::new(CloudUpload { uploader, parts }) as Box<dyn Upload>)
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Request<'a, Bytes> {
        Box::pin(async move {
            let (path, options) = (self.path(key)?, GetOptions::default().with_range(range));
            let response = self.cloud.client().get_opts(&path, options).await;
            if response.as_ref().is_err_and(is_beyond_end) {
                return Ok(Bytes::new());
            }
            let bytes = response.map_err(store_error)?.bytes().await;
            bytes.map_err(store_error)
        })
    }

    fn list<'a>(&'a self, prefix: &'a str) -> Request<'a, Listing> {
        Box::pin(async move {
            let parent = self.path(prefix)?;
            let found = self.cloud.client().list_with_delimiter(Some(&parent)).await;
            let found = found.map_err(store_error)?;
            // Consoles represent a folder by an empty object whose key is the prefix itself.
            let name = |path: &Path| Some(path.filename().filter(|_| *path != parent)?.to_owned());
            let objects = found.objects.iter().filter_map(|object| {
                Some(ObjectInfo {
                    name: name(&object.location)?,
                    bytes: object.size,
                    modified_ms: object.last_modified.timestamp_millis(),
                })
            });
            let mut listing = Listing {
                objects: objects.collect(),
                prefixes: found.common_prefixes.iter().filter_map(name).collect(),
            };
            listing.objects.sort_unstable_by(|a, b| a.name.cmp(&b.name));
            listing.prefixes.sort_unstable();
            Ok(listing)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> Request<'a, ()> {
        Box::pin(async move {
            let path = self.path(key)?;
            match self.cloud.delete(&path).await.map_err(store_error) {
                // Amazon S3 reports success, but other servers do not.
                Err(StoreError::NotFound) => Ok(()),
                deleted => deleted,
            }
        })
    }
}

struct CloudUpload {
    uploader: Uploader,
    parts: Box<dyn MultipartUpload>,
}

impl Upload for CloudUpload {
    fn put_part(&mut self, content: Vec<Bytes>) -> Request<'_, ()> {
        let part = self.parts.put_part(PutPayload::from_iter(content));
        Box::pin(send_content(&self.uploader, part))
    }

    fn complete(&mut self) -> Request<'_, ()> {
        Box::pin(async move {
            let completed = self.parts.complete().await.map(drop);
            completed.map_err(&self.uploader.explain)
        })
    }

    fn abort(&mut self) -> Request<'_, ()> {
        Box::pin(async move { self.parts.abort().await.map_err(store_error) })
    }
}
