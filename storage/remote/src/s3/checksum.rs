//! Chooses whether an upload carries a checksum header, which some servers other than Amazon's reject.

use crate::StoreError;
use crate::cloud::error::{may_concern_checksum, store_error};
use crate::cloud::store::{Cloud, Uploader};
use crate::config::{self, Checksum};
use object_store::aws::{self, AmazonS3, AmazonS3Builder};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The clients of one store, which differ only in their uploads.
pub struct Clients {
    configured: Arc<AmazonS3>,
    /// Signs the content instead of sending a checksum header. Every server verifies that.
    fallback: Option<Arc<AmazonS3>>,
    uses_fallback: AtomicBool,
}

impl Clients {
    pub fn build(builder: AmazonS3Builder, checksum: Checksum) -> object_store::Result<Clients> {
        let with = |algorithm| builder.clone().with_checksum_algorithm(algorithm);
        let configured = match checksum {
            Checksum::Crc64Nvme => with(aws::Checksum::CRC64NVME),
            Checksum::Sha256 | Checksum::Sha256IfSupported => with(aws::Checksum::SHA256),
            Checksum::None => builder.clone(),
        };
        let configured = configured.build()?;
        let fallback = (checksum == Checksum::Sha256IfSupported).then(|| {
            let builder = builder.with_credentials(configured.credentials().clone());
            builder.with_unsigned_payload(false).build()
        });
        Ok(Clients {
            fallback: fallback.transpose()?.map(Arc::new),
            configured: Arc::new(configured),
            uses_fallback: AtomicBool::new(false),
        })
    }

    /// Explains a failed request. If the header, or its absence, may be the cause, later uploads use
    /// the other client: a bucket with Object Lock rejects those without a checksum alike.
    fn failed(&self, is_fallback: bool, error: object_store::Error) -> StoreError {
        if self.fallback.is_none() || !may_concern_checksum(&error) {
            return store_error(error);
        }
        self.uses_fallback.store(!is_fallback, Ordering::Relaxed);
        let next = if is_fallback { "with" } else { "without" };
        StoreError::Unavailable(format!(
            "{}; the next attempt is sent {next} a checksum header (see {})",
            store_error(error),
            config::CHECKSUM
        ))
    }
}

impl Cloud for Clients {
    fn client(&self) -> Arc<dyn object_store::ObjectStore> {
        self.configured.clone()
    }

    fn uploader(self: Arc<Self>) -> Uploader {
        let is_fallback = self.uses_fallback.load(Ordering::Relaxed);
        let fallback = self.fallback.as_ref().filter(|_| is_fallback);
        Uploader {
            client: fallback.unwrap_or(&self.configured).clone(),
            explain: Box::new(move |error| self.failed(is_fallback, error)),
        }
    }
}
