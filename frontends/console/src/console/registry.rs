//! A client of the broker's own schema registry, with one user's permissions.

use super::{PageError, PageRequest, Result};
use crate::User;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_broker_api::SchemaRegistry;
use tidelog_client::schemas::{self, Format, Registry, Request, Response, Transport};

/// Passes requests to the registry of this process.
struct LocalTransport {
    registry: Arc<dyn SchemaRegistry>,
    user: User,
}

impl Transport for LocalTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, schemas::Result<Response>> {
        async move {
            let (method, path) = (request.method.as_str(), &request.path);
            let called = self.registry.call(&self.user, method, path, request.body);
            let (status, body) = called.await;
            Ok(Response { status, body })
        }
        .boxed()
    }
}

impl PageRequest {
    pub fn has_registry(&self) -> bool {
        self.console.broker.schema_registry().is_some()
    }

    /// A new client with an empty cache. No cache outlives a request, so that none serves another
    /// user or hides a changed ACL.
    ///
    /// # Errors
    /// Fails if the registry is off.
    pub fn registry(&self) -> Result<Registry> {
        let registry = self.console.broker.schema_registry();
        Ok(Registry::with_transport(LocalTransport {
            registry: registry.ok_or(PageError::NoRegistry)?,
            user: self.user.clone(),
        }))
    }
}

/// The name of a format on pages.
pub fn format_name(format: Format) -> &'static str {
    match format {
        Format::Avro => "Avro",
        Format::Protobuf => "Protobuf",
        Format::Json => "JSON Schema",
    }
}
