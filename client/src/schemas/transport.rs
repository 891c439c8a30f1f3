//! The interface between the registry client and the network.

use super::error::Result;
use bytes::Bytes;
use futures_util::future::BoxFuture;

/// The HTTP methods of the registry's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Reads.
    Get,
    /// Registers, looks up or checks a schema.
    Post,
    /// Sets a configuration or a mode.
    Put,
    /// Deletes.
    Delete,
}

impl Method {
    /// The name in HTTP, such as `GET`.
    pub fn as_str(self) -> &'static str {
        match self {
            Method::Get => "GET",
            Method::Post => "POST",
            Method::Put => "PUT",
            Method::Delete => "DELETE",
        }
    }
}

/// A request to a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Request {
    /// The HTTP method.
    pub method: Method,
    /// The percent-encoded path and query, such as `/subjects?deleted=true`.
    pub path: String,
    /// A JSON document, or empty.
    pub body: Bytes,
}

/// A registry's response, with any status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// A JSON document.
    pub body: Bytes,
}

/// Carries requests to one registry. It adds the credentials, and limits the time of a request.
pub trait Transport: Send + Sync + 'static {
    /// Sends the request once.
    ///
    /// # Errors
    /// Fails only if there is no response. The client retries after
    /// [`Error::Unreachable`](super::Error::Unreachable), which
    /// [`Error::unreachable`](super::Error::unreachable) creates.
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response>>;
}
