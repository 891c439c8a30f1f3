//! Implements [`Documents`] on the catalog.

use super::Core;
use futures_util::future::BoxFuture;
use tidelog_broker_cluster::controller::catalog::{Proposed, change, wait_for_live_brokers};
use tidelog_broker_metadata::metadata::catalog::commands::{CatalogChange, DocumentRecord};
use tidelog_messaging::{Document, Documents, Result};

impl Core {
    /// Applies `read` to a document. Returns `None` until this broker has the cluster's metadata.
    fn read_document<T: Default>(&self, name: &str, read: fn(&DocumentRecord) -> T) -> Option<T> {
        let image = self.broker.cluster.metadata.load();
        (!image.cluster_id.is_empty())
            .then(|| image.catalog.document(name).map(read).unwrap_or_default())
    }
}

impl Documents for Core {
    fn document(&self, name: &str) -> Option<Document> {
        self.read_document(name, |record| Document {
            version: record.version,
            value: record.value.clone(),
        })
    }

    fn document_version(&self, name: &str) -> Option<u64> {
        self.read_document(name, |record| record.version)
    }

    fn replace_document<'a>(
        &'a self,
        name: &'a str,
        next: Document,
    ) -> BoxFuture<'a, Result<bool>> {
        let command = CatalogChange::SetDocument(DocumentRecord {
            name: name.to_owned(),
            version: next.version,
            value: next.value,
        });
        Box::pin(async move {
            Ok(change(&self.broker.cluster, command, None).await? != Proposed::Stale)
        })
    }

    fn await_metadata(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.image().await.map(drop) })
    }

    fn await_live_brokers(&self) -> BoxFuture<'_, ()> {
        let cluster = &self.broker.cluster;
        let index = cluster.metadata.load().applied_index;
        Box::pin(wait_for_live_brokers(cluster, index))
    }
}
