//! Keeps idle connections for reuse.

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;
use tidelog_http_client::{Stream, Url};
use tokio::task::AbortHandle;
use tokio::time::Instant;

const IDLE_MAX: usize = 256;
/// Gateways forget idle connections without closing them.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);
/// Bounds the header of a response.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// An HTTP/1.1 connection. Dropping it closes it.
pub struct Connection {
    pub requests: SendRequest<Full<Bytes>>,
    address: SocketAddr,
    /// The URL that it was opened for, whose host any certificate was verified against.
    url: Url,
    task: AbortHandle,
}

impl Connection {
    pub async fn new(
        stream: Box<dyn Stream>,
        url: &Url,
        address: SocketAddr,
    ) -> hyper::Result<Connection> {
        let mut builder = Builder::new();
        builder.max_buf_size(BUFFER_BYTES_MAX);
        let (requests, driver) = builder.handshake(TokioIo::new(stream)).await?;
        Ok(Connection {
            requests,
            address,
            url: url.clone(),
            task: tokio::spawn(driver).abort_handle(),
        })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Idle connections, oldest first. Busy ones are not limited here, so that a slow receiver cannot
/// make another one wait.
#[derive(Default)]
pub struct Pool(Mutex<VecDeque<(Connection, Instant)>>);

impl Pool {
    /// Takes a connection to the URL's server at one of the `checked` addresses.
    pub fn take(&self, url: &Url, checked: &[SocketAddr]) -> Option<Connection> {
        let (mut idle, now) = (self.0.lock(), Instant::now());
        idle.retain(|(connection, until)| now < *until && !connection.requests.is_closed());
        let index = idle.iter().rposition(|(connection, _)| {
            checked.contains(&connection.address)
                && connection.url.is_encrypted() == url.is_encrypted()
                && connection.url.host() == url.host()
        })?;
        idle.remove(index).map(|(connection, _)| connection)
    }

    pub fn put(&self, connection: Connection) {
        let mut idle = self.0.lock();
        if idle.len() == IDLE_MAX {
            idle.pop_front();
        }
        idle.push_back((connection, Instant::now() + IDLE_TIME_MAX));
    }
}
